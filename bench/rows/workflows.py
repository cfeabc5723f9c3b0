"""The cost of large workflows, and the effect of sleeping workflows on other jobs.

The steps do nothing. One process runs them, and each time includes the enqueue.
"""

import time
from functools import partial
from typing import Any

from bench.figures import in_turns, median, rate
from bench.lines import Figure, Limit, Line, at_least, at_most
from bench.peers import AWA, System, run, running
from bench.rows.steps import fill
from bench.statements import statement
from bench.testbed import Testbed

STEPS = 10
IDLE_S = 5
SETTLE_S = 2
DRAINS = 2
# With more slots, a gather without a limit is claimed and completed in larger, cheaper batches.
LIMIT_SLOTS = (100, 2_000)


def _line(key: str, what: str, *limits: Limit, of: str = "", row: str = "workflows") -> Line:
    return Line(f"workflows-{key}", row, what, limits, of)


LINES = (
    _line("large", "fan-out and fan-in of 100,000 children", at_most(3, of="plain jobs")),
    _line("sequence", "a sequence of 1,000 steps as jobs"),
    _line("reader", "steps as jobs beside a long transaction", of="without"),
    _line("dead-rows", "dead rows per step as a job, which a long transaction keeps"),
    _line(
        "idle",
        "CPU time per minute of an idle worker, 100,000 sleeping workflows",
        at_most(1.2, of="none"),
    ),
    _line("others", "drain of plain jobs, 100,000 sleeping workflows", at_least(0.97, of="none")),
    *(
        _line(
            f"limit-{slots}",
            f"CPU time for a gather of 5,000 children with a limit of 50, {slots:,} slots",
            at_most(2, of="no limit"),
            row="workflow-limit",
        )
        for slots in LIMIT_SLOTS
    ),
    *(
        _line(key, what, at_most(12, of="1,000"), row="workflow-growth")
        for key, what in (
            ("branches", "10,000 branches with a child each"),
            ("loop", "a loop of 10,000 steps as jobs that continues as new"),
        )
    ),
)


def measure(testbed: Testbed) -> dict[str, Figure]:
    """Measure workflows alone, beside a long transaction, and while they sleep."""
    return {
        **_alone(testbed),
        **_in_long_transaction(testbed),
        **_beside_sleepers(testbed),
    }


def measure_workflow_growth(testbed: Testbed) -> dict[str, Figure]:
    """Measure how the time grows with the size of a workflow."""
    return {f"workflows-{command}": _tenfold(testbed, command) for command in ("branches", "loop")}


def measure_workflow_limit(testbed: Testbed) -> dict[str, Figure]:
    """Compare the CPU time of worker and server for a gather with a limit and without one."""
    figures = {}
    for slots in LIMIT_SLOTS:
        own = partial(_cpu_s, testbed, count=1, batch=testbed.scaled(5_000, 100), concurrency=slots)
        runs = {name: partial(own, name) for name in ("with_limit", "without_limit")}
        seen = {name: median(times) for name, times in in_turns(testbed.rounds, runs).items()}
        figures[f"workflows-limit-{slots}"] = Figure(seen["with_limit"], "s", seen["without_limit"])
    return figures


def _seconds(testbed: Testbed, system: System, command: str, **request: Any) -> float:
    return _timed(testbed, system, command, **request)[0]


def _cpu_s(testbed: Testbed, command: str, **request: Any) -> float:
    return _timed(testbed, AWA, command, **request)[1]


def _timed(testbed: Testbed, system: System, command: str, **request: Any) -> tuple[float, float]:
    """Return the elapsed seconds, and the CPU seconds of the worker and the server together."""
    with testbed.fresh(system) as url:
        before_s = testbed.server_cpu_s(url)
        seen = run(system, command, url, **request)
        server_s = testbed.server_cpu_s(url) - before_s
    testbed.log(
        f"{system.name} {command} {request}: {seen['seconds']:.3f} s, with"
        f" {seen['cpu_seconds']:.2f} s of CPU in the worker and {server_s:.2f} s in the server"
    )
    return float(seen["seconds"]), seen["cpu_seconds"] + server_s


def _alone(testbed: Testbed) -> dict[str, Figure]:
    children, steps = testbed.scaled(100_000, 3_000), testbed.scaled(1_000, 20)
    own = partial(_seconds, testbed, AWA)
    seen = in_turns(
        testbed.rounds,
        {
            "fan-out": partial(own, "fan_out", count=1, batch=children),
            "plain": partial(own, "plain", count=children),
            "sequence": partial(own, "child_steps", count=1, batch=steps),
        },
    )
    return {
        "workflows-large": Figure(median(seen["fan-out"]), "s", median(seen["plain"])),
        "workflows-sequence": Figure(median(seen["sequence"]), "s"),
    }


def _tenfold(testbed: Testbed, command: str) -> Figure:
    """Compare one workflow of 10,000 steps with one of 1,000."""
    steps = testbed.scaled(1_000, 5)
    own = partial(_seconds, testbed, AWA, command, count=1)
    runs = {"few": partial(own, batch=steps), "many": partial(own, batch=10 * steps)}
    seen = in_turns(testbed.rounds, runs)
    return Figure(median(seen["many"]), "s", median(seen["few"]))


def _in_long_transaction(testbed: Testbed) -> dict[str, Figure]:
    count = testbed.scaled(500, 5)
    usual_s = _seconds(testbed, AWA, "child_steps", count=count, batch=STEPS)
    with testbed.fresh(AWA) as url:
        with testbed.connect(url) as reader:
            reader.execute(statement("hold_snapshot").encode())
            seconds = run(AWA, "child_steps", url, count=count, batch=STEPS)["seconds"]
        testbed.server_cpu_s(
            url
        )  # waits for the sessions, which report their statistics at the end
        dead = testbed.value(url, "workflow_dead_rows")
    steps = count * STEPS
    return {
        "workflows-reader": Figure(rate(steps, seconds), "steps/s", rate(steps, usual_s)),
        "workflows-dead-rows": Figure(dead / steps, "rows"),
    }


def _beside_sleepers(testbed: Testbed) -> dict[str, Figure]:
    """Compare a database with 100,000 sleeping workflows and an empty one."""
    with testbed.fresh(AWA, "sleeping") as sleeping, testbed.fresh(AWA, "empty") as empty:
        run(AWA, "sleepers", sleeping, count=testbed.scaled(100_000, 100))
        urls = {"sleeping": sleeping, "empty": empty}
        for url in urls.values():
            with testbed.connect(url) as connection:
                connection.execute(statement("vacuum").encode())
        idle = in_turns(
            testbed.rounds, {k: partial(_idle_cpu_s, testbed, u) for k, u in urls.items()}
        )
        drains = in_turns(
            testbed.rounds * testbed.scaled(DRAINS, 1),
            {name: partial(_drain_rate, testbed, url) for name, url in urls.items()},
        )
    return {
        "workflows-idle": Figure(median(idle["sleeping"]), "s", median(idle["empty"])),
        "workflows-others": Figure(median(drains["sleeping"]), "jobs/s", median(drains["empty"])),
    }


def _idle_cpu_s(testbed: Testbed, url: str) -> float:
    """Return the CPU seconds per minute of an idle worker and its server."""
    with running(AWA, "run_worker", url) as worker:
        worker.event("ready")
        time.sleep(testbed.scaled(SETTLE_S, 0))
        before_s, watched_s = (
            testbed.current_server_cpu_s() + worker.cpu_s(),
            testbed.scaled(IDLE_S, 1),
        )
        time.sleep(watched_s)
        used_s = testbed.current_server_cpu_s() + worker.cpu_s() - before_s
    return used_s * 60 / watched_s


def _drain_rate(testbed: Testbed, url: str) -> float:
    count = testbed.scaled(50_000, 1_000)
    fill(url, AWA, count)
    return rate(count, run(AWA, "drain", url, count=count)["seconds"])
