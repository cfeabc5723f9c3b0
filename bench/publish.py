"""Write the results of saved runs into the documentation."""

import re
from collections.abc import Collection, Sequence
from pathlib import Path
from typing import Any

from bench import published, summary, table
from bench.lines import Figure, Line, LineResult
from bench.peers import BenchError
from bench.published import RELEASE_LINES, Published, PublishedFigure
from bench.rows import RELEASE_ROWS, RELEASE_SECTIONS

ROOT = Path(__file__).parents[1]
STORE, NUMBERS = "bench/published.json", "docs/explain/numbers.md"
CHART, README = "docs/images/drain.svg", "README.md"
BUDGETS = "bench/budgets.md"
PUBLISHED_ROUNDS = 5  # the minimum
LZ4_ROW = "payloads"
# The rows that don't use the embedded server, and what they need the other server for.
OTHER_SERVER = {LZ4_ROW: "lz4", "pooled-previews": "LLVM", "pooled-traffic": "LLVM"}


def publish(paths: Sequence[Path], root: Path = ROOT) -> None:
    """Replace the rows that these runs have measured. If several have, the newest counts.

    Other rows stay, with their own version and machine. A row that has failed loses its figures.
    """
    runs = read_runs(paths)
    if not any(table.figures_of(run) for run in runs):
        raise BenchError("these runs have measured nothing")
    figures = published.read(root / STORE)
    for run in runs:
        _replace_rows(figures, run)
    for name, text in pages(figures, root).items():
        (root / name).write_text(text, encoding="utf-8")


def pages(figures: Published, root: Path) -> dict[str, str]:
    """Return the text of each file that contains figures."""
    sections = {title: published.section(figures, title) for title in RELEASE_SECTIONS}
    return {
        STORE: published.as_json(figures),
        NUMBERS: _fill_in(root / NUMBERS, sections),
        BUDGETS: _fill_in(root / BUDGETS, {"Budgets": published.budgets(figures)}),
        README: _fill_in(root / README, {"Summary": summary.readme_table(figures)}),
        CHART: summary.chart(figures),
    }


def read_runs(paths: Sequence[Path]) -> list[dict[str, Any]]:
    """Return saved runs, oldest first. Raises BenchError unless they can be published."""
    runs = [table.read(path) for path in paths]
    for path, run in zip(paths, runs, strict=True):
        if run["quick"]:
            raise BenchError(f"{path} is a quick run, whose sizes are too small to publish")
        check_run({line["row"] for line in run["lines"]}, run["rounds"], str(path))
    return sorted(runs, key=lambda run: run["at"])


def check_run(rows: Collection[str], rounds: int, name: str = "this run") -> None:
    """Raise BenchError if a run has too few rounds, or rows outside the release set."""
    if rounds < PUBLISHED_ROUNDS:
        raise BenchError(
            f"publishing needs at least {PUBLISHED_ROUNDS} rounds, but {name} has {rounds}"
        )
    if others := sorted(set(rows).difference(RELEASE_ROWS)):
        raise BenchError(
            f"only the release set ({', '.join(RELEASE_ROWS)}) is published, but {name} has "
            f"{', '.join(others)}"
        )


def _replace_rows(figures: Published, run: dict[str, Any]) -> None:
    """Replace the rows that a run has finished. An interrupted run leaves its later rows alone."""
    finished = {line["row"] for line in run["lines"] if line["problem"] != table.UNFINISHED}
    measured = table.figures_of(run)
    for key, line in RELEASE_LINES.items():
        if key in measured:
            figures[key] = _format(line, measured[key], run)
        elif line.row in finished:
            figures.pop(key, None)


def _format(line: Line, figure: Figure, run: dict[str, Any]) -> PublishedFigure:
    budget = line.budget.removesuffix(f" {line.reference}")
    if LineResult(line, figure).status == "missed":
        budget += f" {published.MISSED}"
    return PublishedFigure(
        amount=table.amount(figure),
        reference=table.reference_amount(figure),
        ratio=table.ratio(figure),
        budget=budget,
        run=_describe(run, line.row),
        peer=_peer(run, line),
    )


def _peer(run: dict[str, Any], line: Line) -> str:
    """Return the name and the version of the queue that a line compares Awa with, if any."""
    for name, version in run["peers"].items():
        if found := re.search(name, line.reference, re.IGNORECASE):
            return f"{found[0]} {version}"
    return ""


def _describe(run: dict[str, Any], row: str) -> str:
    machine = run["machine"]
    feature = OTHER_SERVER.get(row)
    server = f"{run['lz4_server']} with {feature}" if feature else machine["server"]
    return (
        f"Awa {run['version']}, {run['rounds']} rounds on {run['at'][:10]}. {machine['cores']} cores "
        f"of {machine['processor']}, {machine['memory_gib']} GiB, {machine['system']}, "
        f"Python {machine['python']}, PostgreSQL {server}."
    )


def _fill_in(page: Path, sections: dict[str, str]) -> str:
    """Return the page with each section's text between the comments that mark its place."""
    text = page.read_text("utf-8")
    for title, content in sections.items():
        marker = f"<!-- results: {title} -->"
        place = re.search(rf"{marker}(.*?)<!-- end of results -->", text, re.S)
        if place is None:
            raise BenchError(f"{page} has no place for the results: {marker} is missing")
        text = f"{text[: place.start(1)]}\n\n{content}\n\n{text[place.end(1) :]}"
    return text
