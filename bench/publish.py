"""Write the results that runs have kept into the documentation."""

import re
from collections import defaultdict
from collections.abc import Collection, Sequence
from pathlib import Path
from typing import Any

from bench import summary, table
from bench.kind_cells import ARGUMENTS
from bench.peers import BenchError
from bench.published import BACKLOGS, CELL, CELLS_ROW, MISSED, Published, Shown, markdown_table
from bench.rows import LINES, PUBLISHED_ROUNDS
from bench.wanted import Figure, Verdict

ROOT = Path(__file__).parents[1]
BUDGETS, NUMBERS = "bench/budgets.md", "docs/explain/numbers.md"
CHART, README = "docs/images/drain.svg", "README.md"
RESULTS = re.compile(r"(?<=<!-- results -->\n\n).*(?=\n\n<!-- end of results -->)", re.S)
SPEED = re.compile(rf"^{re.escape(summary.README_OPENING)}.*(?:\n.+)*(?:\n(?:\n\|.*)+)?", re.M)


def publish(paths: Sequence[Path], root: Path = ROOT) -> None:
    """Replace the rows that these runs have measured. If several have, the newest counts.

    Other rows stay, also if they are from another machine. A row that has failed is removed, so
    figures about backlogs from different runs never stand side by side.
    """
    runs = read_runs(paths)
    if not any(table.figures_of(run) for run in runs):
        raise BenchError("these runs have measured nothing")
    published = read_published(root)
    run_of = {row: run for run in runs for row in _rows_of(run)}
    for row, run in run_of.items():
        _replace(published, row, run)
    for name, text in pages(published, root).items():
        (root / name).write_text(text, encoding="utf-8")


def read_published(root: Path) -> Published:
    """Return the results that the pages show now."""
    texts = ((root / name).read_text("utf-8") for name in (NUMBERS, BUDGETS))
    return Published.read("\n".join(texts))


def pages(published: Published, root: Path) -> dict[str, str]:
    """Return the text of each file that shows results."""
    return {
        BUDGETS: _with(root / BUDGETS, RESULTS, published.budgets()),
        NUMBERS: _with(root / NUMBERS, RESULTS, published.headline()),
        README: _with(root / README, SPEED, summary.readme_table(published)),
        CHART: summary.chart(published),
    }


def read_runs(paths: Sequence[Path]) -> list[dict[str, Any]]:
    """Return kept runs, oldest first. Raises BenchError unless they can be published."""
    runs = [table.read(path) for path in paths]
    for path, run in zip(paths, runs, strict=True):
        if run["quick"]:
            raise BenchError(f"{path} is a quick run, whose sizes are too small to publish")
        check_run({line["row"] for line in run["lines"]}, run["rounds"], str(path))
    return sorted(runs, key=lambda run: run["at"])


def check_run(rows: Collection[str], rounds: int, name: str = "this run") -> None:
    """Raise BenchError if a run has too few rounds, or only some of the rows about backlogs."""
    if rounds < PUBLISHED_ROUNDS:
        raise BenchError(
            f"publishing needs at least {PUBLISHED_ROUNDS} rounds, but {name} has {rounds}"
        )
    chosen = [row for row in BACKLOGS if row in rows]
    if 0 < len(chosen) < len(BACKLOGS):
        raise BenchError(
            f"the headline rows about backlogs are published only together, but {name} has only "
            f"{','.join(chosen)}; use ROWS=backlogs"
        )


def _rows_of(run: dict[str, Any]) -> set[str]:
    """Return the rows that a run replaces: not those that it was interrupted before."""
    ended = {line["row"] for line in run["lines"] if line["problem"] != table.UNFINISHED}
    return ended if ended.isdisjoint(BACKLOGS) else ended.union(BACKLOGS)


def _with(page: Path, place: re.Pattern[str], results: str) -> str:
    text, replaced = place.subn(lambda _: results, page.read_text("utf-8"))
    if not replaced:
        raise BenchError(f"{page} has no place for the results: {place.pattern}")
    return text


def _description(row: str, run: dict[str, Any]) -> str:
    """Return the rounds, the day and the machine of a row."""
    machine, lz4 = run["machine"], run["lz4_server"]
    has_other_server = row in BACKLOGS and lz4 not in (None, machine["server"])
    return (
        f"{run['rounds']} rounds on {run['at'][:10]}. {machine['cores']} cores of "
        f"{machine['processor']}, {machine['memory_gib']} GiB, {machine['system']}, "
        f"Python {machine['python']}, PostgreSQL {machine['server']}"
        + (f" ({lz4} with lz4)." if has_other_server else ".")
    )


def _replace(published: Published, row: str, run: dict[str, Any]) -> None:
    figures = table.figures_of(run)
    verdicts = [Verdict(line, figures.get(line.key)) for line in LINES if line.row == row]
    published.runs[row] = _description(row, run)
    if row == CELLS_ROW:
        published.cells = floor_table(_all_cells(verdicts))
    for verdict in verdicts:
        published.lines.pop(verdict.line.key, None)
        if verdict.figure and not CELL.fullmatch(verdict.line.key):
            published.lines[verdict.line.key] = _shown(verdict)


def _shown(verdict: Verdict) -> Shown:
    line = verdict.line
    budget = " or ".join(re.sub(r"(?<=×) .*", "", str(one)) for one in line.limits)  # noqa: RUF001
    return Shown(
        "" if line.ratio_only else table.amount(verdict.figure),
        line.reference if line.ratio_only or line.repeats_reference else table.reference(verdict),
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
