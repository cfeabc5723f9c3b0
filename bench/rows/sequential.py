"""The drain of jobs that run in order for each key, also beside a halted key."""

from dataclasses import replace
from functools import partial

from bench.figures import in_turns
from bench.lines import Figure, Line, at_least
from bench.peers import AWA, PROCRASTINATE, SEQUENTIAL_RUNNER, BenchError, System, run
from bench.testbed import Testbed

KEYS = 1_000
# Procrastinate is slower with a larger backlog, and a short drain is too noisy for the second line.
FEW_EVENTS, MANY_EVENTS = 2, 10
HALTED_JOBS = 100_000

LINES = (
    Line(
        "sequential",
        "sequential",
        "drain in strict order, 1,000 keys with 2 jobs each",
        (at_least(3, of="procrastinate"),),
    ),
    Line(
        "sequential-halted",
        "sequential",
        "with 10 jobs each, beside a halted key with 100,000 jobs",
        (at_least(0.9, of="without it"),),
    ),
)


def measure(testbed: Testbed) -> dict[str, Figure]:
    """Drain in turns, until the last handler has run."""
    drains = {
        "own": partial(_rate, testbed, AWA, FEW_EVENTS),
        "peer": partial(_rate, testbed, PROCRASTINATE, FEW_EVENTS),
        "alone": partial(_rate, testbed, AWA, MANY_EVENTS),
        "beside": partial(_rate, testbed, AWA, MANY_EVENTS, is_halted=True),
    }
    seen = in_turns(testbed.rounds, drains)
    return {
        "sequential": Figure.of(seen["own"], "jobs/s", seen["peer"]),
        "sequential-halted": Figure.of(seen["beside"], "jobs/s", seen["alone"]),
    }


def _halt(testbed: Testbed, url: str) -> None:
    testbed.value(url, "halt_key", {"jobs": testbed.scaled(HALTED_JOBS, 100)})


def _rate(testbed: Testbed, system: System, events: int, *, is_halted: bool = False) -> float:
    keys = testbed.scaled(KEYS, 20)
    program = replace(system, runner=SEQUENTIAL_RUNNER)
    library = system.or_stand_in().runner.removesuffix("_runner")
    with testbed.fresh(system, fill=_halt if is_halted else None) as url:
        seen = run(program, library, url, count=keys * events, concurrency=keys)
    testbed.log(f"{system.name}: {keys * events:,} jobs in {seen['seconds']:.1f} s")
    if seen["misplaced"]:
        raise BenchError(f"{system.name} ran {seen['misplaced']} jobs out of order")
    return float(keys * events / seen["seconds"])
