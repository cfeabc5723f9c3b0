"""The cost of a worker with maintenance that has nothing to do: commits and CPU time per minute."""

import time
from functools import partial

from bench.figures import in_turns
from bench.lines import Figure, Line, at_most
from bench.peers import AWA, OBAN, PGQUEUER, System, running
from bench.testbed import Testbed

DATABASE = "bench"
SETTLE_S = 20
MINUTE_S = 60

LINES = (
    Line(
        "idle-commits",
        "idle",
        "commits per minute of an idle worker with maintenance",
        (at_most(60),),
        of="PgQueuer",
    ),
    Line("idle-cpu", "idle", "CPU time of worker and server per idle minute", of="PgQueuer"),
)


def measure(testbed: Testbed) -> dict[str, Figure]:
    """Observe each system for a minute. Once is enough, because little depends on chance."""
    systems = (AWA, PGQUEUER, OBAN)
    seen = in_turns(1, {system.name: partial(idle, testbed, system) for system in systems})
    (awa,), (pgqueuer,), (oban,) = (seen[system.name] for system in systems)
    return {
        "idle-commits": Figure(awa[0], "", pgqueuer[0], f"Oban {oban[0]:.0f}"),
        "idle-cpu": Figure(awa[1], "s", pgqueuer[1], f"Oban {oban[1]:.2f} s"),
    }


def idle(testbed: Testbed, system: System) -> tuple[float, float]:
    """Return the commits and the CPU seconds of server and worker, per minute."""
    with testbed.fresh(system, DATABASE) as url, running(system, "run_worker", url) as worker:
        worker.event("ready")
        time.sleep(testbed.scaled(SETTLE_S, 1))

        def read() -> tuple[float, int, float]:
            # From another database, so that the question isn't counted.
            commits = testbed.value(testbed.url("postgres"), "commits", {"database": DATABASE})
            return time.monotonic(), commits, testbed.current_server_cpu_s() + worker.cpu_s()

        began_s, commits, cpu_s = read()
        time.sleep(testbed.scaled(MINUTE_S, 1))
        ended_s, commits_later, cpu_later_s = read()
        minutes = (ended_s - began_s) / MINUTE_S
        return (commits_later - commits) / minutes, (cpu_later_s - cpu_s) / minutes
