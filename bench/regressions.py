"""Find the lines that are more than a tenth worse than with an earlier release.

The same row runs again in a process that imports the release's source instead of this checkout's,
so a row needs no code for the comparison. The speed of a shared machine varies by more than a
tenth. A line therefore counts only if it is worse in each of several turns.
"""

import os
import subprocess
import sys
from collections.abc import Callable, Mapping
from pathlib import Path
from tempfile import TemporaryDirectory

from bench import table
from bench.lines import Figure
from bench.peers import OTHER_SOURCE, BenchError

TOLERANCE = 0.1
TURNS = 3
UNKNOWN_ROW_STATUS = 2  # of argparse
ROOT = Path(__file__).parents[1]

Figures = Mapping[str, Figure]


def is_worse(figure: Figure, before: Figure) -> bool:
    """Return whether a rate has fallen or a cost has risen. A share is neither."""
    if figure.unit == "%":
        return False
    loss = (
        before.value - figure.value if figure.unit.endswith("/s") else figure.value - before.value
    )
    return loss > TOLERANCE * abs(before.value)


def regressions(
    figures: Figures, before: Figures, again: Callable[[], tuple[Figures, Figures]]
) -> dict[str, list[tuple[Figure, Figure]]]:
    """Return the lines that are worse in all turns, with both figures of each turn.

    `again` measures another turn: this checkout, and the release.
    """
    suspects: dict[str, list[tuple[Figure, Figure]]] = {key: [] for key in figures}
    for turn in range(TURNS):
        if turn:
            figures, before = again()
        suspects = {
            key: [*turns, (figures[key], before[key])]
            for key, turns in suspects.items()
            if key in figures and key in before and is_worse(figures[key], before[key])
        }
        if not suspects:
            break
    return suspects


def measure_with(source: Path, row: str, *, quick: bool, rounds: int) -> tuple[Figures, str]:
    """Run a row with the Awa in the folder `source`. Returns its figures, and why it has failed."""
    inherited = {k: v for k, v in os.environ.items() if k not in ("PUBLISH", "FROM", "QUICK")}
    with TemporaryDirectory() as folder:
        saved = Path(folder, "run.json")
        options = [f"--rows={row}", f"--rounds={rounds}", "--against=none", f"--save={saved}"]
        ran = subprocess.run(
            [sys.executable, "-m", "bench", *options, *(["--quick"] if quick else [])],
            cwd=ROOT,
            env=inherited | {"PYTHONPATH": str(source), OTHER_SOURCE: "1"},
            capture_output=True,
            text=True,
            check=False,
        )
        if ran.returncode == UNKNOWN_ROW_STATUS:
            return {}, "it lacks a module that the row imports"
        if not saved.exists():
            last_error = ran.stderr.strip().rpartition("\n")[2]
            raise BenchError(f"the benchmark doesn't start with {source}: {last_error}")
        run = table.read(saved)
    return table.figures_of(run), next((one["problem"] for one in run["lines"]), "")
