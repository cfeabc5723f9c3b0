"""The cost of a week of statistics, for 10 queues and 50 kinds that are never idle.

Each step of the week is written once, apart from the last hour, which is written every ten seconds
as by a leader. The size is read without a vacuum. Pages are requested in turns, without caches.

A few percent of the cost of ordinary traffic are less than the variation between two runs. So the
leader's statements for an hour run without pauses, with and without the history. The difference in
the server's CPU time is added to the row `traffic`'s measurement of one queue and an empty database.
"""

import asyncio
import time
from datetime import UTC, datetime, timedelta
from functools import partial
from itertools import count, pairwise

import httpx

from awa.core.db.pool import connection, make_pool
from awa.core.db.run import Connection
from awa.core.engine.maintaining import statistics_task
from awa.monitoring.figures import history_tasks
from awa.toolkit.history import DAY, HOUR, WEEK
from awa.toolkit.http.throttle import ResultCache
from bench.figures import in_turns, median
from bench.lines import Figure, Line, at_most
from bench.peers import AWA
from bench.rows import traffic
from bench.statements import statement
from bench.testbed import Testbed
from tests.fixtures.api import AS_LOCAL, LOCAL, local_app
from tests.fixtures.history import add_attempts, store

QUEUES = [f"queue-{number}" for number in range(10)]
KINDS = [f"shop.tasks.kind_{number}" for number in range(50)]
INTERVAL = timedelta(seconds=statistics_task.INTERVAL_S)
PAGES = {
    "overview": "/?",
    "queue": f"/queue?name={QUEUES[0]}&",
    "kind": f"/kind?name={KINDS[0]}&",
    "kinds": "/kinds?",
}
LINES = (
    Line("week-size", "week", "size of a week of statistics", (at_most(50, "MB"),)),
    *(
        Line(f"week-{page}", "week", f"{page} page for a week", (at_most(2, of="an hour"),))
        for page in PAGES
    ),
    Line("week-cpu", "week-traffic", "database CPU per job", (at_most(1.03, of="no history"),)),
)


def measure(testbed: Testbed) -> dict[str, Figure]:
    """Measure the size of a week, and compare its pages with those of an hour."""
    with testbed.fresh(AWA, fill=earlier_week) as url:
        asyncio.run(_lead(testbed, url, has_history=True))
        size = Figure(testbed.value(url, "statistics_bytes") / 1e6, "MB")
        return {"week-size": size} | asyncio.run(_time_pages(url, testbed.scaled(30, 1)))


def measure_week_traffic(testbed: Testbed) -> dict[str, Figure]:
    """Compare the leader's work for the history with the cost of ordinary traffic."""

    def leader_ms_per_job(*, has_history: bool) -> float:
        with testbed.fresh(AWA, fill=earlier_week) as url:
            return asyncio.run(_lead(testbed, url, has_history=has_history)) * 1e3 / traffic.RATE

    with testbed.connect("postgres") as admin:
        admin.execute(statement("create_pg_stat_statements").encode())
    turns = {
        "traffic": lambda: traffic.run_case(testbed, traffic.EMPTY)["cpu"],
        "with": partial(leader_ms_per_job, has_history=True),
        "without": partial(leader_ms_per_job, has_history=False),
    }
    seen = in_turns(testbed.rounds, turns)
    added_ms = median(seen["with"]) - median(seen["without"])
    with_history = [ms + added_ms for ms in seen["traffic"]]
    note = f"the history adds {added_ms:.3f} ms"
    return {"week-cpu": Figure.of(with_history, "ms", seen["traffic"], note)}


def earlier_week(testbed: Testbed, url: str) -> None:
    """Leave waiting jobs in each queue, and the statistics of a week that ended an hour ago."""

    async def write() -> None:
        end = datetime.now(UTC) - timedelta(seconds=HOUR.seconds)
        starts = sorted({*WEEK.starts(end), *DAY.starts(end), end})
        async with make_pool(url, min_size=1, max_size=1) as pool, connection(pool) as conn:
            for since, until in pairwise(starts[-3:] if testbed.quick else starts):
                await _record(conn, since, until)
                await history_tasks.store_peaks(conn, dict.fromkeys(QUEUES, 1), since)
            await conn.execute("truncate awa.activity")
            for number, queue in enumerate(QUEUES):
                params = {"queue": queue, "number": number, "jobs": 3}
                await conn.execute(statement("enqueue_mixed").encode(), params)

    asyncio.run(write())


async def _lead(testbed: Testbed, url: str, *, has_history: bool) -> float:
    """Record the last hour, and return the server's CPU seconds for each recorded second."""
    seconds, now = testbed.scaled(HOUR.seconds, 60), datetime.now(UTC)
    tasks = history_tasks.maintenance_tasks() if has_history else []
    async with make_pool(url, min_size=1, max_size=1) as pool, connection(pool) as conn:
        if not has_history:
            await conn.execute(statement("without_roll_up").encode())
        before_s = testbed.current_server_cpu_s()
        for ago_s in reversed(range(0, seconds, INTERVAL.seconds)):
            until = now - timedelta(seconds=ago_s)
            await _record(conn, until - INTERVAL, until)
            for task in tasks:
                if ago_s % task.interval_s == 0:
                    async with conn.transaction():
                        await task.run_once(conn, now=until)
        return (testbed.current_server_cpu_s() - before_s) / seconds


async def _record(conn: Connection, since: datetime, until: datetime) -> None:
    notes = statistics_task.IntervalActivity()
    for number, kind in enumerate(KINDS):
        add_attempts(notes, QUEUES[number % len(QUEUES)], kind, completed=5, retried=1)
    await store(conn, notes, since, until)


async def _time_pages(url: str, requests: int) -> dict[str, Figure]:
    figures = {}
    async with make_pool(url, min_size=1, max_size=3) as pool:
        app = local_app(pool)
        app.state.served.recent = ResultCache(
            clock=partial(next, count(step=3600.0))
        )  # always expired
        transport = httpx.ASGITransport(app=app, client=LOCAL)
        async with httpx.AsyncClient(
            transport=transport, base_url="http://localhost:8080", headers=AS_LOCAL
        ) as http:
            for page, path in PAGES.items():
                took_ms: dict[str, list[float]] = {HOUR.name: [], WEEK.name: []}
                for name in [*took_ms] * requests:
                    began_s = time.monotonic()
                    (await http.get(f"{path}range={name}")).raise_for_status()
                    took_ms[name].append((time.monotonic() - began_s) * 1e3)
                figures[f"week-{page}"] = Figure.of(took_ms[WEEK.name], "ms", took_ms[HOUR.name])
    return figures
