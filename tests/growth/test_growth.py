"""Routine work reads about as much with ten times the history.

If a statement fails here, explain it on the large database. It usually needs an index, or a form
that leaves the planner no choice. A new table that keeps history needs rows in `records.sql`.
"""

import asyncio
from collections import Counter
from collections.abc import Iterator
from datetime import datetime

import httpx
import pytest
from psycopg import AsyncConnection

import awa
from awa.apps.maintenance.maintenance import maintenance_tasks
from awa.core.db import run
from awa.core.db.pool import Pool, make_pool
from awa.core.engine.working import runtimes
from awa.toolkit import history
from awa.toolkit.http.throttle import ResultCache
from tests.fixtures.api import AS_LOCAL, LOCAL, local_app
from tests.fixtures.engine import World
from tests.growth.history import RECORDS, WORKER, write_history
from tests.growth.meter import Cost, Meter

GROWTH_MAX = 3
# Smaller numbers differ with the depth of an index, or between tables of one and of four pages.
NEGLIGIBLE = {"rows": 200, "buffers": 100}
# A scan of a small table can cost as much as a long index scan of a large one, which hides the
# growth. So no statement may read half as many rows or buffers as there are records of one kind.
READ_MAX = 10 * RECORDS // 2
# The statements that may grow, and why.
EXCEPTIONS = {
    "dead_letters/depth": "The metric is exact, and a counter would make failing jobs wait.",
}
# Limits that the small history has to reach, as that of a real installation does.
LIMITS = {
    "awa.core.engine.maintaining.statistics_task.OVERLAP_BLOCKS": 1,
    "awa.workflows.maintenance_tasks.ORPHANS_MAX_IDS": 20,
}
SETTINGS = awa.Settings(runtime_stale_s=3600)


@pytest.fixture(scope="module")
def histories(databases) -> Iterator[tuple[str, str]]:
    """Two databases, the second with ten times the history."""
    with databases.migrated() as small, databases.migrated() as large:
        asyncio.run(write_history(small, scale=1))
        asyncio.run(write_history(large, scale=10))
        yield small, large


@pytest.mark.parametrize("plans", ["custom", "generic"])
async def test_routine_work_does_not_grow_with_history(histories, databases, monkeypatch, plans):
    for name, limit in LIMITS.items():
        monkeypatch.setattr(name, limit)
    # test_bounds.py checks how often an open overview counts finished jobs.
    monkeypatch.setattr("awa.monitoring.figures.finished.monotonic", lambda: 0.0)
    monkeypatch.setattr("awa.core.engine.maintaining.statistics_task.LAG_S", 0.0)
    with databases.copy_of(histories[0]) as url:
        small = await reads_of_routine_work(url, plans)
    with databases.copy_of(histories[1]) as url:
        large = await reads_of_routine_work(url, plans)

    grown = [
        cost
        for cost, reads in large.items()
        if reads > max(GROWTH_MAX * small[cost], NEGLIGIBLE[cost.unit]) or reads > READ_MAX
    ]
    unexpected = [
        f"{cost.step}: {cost.statement} reads {large[cost]} {cost.unit} instead of {small[cost]}"
        for cost in grown
        if cost.statement not in EXCEPTIONS
    ]
    assert not unexpected, "\n".join(unexpected)
    assert {cost.statement for cost in grown} == set(EXCEPTIONS), "remove the needless exceptions"


async def reads_of_routine_work(url: str, plans: str) -> Counter[Cost]:
    async with await AsyncConnection.connect(url, autocommit=True) as conn:
        for setting in (f"plan_cache_mode = force_{plans}_plan", "random_page_cost = 4"):
            await conn.execute(f"ALTER DATABASE {conn.info.dbname} SET {setting}")
    meter = Meter()
    async with make_pool(url, min_size=0, max_size=3, timeout_s=60) as pool:
        async with pool.connection() as conn:
            world = World(conn, WORKER)
            await run_jobs(meter, world)
            await run_maintenance(meter, world, "quiet", now=None)
            await leave_work_for_the_leader(world, url)
            await run_maintenance(meter, world, "busy", now=await world.now(later_s=30))
            await read_ranges(meter, world)
        await watch(meter, pool)
    return meter.reads


async def run_jobs(meter: Meter, world: World) -> None:
    """Take jobs through their life cycle, and leave one running."""
    for name, enqueue in [
        ("plain", world.enqueue),
        ("unique", world.enqueue_unique),
        ("keyed", world.enqueue_keyed),
    ]:
        with meter.step(f"{name} job"):
            await enqueue()
            assert await world.finish(await world.claim(deadline_s=3600))
    with meter.step("failing job"):
        ids = await world.enqueue()
        error = {"error": "refused"}
        assert await world.finish(await world.claim(), "retried", delay_s=1.0, error=error)
        assert await world.promote(await world.now(later_s=60))
        assert await world.finish(await world.claim(), "failed", error=error)
        assert await world.retry(ids)
        assert await world.cancel(ids)
    with meter.step("job with a callback"):
        _, callback = await world.waiting()
        await world.respond(callback, "complete")
    with meter.step("long job"):
        await world.enqueue()
        await world.heartbeat(await world.claim(deadline_s=3600), await world.now())
    with meter.step("idle worker"):
        assert not await world.claim()


async def leave_work_for_the_leader(world: World, url: str) -> None:
    """Cause the events without which maintenance tasks return at once."""
    await world.expire((await world.waiting())[1])
    await world.enqueue()
    await world.heartbeat(await world.claim(deadline_s=0.001))
    await world.enqueue()
    stopped = await World.on(world.conn)
    assert await stopped.claim()
    await runtimes.stop(world.conn, stopped.runtime_id)
    await world.enqueue(kind="unknown")
    await world.return_unknown(delay_s=3600)
    await world.cancel(await world.enqueue())
    await world.enqueue_keyed(2)
    await world.enqueue(run_at=await world.now(later_s=30))
    await world.enqueue(kind="held")
    # The diagnosis examines old backlogs. This one is old however fast the test runs.
    await world.conn.execute(
        "UPDATE awa.ready_entries SET created_at = now() - interval '1 hour',"
        " ready_at = now() - interval '1 hour' WHERE job_id = ANY (%s)",
        [await world.enqueue()],
    )
    async with awa.AsyncClient(url) as client:
        await client.create_rule("hold", {}, {"kind": "held"})
        await client.set_cron_job("report", "*/30 * * * * *", {}, kind="report")


async def run_maintenance(meter: Meter, world: World, name: str, now: datetime | None) -> None:
    """Run a round of the leader in which every maintenance task is due."""
    conn = world.conn
    with meter.step(f"{name} round"):
        params = {"stale_after_s": 3600, "check_s": 5, "undo_s": 600}
        await run.row(conn, "maintenance/agenda", params)
    # The statistics skip their work after a long pause, such as the time since the setup.
    await conn.execute("UPDATE awa.activity_state SET until = now() - interval '1 minute'")
    for maintenance_task in maintenance_tasks(SETTINGS):
        with meter.step(f"{name} round, {maintenance_task.name}"):
            async with conn.transaction():
                await maintenance_task.run_once(conn, now=now)


async def read_ranges(meter: Meter, world: World) -> None:
    """Read what the pages of a queue and of the kinds show for each range."""
    for span in history.RANGES.values():
        with meter.step(f"range {span.name}"):
            await history.series(world.conn, span, queue="default")
            await history.kind_totals(world.conn, span)


async def watch(meter: Meter, pool: Pool) -> None:
    """Request what monitoring systems and an open overview page request again and again."""
    app = local_app(pool, settings=SETTINGS)
    clock_s = 0.0
    app.state.served.recent = ResultCache(clock=lambda: clock_s)
    transport = httpx.ASGITransport(app=app, client=LOCAL)
    async with httpx.AsyncClient(
        transport=transport, base_url="http://localhost:8080", headers=AS_LOCAL
    ) as http:
        (await http.get("/")).raise_for_status()
        clock_s += 6  # longer than results are cached regardless of their cost
        for path in ("/?part=live", "/metrics", "/readyz"):
            with meter.step(path):
                (await http.get(path)).raise_for_status()
