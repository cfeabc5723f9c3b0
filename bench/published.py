"""The published figures, and their tables in docs/explain/numbers.md and budgets.md.

The figures are stored in `published.json`, so that a run replaces only the rows that it measured.
"""

import json
import textwrap
from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path

from bench.lines import Line
from bench.rows import LINES, RELEASE_ROWS, RELEASE_SECTIONS

RELEASE_LINES = {line.key: line for row in RELEASE_ROWS for line in LINES if line.row == row}
HEADER = ("measurement", "Awa", "compared with", "ratio")
MISSED = "**missed**"  # the end of a stored budget
COLUMNS = 100


@dataclass(frozen=True, slots=True)
class PublishedFigure:
    """The formatted result of a line. `run` names the version, rounds, date and machine."""

    amount: str
    reference: str
    ratio: str
    budget: str
    run: str
    peer: str  # the other queue and its version


Published = dict[str, PublishedFigure]  # by the key of the line


def read(path: Path) -> Published:
    """Return the figures that are stored in this file."""
    stored = json.loads(path.read_text("utf-8"))
    return {key: PublishedFigure(**fields) for key, fields in stored.items()}


def as_json(published: Published) -> str:
    """Return the text of the file that `read` reads."""
    stored = {key: asdict(published[key]) for key in RELEASE_LINES if key in published}
    return json.dumps(stored, indent=2, ensure_ascii=False) + "\n"


def section(published: Published, title: str) -> str:
    """Return a table for each run of a section, and name the rows that lack figures."""
    lines = [line for line in RELEASE_LINES.values() if line.row in RELEASE_SECTIONS[title]]
    lines_by_run = defaultdict(list)
    for line in lines:
        if line.key in published:
            lines_by_run[published[line.key].run].append(line)
    parts = []
    for run, measured in lines_by_run.items():
        peers = sorted({published[line.key].peer for line in measured} - {""}, key=str.lower)
        facts = f"{run} {', '.join(peers)}." if peers else run
        caption = textwrap.fill(facts, COLUMNS, break_on_hyphens=False)
        parts += [f"{_command(measured)}:\n{caption}", _table(published, measured)]
    if missing := [line for line in lines if line.key not in published]:
        parts.append(f"{_command(missing)} measures further figures that aren't published yet.")
    return "\n\n".join(parts)


def budgets(published: Published) -> str:
    """Return a table for each section, with the budgets of its lines and whether they were met."""
    parts = []
    for title, names in RELEASE_SECTIONS.items():
        rows = [
            _budget_row(line, published[key])
            for key, line in RELEASE_LINES.items()
            if line.row in names and key in published and published[key].budget
        ]
        if rows:
            parts += [f"## {title}", markdown_table(("measurement", "budget", "result"), rows)]
    return "\n\n".join(parts)


def _budget_row(line: Line, figure: PublishedFigure) -> tuple[str, str, str]:
    budget, missed, _ = figure.budget.partition(MISSED)
    return line.what, f"{budget} {line.reference}", missed or "met"


def _command(lines: Sequence[Line]) -> str:
    return f"`make bench ROWS={','.join(dict.fromkeys(line.row for line in lines))}`"


def _table(published: Published, lines: Sequence[Line]) -> str:
    """Return a table with a row for each line. A value with several references appears once."""
    rows, previous = [], None
    for line in lines:
        figure = published[line.key]
        measured = (line.what, figure.amount)
        first_cells = ("", "") if measured == previous else measured
        reference = line.reference
        if figure.reference and not line.repeats_reference:
            reference += f": {figure.reference}"
        rows.append((*first_cells, reference, figure.ratio))
        previous = measured
    return markdown_table(HEADER, rows)


def markdown_table(header: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Return a table in Markdown."""
    lines = (f"| {' | '.join(row)} |" for row in (header, ["---"] * len(header), *rows))
    return "\n".join(" ".join(line.split()) for line in lines)
