"""A worker that serves all queues finds each job of its kinds, and leaves the others in place."""

import pytest

from awa.core.db import run
from awa.core.engine.working.claim import OwnKinds, claim
from tests.concurrency.stage import Actor, Stage

ARRIVALS = """SELECT mark::text, seen::text, lanes
                FROM awa.find_arrivals('{}', %s::pg_snapshot, 0, %s::xid8)"""
SEARCH = """SELECT has_own, read_to, seen::text FROM awa.search_lanes(
                %s, '{own}', 1000, ARRAY(SELECT lane_id FROM awa.lanes),
                ARRAY[%s::bigint], ARRAY[%s::pg_snapshot])"""


async def claim_own(worker: Actor) -> list[int]:
    only = OwnKinds(["own"], {})
    claimed = await claim(worker.conn, "default", 100, worker.runtime_id, only=only)
    return [job.job_id for job in claimed.jobs]


async def test_passed_jobs_are_claimed_once_by_their_own_worker(stage: Stage) -> None:
    worker, other, producer = await stage.actors(3)
    (first,) = await other.enqueue(kind="other")
    async with producer.conn.transaction():
        (late,) = await producer.enqueue(kind="other")
        own = await worker.enqueue(2, kind="own")
        assert await claim_own(worker) == own
    assert await claim_own(worker) == []
    assert await other.claim_ids() == [first, late]
    assert await other.claim_ids() == []
    await stage.audit()


async def test_position_is_not_settled_while_its_enqueue_is_open(stage: Stage) -> None:
    worker, producer = await stage.actors(2)
    async with producer.conn.transaction():
        await producer.enqueue(kind="own")
        mark, seen, _ = await worker.fetch(ARRIVALS, None, None)
        next_mark, _, _ = await worker.fetch(ARRIVALS, seen, mark)
    assert (mark is not None, next_mark) == (True, None)


async def test_enqueue_that_was_open_during_a_search_arrives_later(stage: Stage) -> None:
    worker, producer = await stage.actors(2)
    await worker.enqueue(kind="other")
    async with producer.conn.transaction():
        await producer.enqueue(kind="own")
        await worker.enqueue(kind="other")  # so that the snapshot lists the open transaction
        _, seen, _ = await worker.fetch(ARRIVALS, None, None)
    _, _, lanes = await worker.fetch(ARRIVALS, seen, None)
    assert len(lanes) == 1


@pytest.mark.parametrize("point", ["arrivals.before_snapshot", "arrivals.after_snapshot"])
async def test_first_job_of_a_queue_arrives_during_a_search(stage: Stage, point: str) -> None:
    worker, producer = await stage.actors(2)

    async def arrivals(seen: str | None) -> run.Row:
        params = {"runtime": worker.runtime_id, "kinds": ["own"], "max_kinds": 1, "paused": []}
        params |= {"named": [], "exceptions": ["x*"], "seen": seen, "settled": 0, "mark": None}
        return await run.row(worker.conn, "claiming/arrivals", params)

    async with worker.stopped_at(point, arrivals(None)) as search:
        await producer.enqueue(kind="own", queue="new")
        await producer.enqueue(kind="own", queue="x-ray")
    first = search.result()
    second = await arrivals(first["seen"])
    (lane,) = await stage.fetch("SELECT lane_id FROM awa.lanes WHERE queue = 'new'")
    assert {*first["lanes"], *second["lanes"]} == {lane}


@pytest.mark.lanes
async def test_search_returns_to_a_job_that_it_could_not_see(stage: Stage) -> None:
    worker, producer = await stage.actors(2)
    await worker.enqueue(kind="other")
    async with producer.conn.transaction():
        await producer.enqueue(kind="own")
        await worker.enqueue(300, kind="other")
        has_own, read_to, seen = await worker.fetch(SEARCH, worker.runtime_id, 0, None)
        assert (has_own, read_to > 0) == (False, True)
    has_own, _, _ = await worker.fetch(SEARCH, worker.runtime_id, read_to, seen)
    assert has_own


async def test_claim_takes_the_jobs_that_another_application_has_returned(stage: Stage) -> None:
    worker, other = await stage.actors(2)
    own = await worker.enqueue(2, kind="own")
    await other.enqueue(kind="neither")
    await other.return_unknown()
    assert await claim_own(worker) == own
    await stage.audit()


async def test_claim_leaves_a_job_that_was_returned_for_an_argument(stage: Stage) -> None:
    (worker,) = await stage.actors(1)
    await worker.enqueue(kind="own")
    error = {"error": "no argument", "kind": "UnknownJobKind", "arguments": ["new"]}
    await worker.finish(await worker.claim(), "snoozed", delay_s=60.0, error=error)
    assert await claim_own(worker) == []
