"""Print the results as a table, and save them as JSON."""

import json
import os
import platform
import re
import subprocess
import tomllib
from collections.abc import Callable, Sequence
from dataclasses import asdict
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from rich.console import Console
from rich.table import Table
from rich.text import Text

from bench.lines import Figure, LineResult
from bench.peers import OTHER_QUEUES, BenchError

RESULTS = Path(__file__).parent / "results"
UNFINISHED = "the run has ended before this row did"
COLOURS = {"met": "green", "missed": "yellow", "failed": "red", "not run": "yellow", "shown": "dim"}


def show(console: Console, results: Sequence[LineResult], *, title: str) -> None:
    """Print every line, and the notes below the table."""
    table = Table(title=title, title_justify="left", show_edge=False, pad_edge=False)
    for name in ("row", "what", "measured", "against", "ratio", "budget", ""):
        table.add_column(name, justify="right" if name in ("measured", "ratio") else "left")
    for result in results:
        table.add_row(
            result.line.row,
            result.line.what,
            amount(result.figure),
            reference(result),
            ratio(result.figure),
            result.line.budget,
            Text(result.status, COLOURS[result.status]),
        )
    console.print(table)
    for result in results:
        if note := result.problem or (result.figure.note if result.figure else ""):
            console.print(f"{result.line.key}: {note}", highlight=False, soft_wrap=True)


def awa_version() -> str:
    """Return the version of this checkout. In a Git repository, it includes the commit."""
    root = Path(__file__).parents[1]
    version: str = tomllib.loads((root / "pyproject.toml").read_text("utf-8"))["project"]["version"]
    if not (root / ".git").exists():
        return version
    commit = subprocess.check_output(["git", "rev-parse", "--short=8", "HEAD"], cwd=root, text=True)
    return f"{version} (commit {commit.strip()})"


def new_path() -> Path:
    """Return the path of a new file in bench/results."""
    return RESULTS / f"{datetime.now(UTC):%Y%m%d-%H%M%S}.json"


def save(
    path: Path,
    results: Sequence[LineResult],
    *,
    version: str,
    quick: bool,
    rounds: int,
    server: str,
    lz4_server: str | None,
) -> None:
    """Write the results of a run to a file."""
    lines = [
        {
            "line": v.line.key,
            "row": v.line.row,
            "verdict": v.status,
            "problem": v.problem,
            "figure": v.figure and asdict(v.figure),
        }
        for v in results
    ]
    run = {
        "at": datetime.now(UTC).isoformat(),
        "version": version,
        "quick": quick,
        "rounds": rounds,
        "peers": {system.name.lower(): system.version for system in OTHER_QUEUES},
    }
    document = run | {"machine": _machine(server), "lz4_server": lz4_server, "lines": lines}
    path.parent.mkdir(exist_ok=True)
    path.write_text(json.dumps(document, indent=2, ensure_ascii=False) + "\n", encoding="utf-8")


def read(path: Path) -> dict[str, Any]:
    """Return a run that `save` has written. Raises BenchError."""
    try:
        run: dict[str, Any] = json.loads(path.read_text(encoding="utf-8"))
        _ = run["version"], run["quick"], run["rounds"], run["machine"]["server"], run["lz4_server"]
        _ = run["peers"]
    except (OSError, ValueError, KeyError, TypeError) as error:
        raise BenchError(f"can't read a run from {path}: {error!r}") from error
    return run


def figures_of(run: dict[str, Any]) -> dict[str, Figure]:
    """Return the figures of a saved run, by line."""
    return {line["line"]: Figure(**line["figure"]) for line in run["lines"] if line["figure"]}


def _machine(server: str) -> dict[str, str | int | None]:
    processors = Path("/proc/cpuinfo")
    model = processors.exists() and re.search(r"model name\s*: (.+)", processors.read_text())
    linux = hasattr(os, "sched_getaffinity")
    return {
        "system": platform.system(),
        "processor": model[1] if model else platform.machine(),
        "cores": len(os.sched_getaffinity(0)) if linux else os.cpu_count(),
        "memory_gib": round(os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30),
        "python": platform.python_version(),
        "server": server,
    }


def amount(figure: Figure | None) -> str:
    """Return a value with its unit, and the range of the rounds."""
    if figure is None:
        return ""
    unit = "job" if (figure.value, figure.unit) == (1, "jobs") else figure.unit
    return f"{_number(figure.value)} {unit}{_range(figure.samples, _number)}"


def reference(result: LineResult) -> str:
    """Return the name and the value of the reference, and the range of its rounds."""
    figure = result.figure
    if figure is None or figure.reference is None:
        return ""
    return f"{result.line.reference}: {reference_amount(figure)}"


def reference_amount(figure: Figure) -> str:
    """Return the value of the reference, and the range of its rounds."""
    if figure.reference is None:
        return ""
    return f"{_number(figure.reference)}{_range(figure.reference_samples, _number)}"


def ratio(figure: Figure | None) -> str:
    """Return the ratio of a value to its reference, and the range of the rounds."""
    if figure is None or figure.ratio is None:
        return ""
    return f"{figure.ratio:.2f}{_range(figure.ratios, '{:.2f}'.format)}"


def _range(values: Sequence[float], shown: Callable[[float], str]) -> str:
    return f" ({shown(min(values))} to {shown(max(values))})" if len(values) > 1 else ""


def _number(value: float) -> str:
    return f"{value:,.0f}" if abs(value) >= 100 else f"{value:.2f}".rstrip("0").rstrip(".")
