"""Write the results that runs have kept into the documentation."""

import re
import textwrap
from collections import defaultdict
from collections.abc import Collection, Sequence
from pathlib import Path
from typing import Any

from bench import summary, table
from bench.kind_cells import ARGUMENTS
from bench.peers import BenchError
from bench.published import (
    CELL,
    CELLS_ROW,
    HEADLINE,
    HEADLINE_RUN,
    MISSED,
    Published,
    Shown,
    markdown_table,
)
from bench.rows import LINES
from bench.wanted import Figure, Verdict

ROOT = Path(__file__).parents[1]
BUDGETS, NUMBERS = "bench/budgets.md", "docs/explain/numbers.md"
CHART, README = "docs/images/drain.svg", "README.md"
RESULTS = re.compile(r"(?<=<!-- results -->\n\n).*(?=\n\n<!-- end of results -->)", re.S)
SPEED = re.compile(rf"^{re.escape(summary.README_OPENING)}.*(?:\n.+)*(?:\n(?:\n\|.*)+)?", re.M)
HEADLINE_MIN_ROUNDS = 5


def publish(paths: Sequence[Path], root: Path = ROOT) -> None:
    """Replace the rows that these runs have measured. If several have, the newest counts.

    Other rows stay, unless they are from another machine. A row that has failed is removed, so
    headline figures of different runs never stand side by side.
    """
    runs = read_runs(paths)
    if not any(table.figures_of(run) for run in runs):
        raise BenchError("these runs have measured nothing")
    published = Published.read((root / BUDGETS).read_text("utf-8"), _machine(runs[0]["machine"]))
    run_of = {line["row"]: run for run in runs for line in run["lines"]}
    if published.rounds.keys() <= run_of.keys():
        published.days.clear()
    for row, run in run_of.items():
        _replace(published, row, run)
    if run := run_of.get(HEADLINE[0], {}):
        published.headline_run = _headline_run(run)
    for name, text in pages(published, root).items():
        (root / name).write_text(text, encoding="utf-8")


def pages(published: Published, root: Path) -> dict[str, str]:
    """Return the text of each file that shows results."""
    return {
        BUDGETS: _with(root / BUDGETS, RESULTS, published.write()),
        NUMBERS: _with(root / NUMBERS, RESULTS, summary.figures(published)),
        README: _with(root / README, SPEED, summary.readme_table(published)),
        CHART: summary.chart(published),
    }


def read_runs(paths: Sequence[Path]) -> list[dict[str, Any]]:
    """Return kept runs, oldest first. Raises BenchError unless they can be published together."""
    runs: list[dict[str, Any]] = []
    for path in paths:
        run = table.read(path)
        if run["quick"]:
            raise BenchError(f"{path} is a quick run, whose sizes are too small to publish")
        if runs and run["machine"] != runs[0]["machine"]:
            raise BenchError(f"{path} is from another machine or server than {paths[0]}")
        check_headline({line["row"] for line in run["lines"]}, run["rounds"])
        runs.append(run)
    return sorted(runs, key=lambda run: run["at"])


def check_headline(rows: Collection[str], rounds: int) -> None:
    """Raise BenchError unless a run has no headline row, or all of them with enough rounds."""
    chosen = [row for row in HEADLINE if row in rows]
    if chosen and (len(chosen) < len(HEADLINE) or rounds < HEADLINE_MIN_ROUNDS):
        raise BenchError(
            f"the headline rows are published only together, with at least {HEADLINE_MIN_ROUNDS} "
            f"rounds, but this run has {','.join(chosen)} with {rounds}; "
            f"use ROWS=headline ROUNDS={HEADLINE_MIN_ROUNDS}"
        )


def _headline_run(run: dict[str, Any]) -> str:
    lz4 = f" The server with lz4 is PostgreSQL {run['lz4_server']}." if run["lz4_server"] else ""
    return textwrap.fill(
        f"{HEADLINE_RUN} on {run['at'][:10]}. Each is the median of {run['rounds']} rounds, with "
        f"the lowest and the highest round in parentheses.{lz4}",
        summary.COLUMNS,
    )


def _with(page: Path, place: re.Pattern[str], results: str) -> str:
    text, replaced = place.subn(lambda _: results, page.read_text("utf-8"))
    if not replaced:
        raise BenchError(f"{page} has no place for the results: {place.pattern}")
    return text


def _machine(machine: dict[str, Any]) -> str:
    return (
        f"PostgreSQL {machine['server']} and Python {machine['python']}.\n"
        f"Machine: {machine['cores']} cores of {machine['processor']}, {machine['memory_gib']} GiB "
        f"of memory, {machine['system']}."
    )


def _replace(published: Published, row: str, run: dict[str, Any]) -> None:
    figures = table.figures_of(run)
    verdicts = [Verdict(line, figures.get(line.key)) for line in LINES if line.row == row]
    published.rounds[row] = run["rounds"]
    published.days.add(run["at"][:10])
    if row == CELLS_ROW:
        published.cells = floor_table(_all_cells(verdicts))
    for verdict in verdicts:
        published.lines.pop(verdict.line.key, None)
        if verdict.figure and not CELL.fullmatch(verdict.line.key):
            published.lines[verdict.line.key] = _shown(verdict)


def _shown(verdict: Verdict) -> Shown:
    budget = " or ".join(re.sub(r"(?<=×) .*", "", str(one)) for one in verdict.line.limits)  # noqa: RUF001
    return Shown(
        "" if verdict.line.ratio_only else table.amount(verdict.figure),
        verdict.line.reference if verdict.line.ratio_only else table.reference(verdict),
        table.ratio(verdict.figure),
        budget + (MISSED if verdict.word == "missed" else ""),
    )


def _all_cells(verdicts: Sequence[Verdict]) -> dict[str, Figure]:
    figures = {verdict.line.key: verdict.figure for verdict in verdicts if verdict.figure}
    if 0 < len(figures) < len(verdicts):
        raise BenchError(f"the row {CELLS_ROW} is published only whole, so leave out CELLS")
    return figures


def floor_table(figures: dict[str, Figure]) -> str:
    """Return a table with the ratios of each kind of operation to its floor, over all states."""
    ratios: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    jobs = {}
    for key, figure in figures.items():
        if (cell := CELL.fullmatch(key)) and figure.ratio is not None:
            kind = cell["operation"].removeprefix("undo of ")
            ratios[kind][cell["args"] if kind == cell["operation"] else "undo"].append(figure.ratio)
            jobs[cell["args"]] = figure.unit.removeprefix("ms for ")
    if not ratios:
        return ""
    head = [f"ratio to the floor, {jobs[args]} {args} jobs" for args in ARGUMENTS]
    rows = [
        (kind, *(_span(columns[column]) for column in (*ARGUMENTS, "undo")))
        for kind, columns in ratios.items()
    ]
    return markdown_table(("operation", *head, "its undo, both sizes"), rows)


def _span(ratios: Sequence[float]) -> str:
    ends = (f"{ratio:.1f}" for ratio in (min(ratios), max(ratios))) if ratios else ()
    return " to ".join(dict.fromkeys(ends))
