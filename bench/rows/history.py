"""Fill an empty database with the completed jobs that a day of ordinary traffic leaves.

The rows are written directly, because running the jobs one by one would take hours. The functions
are for the argument `fill` of `Testbed.fresh`, so each history is built once in a run.
"""

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any

from bench.peers import AWA, PGQUEUER, PROCRASTINATE, TRAFFIC_RUNNER, BenchError, System, run
from bench.rows.engine import register
from bench.statements import statement
from bench.testbed import Testbed

JOBS, QUICK_JOBS = 2_600_000, 6_000
# Less than Awa's default retention, which the default settings spread over six slots.
PERIOD, SLOTS = timedelta(hours=23), 6
QUEUES = ["bench", "mail", "webhooks", "billing", "search"]


def awa_day(testbed: Testbed, url: str) -> None:
    """Leave a row in a lane, a claim and a closure for each job."""
    _write_awa(testbed, url, testbed.scaled(JOBS, QUICK_JOBS))


def awa_quiet_day(testbed: Testbed, url: str) -> None:
    """Leave a hundredth of the jobs of `awa_day`."""
    _write_awa(testbed, url, testbed.scaled(JOBS, QUICK_JOBS) // 100)


def awa_tenth_day(testbed: Testbed, url: str) -> None:
    """Leave a tenth of the jobs of `awa_day`."""
    _write_awa(testbed, url, testbed.scaled(JOBS, QUICK_JOBS) // 10)


def procrastinate_day(testbed: Testbed, url: str) -> None:
    """Leave each job and its three events."""
    _write_peer(testbed, url, PROCRASTINATE, "day_procrastinate")


def pgqueuer_day(testbed: Testbed, url: str) -> None:
    """Leave three log entries for each job, and their statistics. PgQueuer deletes the job."""
    _write_peer(testbed, url, PGQUEUER, "day_pgqueuer")


DAYS = {AWA.name: awa_day, PROCRASTINATE.name: procrastinate_day, PGQUEUER.name: pgqueuer_day}


def _write_awa(testbed: Testbed, url: str, jobs: int) -> None:
    _install(url, AWA)
    with testbed.connect(url) as session:
        runtime_id = register(session)
        params = _day(jobs) | {"runtime_id": runtime_id}
        for slot in range(SLOTS):
            if slot and not testbed.value(url, "rotate"):
                raise BenchError(f"the ring has no free slot {slot}")
            part = {"first": jobs * slot // SLOTS + 1, "last": jobs * (slot + 1) // SLOTS}
            session.execute(_with_jobs("day_awa"), params | part)
        session.execute(statement("stop_runtime").encode(), {"id": runtime_id})
        while testbed.value(url, "check_claims"):  # a leader would have kept up with them
            pass
        session.execute(statement("vacuum").encode())


def _write_peer(testbed: Testbed, url: str, system: System, name: str) -> None:
    _install(url, system)
    jobs = testbed.scaled(JOBS, QUICK_JOBS)
    with testbed.connect(url) as session:
        session.execute("set session_replication_role = replica")  # no triggers
        session.execute(_with_jobs(name), _day(jobs) | {"first": 1, "last": jobs})
        session.execute(statement("vacuum").encode())


def _install(url: str, system: System) -> None:
    run(replace(system, runner=TRAFFIC_RUNNER), "install", url, library=system.name)


def _day(jobs: int) -> dict[str, Any]:
    return {"began": datetime.now(UTC) - PERIOD, "period": PERIOD, "jobs": jobs, "queues": QUEUES}


def _with_jobs(name: str) -> bytes:
    """Return a statement in which `$jobs` stands for the jobs that all systems get."""
    return statement(name).replace("$jobs", statement("day_jobs")).encode()
