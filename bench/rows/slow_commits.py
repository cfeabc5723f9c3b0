"""How busy the slots of eight workers with a backlog are, if each commit takes 5 ms.

`commit_delay` stands in for a network disk or a synchronous standby. Each worker has ten slots, and
jobs wait for 200 ms on average. PgQueuer gets its ten slots through `max_concurrent_tasks`, which
allows batches of at most five jobs.
"""

import time
from contextlib import ExitStack
from dataclasses import replace
from functools import partial

from bench.figures import in_turns
from bench.lines import Figure, Line, at_least
from bench.peers import AWA, TRAFFIC_RUNNER, BenchError, System, run, running
from bench.rows.traffic import BARE_TABLE, DATABASE, PEERS, SLOTS
from bench.statements import statement
from bench.testbed import Testbed

WORKERS = 8
JOBS = 10_000
WARM_UP_S = 4
MEASURED_S = 10
LINES = tuple(
    Line(
        f"slow-commits-{name.lower()}",
        "slow-commits",
        f"{WORKERS} workers, commits of 5 ms: slots in use",
        (at_least(90, "%"),) if name == "Procrastinate" else (),
        name,
    )
    for name in PEERS
)


def measure(testbed: Testbed) -> dict[str, Figure]:
    """Compare Awa with each of the other queues."""
    systems = {"Awa": AWA} | PEERS
    turns = {name: partial(_busy_percent, testbed, system) for name, system in systems.items()}
    seen = in_turns(testbed.rounds, turns)
    return {line.key: Figure.of(seen["Awa"], "%", seen[line.reference]) for line in LINES}


def _busy_percent(testbed: Testbed, system: System) -> float:
    """Return the durations of the jobs that start in a period, as a share of the slots' time."""
    system = replace(system, runner=TRAFFIC_RUNNER)
    library = system.name if system.or_stand_in() is system else AWA.name
    count = testbed.scaled(WORKERS, 1)
    jobs = testbed.scaled(JOBS, 1_000)
    measured_s = testbed.scaled(MEASURED_S, 1)

    def fill(_: Testbed, url: str) -> None:
        run(system, "install", url, library=library)
        run(system, "fill", url, library=library, count=jobs)

    fill.__name__ = f"backlog_{library.lower()}"  # names the template database
    with testbed.fresh(BARE_TABLE, DATABASE, fill) as url, ExitStack() as stack:
        with testbed.connect(url) as admin:
            admin.execute(statement("slow_commits").encode())
        start = partial(running, system, "run_worker", url, library=library, variant="backlog")
        workers = [stack.enter_context(start(slots=SLOTS)) for _ in range(count)]
        for worker in workers:
            worker.event("ready")
        began_s = time.monotonic() + WARM_UP_S
        time.sleep(WARM_UP_S + measured_s)
        pickups = [pickup for worker in workers for pickup in worker.finish()["pickups"]]
    if len(pickups) >= jobs and max(started for _, started in pickups) < began_s + measured_s:
        raise BenchError(f"{system.name} has emptied the backlog during the measurement")
    busy_s = sum(takes for takes, started in pickups if 0 <= started - began_s < measured_s)
    percent: float = 100 * busy_s / (measured_s * count * SLOTS)
    testbed.log(f"{system.name}: {percent:.1f} % of the slots in use")
    return percent
