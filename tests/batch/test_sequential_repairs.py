"""Repairs of a sequential key start no job by accident, and the hints lead to them."""

import pytest

import awa
from awa.batch.request.records import read as batch
from awa.batch.submit.submit import submit
from awa.batch.submit.undo import undo
from awa.jobs.change import cancel_job
from awa.jobs.cli import live_status
from awa.monitoring.diagnosing.diagnosis import examine
from tests.batch.kit import operate, run_to_end
from tests.batch.sequential import STRICT, halt

MANY_JOBS = 150  # more than the first chunk


async def shown(world, job):
    return live_status.about_line(job, await live_status.read(world.conn, job, with_stack=False))


async def first_chunk(world, runner, operation):
    while not (now := await batch.get(world.conn, operation["id"]))["processed"]:
        assert await runner.step()
    assert now["pending"]


@pytest.mark.parametrize("kind", ["cancel", "erase", "dedupe", "undo"])
async def test_removing_a_line_starts_no_job_from_its_middle(world, runner, kind):
    *ids, last = await world.enqueue_keyed(MANY_JOBS, **STRICT)
    if kind == "undo":
        await operate(world.conn, runner, "cancel", {}, {"kind": "k"})
        retry = await operate(world.conn, runner, "retry", {}, {"ids": ids})
        await world.retry([last])
        operation = await undo(world.conn, retry["id"])
    elif kind == "dedupe":
        operation = await submit(world.conn, kind, {"kind": "k"}, {"per": "kind", "keep": "newest"})
    else:
        operation = await submit(world.conn, kind, {"ids": ids}, {})
    await first_chunk(world, runner, operation)
    assert (await world.admit(), await world.claim_ids()) == (0, [])
    await run_to_end(runner)
    assert await world.claim_ids() == [last]


async def test_line_waits_for_a_paused_removal_until_that_is_cancelled(world, runner, database_url):
    ids = await world.enqueue_keyed(MANY_JOBS, **STRICT)
    operation = await submit(world.conn, "cancel", {"ids": ids}, {})
    await first_chunk(world, runner, operation)
    async with awa.AsyncClient(database_url) as client:
        await client.pause_batch_operation(operation["id"])
        assert (await world.admit(), await world.claim_ids()) == (0, [])
        assert str(operation["id"]) in await shown(world, ids[-1])
        await client.cancel_batch_operation(operation["id"])
    assert await world.admit() == 1


async def test_removal_does_not_hold_up_a_key_without_order(world, runner):
    ids = await world.enqueue_keyed(MANY_JOBS)
    operation = await submit(world.conn, "cancel", {"ids": ids}, {}, hold_jobs=False)
    await first_chunk(world, runner, operation)
    assert len(await world.claim_ids()) == 1


async def test_bulk_repair_of_the_doctor_retries_only_jobs_that_halt_a_key(world, runner):
    first, *_ = await halt(world)
    await world.enqueue_keyed(1, "other", metadata={"_awa_sequential": "continue"})
    await world.finish(await world.claim(), "failed")
    (finding,) = (f for f in await examine(world.conn, stale_after_s=600) if f.code == "key_halted")
    assert "awa bulk retry is:halting" in finding.next_step
    await operate(world.conn, runner, "retry", {}, {"ties": ["halting"]})
    assert await world.claim_ids() == [first]


async def test_single_jobs_explain_the_halt_and_its_end(world):
    first, *_, last = await halt(world)
    for job in (first, last):
        assert f"awa job retry {first}" in await shown(world, job)
    warnings = []
    await cancel_job(world.conn, first, warn=warnings.extend)
    assert warnings == ["This releases 3 jobs, which will run without the cancelled job."]
    assert await shown(world, last) is None


@pytest.mark.parametrize("how", ["job", "retry", "retry_from_dlq"])
async def test_halting_job_is_retried_although_its_duplicate_waits_behind_it(
    world, runner, database_url, how
):
    options = {"kind": "k", "concurrency_key": "k", "sequential": True, "unique_opts": {}}
    async with awa.AsyncClient(database_url) as client:
        first = await client.insert({}, **options)
        await world.finish(await world.claim(), "failed")
        duplicate = await client.insert({}, **options)
        if how == "retry_from_dlq":
            await operate(world.conn, runner, "move_to_dlq", {}, {"ids": [first.id]})
        if how == "job":
            await client.retry(first.id)
        else:
            seen = await client.preview_batch_operation(how, {}, {"ties": ["halting"]})
            assert seen["consequences"] == []
            await operate(world.conn, runner, how, {}, {"ties": ["halting"]})
        with pytest.raises(awa.UniqueConflict):
            await client.insert({}, **options)
    for job in (first, duplicate):
        assert await world.finish(await world.claim()) == {job.id: "completed"}
    await world.audit()


async def test_halting_job_is_not_retried_beside_a_duplicate_with_another_key(world, database_url):
    options = {"kind": "k", "sequential": True, "unique_opts": {}}
    async with awa.AsyncClient(database_url) as client:
        first = await client.insert({}, concurrency_key="a", **options)
        await world.finish(await world.claim(), "failed")
        await client.insert({}, concurrency_key="b", **options)
        with pytest.raises(awa.UniqueConflict):
            await client.retry(first.id)
