"""`make bench`: run measurements, print their table, and compare them with the last release.

ROWS=drain,cancel selects rows, and ROWS=release selects all rows that are published. QUICK=1 uses
small sizes, and ROUNDS=7 repeats more often. LZ4_PG_BIN is the bin folder of a PostgreSQL with lz4.

AGAINST is the commit to compare with, or `none`. Quick and published runs compare only if it is set.

PUBLISH=1 replaces these rows in the documentation, and runs five rounds instead of three.
FROM="a.json b.json" adds the rows of runs that were saved in bench/results, and measures only the
rows in ROWS.
"""

import argparse
import os
import signal
import sys
import time
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

from rich.console import Console

from awa.embedded.temporary import temporary_server
from bench import table
from bench.lines import Figure, LineResult
from bench.peers import BenchError, compile_source, node_systems, released
from bench.publish import (
    LZ4_ROW,
    NUMBERS,
    OTHER_SERVER,
    PUBLISHED_ROUNDS,
    ROOT,
    check_run,
    publish,
    read_runs,
)
from bench.regressions import Figures, measure_with, regressions
from bench.rows import LINES, RELEASE_ROWS, ROWS
from bench.testbed import LZ4_PG_BIN, SERVER_SETTINGS, Testbed, lz4_binaries
from tests.upgrades.releases import OLDER_COMMIT

PIPED_COLUMNS = 190
ROUNDS = 3
NO_RELEASE = "none"
GROUPS = {"release": RELEASE_ROWS}


def main(argv: Sequence[str] | None = None) -> int:
    """Run the selected rows.

    Returns 1 if a row has failed or is worse than the release, and 2 if nothing can be published.
    """
    options = _arguments(argv)
    console = Console(width=None if sys.stdout.isatty() else PIPED_COLUMNS, markup=False)
    try:
        if options.publish:
            _check_before_publishing(options)
        status = _run(options, console) if options.rows else 0
        if options.publish:
            publish([*options.saved, *([options.save] if options.rows else [])])
            console.print(f"published in {ROOT / NUMBERS}", soft_wrap=True)
    except BenchError as problem:
        print(problem, file=sys.stderr)
        return 2
    return status


def _check_before_publishing(options: argparse.Namespace) -> None:
    """Raise BenchError now, instead of after a long run."""
    read_runs(options.saved)
    check_run(options.rows, options.rounds)
    for row in OTHER_SERVER:
        if row in options.rows and not lz4_binaries():
            raise BenchError(f"publishing the row {row} needs {LZ4_PG_BIN}")
    if {LZ4_ROW, "drain"}.intersection(options.rows) and not node_systems():
        raise BenchError("publishing a drain needs Node.js 26 or newer, for Graphile Worker")


def _run(options: argparse.Namespace, console: Console) -> int:
    """Measure, print and compare the selected rows. Returns the exit code."""
    conditions = {"quick": options.quick, "rounds": 1 if options.quick else options.rounds}
    console.print(f"saving the results in {options.save}", soft_wrap=True)
    compile_source(ROOT / "src")
    save = partial(table.save, options.save, version=table.awa_version(), **conditions)
    results = measure(options.rows, console=console, save=save, **conditions)
    scale = "scaled down, only to check that the rows run" if options.quick else "full size"
    table.show(console, results, title=f"Results, {scale}")
    worse = 0
    if options.against != NO_RELEASE:
        with released(options.against) as release:
            assert release.source is not None
            for row in options.rows:
                figures = {v.line.key: v.figure for v in results if v.line.row == row and v.figure}
                run_with = partial(measure_with, row=row, **conditions)
                console.print(f"{row}, compared with {options.against[:8]}", style="bold")
                worse += _compare(figures, run_with, release.source, console) if figures else 0
    return 1 if worse or any(result.status == "failed" for result in results) else 0


def _compare(
    figures: Figures,
    run_with: Callable[[Path], tuple[Figures, str]],
    source: Path,
    console: Console,
) -> int:
    """Print the lines of a row that are worse than with the release, and return their number."""

    def again() -> tuple[Figures, Figures]:
        (now, problem), (earlier, old_problem) = run_with(ROOT / "src"), run_with(source)
        if problem or old_problem:
            raise BenchError(f"the row has failed when it was repeated: {problem or old_problem}")
        return now, earlier

    before, problem = run_with(source)
    if problem:
        console.print(f"  not compared, because the release can't run it: {problem}")
        return 0
    worse = regressions(figures, before, again)
    for key, turns in worse.items():
        pairs = "; ".join(f"{table.amount(now)} against {table.amount(old)}" for now, old in turns)
        console.print(f"  {key} is worse: {pairs}", style="red", soft_wrap=True)
    if not worse:
        console.print(f"  none of {len(figures.keys() & before.keys())} lines is worse")
    return len(worse)


def measure(
    rows: Sequence[str],
    *,
    quick: bool,
    rounds: int,
    console: Console,
    base: Path | None = None,
    save: Callable[..., object] = lambda *_, **__: None,
) -> list[LineResult]:
    """Run the rows on one server, and return a result for each of their lines.

    `base` is the folder for the server's data. For valid results it must be on a real disk. `save`
    gets the results after each row, so that an interrupted run loses only one.
    """
    figures: dict[str, Figure] = {}
    problems = dict.fromkeys(rows, table.UNFINISHED)
    lines = [line for row in rows for line in LINES if line.row == row]
    results: list[LineResult] = []
    with temporary_server(settings=SERVER_SETTINGS, base=base) as server:
        testbed = Testbed(
            server, quick=quick, rounds=rounds, log=lambda what: console.print(f"  {what}")
        )
        for row in rows:
            began = time.monotonic()
            console.print(row, style="bold")
            try:
                figures |= ROWS[row](testbed)
                problems[row] = ""
            except Exception as error:  # reported, and the other rows still run
                problems[row] = str(error) if isinstance(error, BenchError) else repr(error)
                console.print(f"  failed: {problems[row]}", style="red")
            console.print(f"  {time.monotonic() - began:.0f} s", style="dim")
            results = [
                LineResult(line, figures.get(line.key), problems[line.row]) for line in lines
            ]
            lz4 = lz4_binaries()
            save(results, server=testbed.version, lz4_server=lz4.version if lz4 else None)
    return results


def _arguments(argv: Sequence[str] | None) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m bench", description=__doc__)
    parser.add_argument("--rows", type=_rows, default=os.environ.get("ROWS", ""))
    parser.add_argument("--rounds", type=int, default=os.environ.get("ROUNDS") or None)
    parser.add_argument("--quick", action="store_true", default=bool(os.environ.get("QUICK")))
    parser.add_argument("--publish", action="store_true", default=bool(os.environ.get("PUBLISH")))
    parser.add_argument("--against", default=os.environ.get("AGAINST"))
    parser.add_argument("--save", type=Path, default=table.new_path())
    saved = [Path(name) for name in os.environ.get("FROM", "").split()]
    parser.add_argument("--from", dest="saved", type=Path, nargs="+", default=saved)
    options = parser.parse_args(argv)
    if options.publish and options.quick:
        parser.error("a quick run can't be published, because its sizes are too small")
    if options.saved and not options.publish:
        parser.error("FROM needs PUBLISH=1")
    if not options.rows and not options.saved:
        options.rows = list(RELEASE_ROWS if options.publish else ROWS)
    if options.rounds is None:
        options.rounds = PUBLISHED_ROUNDS if options.publish else ROUNDS
    options.against = options.against or (
        NO_RELEASE if options.publish or options.quick else OLDER_COMMIT
    )
    return options


def _rows(names: str) -> list[str]:
    """Return the selected rows."""
    rows: list[str] = []
    for name in filter(None, map(str.strip, names.split(","))):
        if name not in GROUPS and name not in ROWS:
            known = ", ".join((*GROUPS, *ROWS))
            raise argparse.ArgumentTypeError(f"unknown row {name!r}; there are: {known}")
        rows += GROUPS.get(name, [name])
    return list(dict.fromkeys(rows))


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the servers are stopped
    sys.exit(main())
