"""The results as bench/budgets.md shows them.

The page is their only store. It is read back, so that a run replaces just the rows it has measured.
"""

import re
from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from typing import NamedTuple, Self

from bench.rows import LINES, SECTION_OF
from bench.wanted import Line

# The rows that the README and numbers.md quote. They are published only together, from one run.
HEADLINE = ("payloads", "payloads-lz4", "drain", "cancel", "why")
# They also quote this row. It shares no measurement with the others, so it can be published alone.
STEADY = "steady"
SECTIONS = {
    "Ordinary traffic": (STEADY,),
    "Headline figures": HEADLINE,
    "Running jobs": ("latency", "idle", "wal", "profile", "startup"),
    "Enqueueing jobs": ("enqueue", "singles", "defaults"),
    "Difficult conditions": ("open-writer", "idle-poll", "dead-rows", "reader", "backlog"),
    "Batch operations": ("move", "far", "wait", "export"),
    "Operations by kind and state": ("sequence", "kinds"),
    "Rules": ("rules",),
    "Queries and the console": ("pages", "lived"),
    "Cost of features": ("results", "tasks", "unique", "fleet", "canonical"),
    "Workflows": ("workflows", "workflow-growth"),
    "Celery": ("celery",),
}
# Keys of lines that vary or break down another line. They are published only if they miss a budget.
DETAILS = (
    *("steady-p99-ring-*", "steady-*-ring-pgqueuer", "real-limit-lz4", "real-memory-lz4"),
    *("drain-defaults", "drain-memory", "drain-cpu", "defaults-threads", "canonical-lanes"),
    *("profile-wall", "profile-driver", "small-*s-3", "small-operation", "idle-commits"),
    *("bulk-cpu", "singles-notify", "singles-locks", "defaults-psycopg", "defaults-asyncpg"),
    *("idle-poll-p99", "migrate-7c86e4af", "migrate-ecda541f"),
    *("schedules-*-size", "schedules-metrics-time", "schedules-doctor-time"),
    *("move-flat", "move-pause", "move-awa-pg", "scan-1000", "busy-*-async", "far-export-200000"),
    *("turns-undo-busy", "turns-erase-busy", "two-queues-whole", "sequence-?", "sequence-10"),
    *("rules-pgqueuer", "unique-held-on", "fleet-2"),
)
MISSED = " **missed**"
# The lines of the row `kinds`, which share a table of their own.
CELL = re.compile(r"(?P<operation>.+) of (?P<state>[\w ]+) jobs, (?P<args>small|real)")
CELLS_ROW = "kinds"
HEADLINE_RUN = "These figures come from one run"
HEAD = ("measurement", "Awa", "compared with", "ratio", "budget")


class Shown(NamedTuple):
    """The result of a line, in the words of its table."""

    amount: str
    reference: str
    ratio: str
    budget: str


@dataclass(slots=True)
class Published:
    """The results of one machine."""

    machine: str
    days: set[str] = field(default_factory=set)
    rounds: dict[str, int] = field(default_factory=dict)  # by row
    lines: dict[str, Shown] = field(default_factory=dict)  # by key
    cells: str = ""
    headline_run: str = ""  # a paragraph that describes it

    @classmethod
    def read(cls, text: str, machine: str) -> Self:
        """Return the results in a text of `write`, or none if they are from another machine."""
        found = cls(machine)
        if not (days := re.search(rf"Measured (?:on|from) (.+) with {re.escape(machine)}", text)):
            return found
        found.days = set(days[1].split(" to "))
        by_name = {(line.what, line.reference): line for line in LINES}
        what = amount = ""
        for row in re.findall(r"^\|(.*)\|$", text, re.M):
            if len(cells := [cell.strip() for cell in row.split("|")]) == len(HEAD):
                what, amount = cells[:2] if cells[0] else (what, amount)
                if line := by_name.get((what, cells[2].rsplit(": ", 1)[0])):
                    found.lines[line.key] = Shown(amount, *cells[2:])
        if table := re.search(r"^\| operation \|.*(?:\n\|.*)*", text, re.M):
            found.cells = table[0]
        if run := re.search(rf"^{HEADLINE_RUN}.*(?:\n.+)*", text, re.M):
            found.headline_run = run[0]
        usual = int(re.findall(r"Rounds: (\d+)", text)[0])
        found.rounds = {line.row: usual for line in LINES if found.has(line)}
        for rounds, rows in re.findall(r", and (\d+) for `([^`]+)`", text):
            found.rounds |= {row: int(rounds) for row in rows.split(",") if row in found.rounds}
        return found

    def has(self, line: Line) -> bool:
        """Return whether a line has a result."""
        return bool(self.cells) if CELL.fullmatch(line.key) else line.key in self.lines

    def write(self) -> str:
        """Return the conditions, and the tables under their headings."""
        parts = [self._conditions()]
        expected = (line for line in LINES if not is_detail(line.key))
        if missing := dict.fromkeys(line.row for line in expected if not self.has(line)):
            parts.append(f"Not measured, or only in part: `{','.join(missing)}`.")
        for title, rows in _sections().items():
            if lines := [one for row in rows for one in LINES if one.row == row and self.has(one)]:
                names = ",".join(dict.fromkeys(line.row for line in lines))
                parts += [f"### {title}", f"`make bench ROWS={names}`", self._table(lines)]
                parts.append(self.headline_run if HEADLINE[0] in rows else "")
                parts.append(self.cells if CELLS_ROW in rows else "")
        return "\n\n".join(filter(None, parts))

    def _conditions(self) -> str:
        rows_by_rounds = defaultdict(list)
        for row, rounds in sorted(self.rounds.items()):
            rows_by_rounds[rounds].append(row)
        usual, *unusual = sorted(rows_by_rounds, key=lambda rounds: -len(rows_by_rounds[rounds]))
        exceptions = "".join(f", and {n} for `{','.join(rows_by_rounds[n])}`" for n in unusual)
        first, last = min(self.days), max(self.days)
        days = f"on {last}" if first == last else f"from {first} to {last}"
        return f"Measured {days} with {self.machine}\nRounds: {usual}{exceptions}."

    def _table(self, lines: Sequence[Line]) -> str:
        """Return a table with a row for each line. A value with several references appears once."""
        rows, previous = [], None
        for line in lines:
            shown = self.lines.get(line.key)
            if shown and (not is_detail(line.key) or shown.budget.endswith(MISSED)):
                measured = (line.what, shown.amount)
                rows.append((*(("", "") if measured == previous else measured), *shown[1:]))
                previous = measured
        return markdown_table(HEAD, rows) if rows else ""


def is_detail(key: str) -> bool:
    """Return whether the page leaves this line out unless it misses its budget."""
    return any(fnmatchcase(key, pattern) for pattern in DETAILS)


def _sections() -> dict[str, list[str]]:
    """Return the rows under each heading."""
    sections = {title: list(rows) for title, rows in SECTIONS.items()}
    listed = {row for rows in SECTIONS.values() for row in rows}
    for row in dict.fromkeys(line.row for line in LINES if line.row not in listed):
        sections.setdefault(SECTION_OF.get(row, "Other measurements"), []).append(row)
    return sections


def markdown_table(head: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Return a table in Markdown."""
    lines = (f"| {' | '.join(row)} |" for row in (head, ["---"] * len(head), *rows))
    return "\n".join(" ".join(line.split()) for line in lines)
