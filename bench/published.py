"""The results as docs/explain/numbers.md and bench/budgets.md show them.

Each figure is on one of the two pages, and they are its only store. They are read back, so that a
run replaces just the rows it has measured.
"""

import re
import textwrap
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from typing import NamedTuple, Self

from bench.rows import LINES, SECTION_OF
from bench.wanted import Line

# The headline rows about backlogs. They are published only together, from one run.
BACKLOGS = ("payloads", "payloads-lz4", "drain", "cancel", "why")
# The other headline row. It shares no measurement with them, so it can be published alone.
STEADY = "steady"
HEADLINE_SECTIONS = {"Ordinary traffic": (STEADY,), "Backlogs": BACKLOGS}
SECTIONS = {
    **HEADLINE_SECTIONS,
    "Running jobs": ("latency", "idle", "wal", "profile", "startup"),
    "Enqueueing jobs": ("enqueue", "singles", "defaults"),
    "Difficult conditions": ("open-writer", "idle-poll", "dead-rows", "reader", "backlog"),
    "Batch operations": ("operations", "move", "far", "wait", "export"),
    "Operations by kind and state": ("sequence", "kinds"),
    "Rules": ("rules",),
    "Queries and the console": ("pages", "lived"),
    "Cost of features": ("results", "tasks", "unique", "fleet", "canonical"),
    "Workflows": ("workflows", "workflow-growth"),
    "Celery": ("celery",),
}
# Keys of the lines in numbers.md. All lines with the same figure of Awa must be on one page.
HEADLINE_LINES = (
    *("steady-cpu-[0-9]*", "steady-cpu-ring-*", "steady-p50-[14]-*"),
    *("real-graphile-*", "real-pgqueuer-*", "real-limit-*", "real-async-*", "real-enqueue-pglz"),
    *("drain-graphile", "drain-pgqueuer", "drain-awa-pg", "drain-defaults"),
    *("defaults-async", "bulk-pgqueuer", "cancel", "why"),
)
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
CAPTION = re.compile(r"^`make bench ROWS=(?P<rows>[^`]+)`:\s(?P<run>.+(?:\n.+)*)", re.M)
HEAD = ("measurement", "Awa", "compared with", "ratio", "budget")
COLUMNS = 100


class Shown(NamedTuple):
    """The result of a line, in the words of its table."""

    amount: str
    reference: str
    ratio: str
    budget: str


@dataclass(slots=True)
class Published:
    """The latest result of each row."""

    runs: dict[str, str] = field(default_factory=dict)  # by row: its rounds, day and machine
    lines: dict[str, Shown] = field(default_factory=dict)  # by key
    cells: str = ""

    @classmethod
    def read(cls, text: str) -> Self:
        """Return the results in the text of both pages."""
        found = cls()
        for caption in CAPTION.finditer(text):
            run = " ".join(caption["run"].split())
            found.runs |= dict.fromkeys(caption["rows"].split(","), run)
        by_name = {(line.what, line.reference): line for line in LINES}
        what = amount = ""
        for row in re.findall(r"^\|(.*)\|$", text, re.M):
            if len(cells := [cell.strip() for cell in row.split("|")]) == len(HEAD):
                what, amount = cells[:2] if cells[0] else (what, amount)
                if line := by_name.get((what, cells[2].rsplit(": ", 1)[0])):
                    found.lines[line.key] = Shown(amount, *cells[2:])
        if table := re.search(r"^\| operation \|.*(?:\n\|.*)*", text, re.M):
            found.cells = table[0]
        return found

    def headline(self) -> str:
        """Return the results for numbers.md."""
        lines = [line for line in LINES if is_headline(line.key)]
        return self._sections(HEADLINE_SECTIONS, lines, "##")

    def budgets(self) -> str:
        """Return the results for budgets.md."""
        expected = (line for line in LINES if not is_detail(line.key))
        missing = ",".join(dict.fromkeys(line.row for line in expected if not self._shows(line)))
        lines = [line for line in LINES if not is_headline(line.key)]
        results = self._sections(_all_sections(), lines, "###")
        return f"Not measured, or only in part: `{missing}`.\n\n{results}" if missing else results

    def _shows(self, line: Line) -> bool:
        if CELL.fullmatch(line.key):
            return bool(self.cells)
        shown = self.lines.get(line.key)
        return shown is not None and (not is_detail(line.key) or shown.budget.endswith(MISSED))

    def _sections(
        self, sections: Mapping[str, Sequence[str]], lines: Sequence[Line], level: str
    ) -> str:
        """Return a table for each run under each heading, with a caption that describes the run."""
        parts = []
        for title, rows in sections.items():
            by_run = defaultdict(list)
            for line in (one for row in rows for one in lines if one.row == row):
                if self._shows(line):
                    by_run[self.runs[line.row]].append(line)
            parts.append(f"{level} {title}" if by_run else "")
            for run, measured in by_run.items():
                names = dict.fromkeys(line.row for line in measured)
                parts += [_caption(names, run), self._table(measured)]
                parts.append(self.cells if CELLS_ROW in names else "")
        return "\n\n".join(filter(None, parts))

    def _table(self, lines: Sequence[Line]) -> str:
        """Return a table with a row for each line. A value with several references appears once."""
        rows, previous = [], None
        for line in lines:
            if shown := self.lines.get(line.key):
                measured = (line.what, shown.amount)
                rows.append((*(("", "") if measured == previous else measured), *shown[1:]))
                previous = measured
        return markdown_table(HEAD, rows) if rows else ""


def is_headline(key: str) -> bool:
    """Return whether this line belongs in numbers.md."""
    return any(fnmatchcase(key, pattern) for pattern in HEADLINE_LINES)


def is_detail(key: str) -> bool:
    """Return whether this line is left out unless it misses its budget."""
    return any(fnmatchcase(key, pattern) for pattern in DETAILS)


def _caption(rows: Iterable[str], run: str) -> str:
    command = f"`make bench ROWS={','.join(rows)}`:"
    return f"{command}\n{textwrap.fill(run, COLUMNS, break_on_hyphens=False)}"


def _all_sections() -> dict[str, list[str]]:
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
