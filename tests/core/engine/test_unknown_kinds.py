"""Jobs that a worker returned because of their kind wait for a worker that knows it."""

from datetime import timedelta
from uuid import uuid4

from awa.core.db.reading import run_query
from awa.core.engine.maintaining import maintenance_tasks
from awa.core.engine.working import runtimes
from tests.fixtures.engine import World


async def _start(world: World, kinds: list[str] | None, queue: str = "default") -> None:
    await runtimes.register(world.conn, uuid4(), ["worker"], {queue: 5}, kinds=kinds)


async def test_returned_jobs_are_promoted_once_a_worker_of_their_queue_knows_the_kind(
    world: World,
) -> None:
    (job,) = await world.enqueue(kind="new")
    (same_kind,) = await world.enqueue(kind="new", queue="other")
    (other_kind,) = await world.enqueue(kind="newer")
    await world.return_unknown()
    await world.return_unknown("other")
    await _start(world, ["known"])
    await _start(world, None)
    await _start(world, ["new"], queue="elsewhere")
    assert await maintenance_tasks.promote_known(world.conn) == 0
    await _start(world, ["known", "new"])
    assert await maintenance_tasks.promote_known(world.conn) == 1
    assert await maintenance_tasks.promote_known(world.conn) == 0
    states = await world.states([job, same_kind, other_kind])
    assert states == ["available", "scheduled", "scheduled"]
    (claimed,) = await world.claim()
    assert (claimed.job_id, claimed.attempt) == (job, 1)
    assert claimed.run_at <= claimed.claimed_at


async def test_repeated_returns_keep_one_error_with_the_time_of_the_first(world: World) -> None:
    (job,) = await world.enqueue(kind="new")
    await world.return_unknown(delay_s=0.0)
    first = (await world.job(job))["errors"]
    for _ in range(3):
        assert await world.promote() == 1
        await world.return_unknown(delay_s=0.0)
    assert (await world.job(job))["errors"] == first
    assert await world.promote() == 1
    await world.finish(await world.claim(), "retried", delay_s=0.0, error={"error": "x"})
    assert await world.promote() == 1
    await world.return_unknown()
    errors = (await world.job(job))["errors"]
    assert [error["attempt"] for error in errors] == [1, 1, 2]


async def test_limit_applies_to_all_kinds_together(world: World) -> None:
    for kind in ("a", "b", "c"):
        await world.enqueue(3, kind=kind)
    await world.return_unknown()
    await _start(world, ["a", "b", "c"])
    assert [await maintenance_tasks.promote_known(world.conn, max_jobs=4) for _ in range(4)] == [
        4,
        4,
        1,
        0,
    ]


async def test_jobs_that_wait_for_a_time_or_a_concurrency_key_are_not_promoted(
    world: World,
) -> None:
    (snoozed,) = await world.enqueue(kind="new")
    await world.finish(await world.claim(), "snoozed", delay_s=60.0)
    (moved,) = await world.enqueue(kind="new")
    await world.return_unknown()
    await world.conn.execute(
        "UPDATE awa.deferred_jobs SET run_at = run_at + %s WHERE job_id = %s",
        [timedelta(days=1), moved],
    )
    first, second = await world.enqueue_keyed(2, kind="new")
    await world.return_unknown()  # its end admits the second
    await world.return_unknown()
    await _start(world, ["new"])
    assert await maintenance_tasks.promote_known(world.conn) == 2
    assert await maintenance_tasks.promote_known(world.conn) == 0
    assert await world.states([snoozed, moved]) == ["scheduled", "scheduled"]
    assert await world.states([first, second]) == ["available", "available"]
    assert await world.claim_ids() == [first]


async def test_unknown_kinds_are_counted_with_the_workers_that_know_them(world: World) -> None:
    assert await run_query(world.conn, maintenance_tasks.unknown_kinds_query()) == []
    await world.enqueue(2, kind="b")
    await world.enqueue(kind="a")
    await world.return_unknown()
    await _start(world, ["a"])
    await _start(world, [])
    rows = await run_query(world.conn, maintenance_tasks.unknown_kinds_query())
    seen = [(r["kind"], r["jobs"], r["workers"], r["knowing"]) for r in rows]
    assert seen == [("a", 1, 2, 1), ("b", 2, 2, 0)]
    now = await world.now()
    assert all(row["since"] <= now for row in rows)
