"""`job.idempotency_key` identifies a job wherever it is read, and whatever happens to the job."""

from datetime import datetime, timedelta

import pytest

import awa
from awa.core.checks import JOB_ID_MAX
from awa.core.job import idempotency_key_of
from awa.testing import drain

OPTIONS = {
    "plain": {},
    "scheduled": {"delay": timedelta(milliseconds=1)},
    "unique": {"unique_opts": {"by_args": True}},
    "keyed": {"concurrency_key": "a"},
    "sequential": {"concurrency_key": "a", "sequential": True},
}


@pytest.mark.parametrize("time", ["2026-12-31T12:00:00.000001Z", "2026-12-31T13:00:00.000001+01"])
def test_derivation_never_changes(time):
    created_at = datetime.fromisoformat(time)
    assert idempotency_key_of(42, created_at) == "42-1798718400000001"
    assert len(idempotency_key_of(JOB_ID_MAX, created_at)) == 36


@pytest.mark.storage
@pytest.mark.parametrize("option", OPTIONS)
async def test_producer_handler_and_reader_see_the_same_key(client, conn, option):
    @client.task
    async def own_key(job: awa.Job, number: int) -> str:
        return job.idempotency_key

    task = own_key.options(**OPTIONS[option])
    jobs = [
        await task.enqueue(1),
        await awa.bridge.insert_job(conn, task.draft(2)),
        *await client.insert_many([task.draft(3), task.draft(4)]),
        *await client.insert_many([task.draft(5), own_key.draft(6)]),
    ]
    await drain(client)
    for job in jobs:
        stored = await client.get_job(job.id)
        assert job.idempotency_key == stored.idempotency_key == stored.result


@pytest.mark.storage
async def test_key_survives_moves_undos_and_retries_but_not_a_rerun(client):
    keys = []

    @client.task(max_attempts=2, backoff=0)
    async def fail_twice(job: awa.Job) -> None:
        keys.append(job.idempotency_key)
        if len(keys) <= 2:
            raise OSError

    async def run(submitting):
        operation = await client.wait_batch_operation((await submitting)["id"], timeout=60)
        assert operation["processed"] == 1
        return operation["id"]

    job = await fail_twice.enqueue()
    await client.start([], roles=["maintenance"])
    only = {"ids": [job.id]}
    for kind, spec in ("move_queue", {"queue": "slow"}), ("cancel", {}):
        change = await run(client.submit_batch_operation(kind, spec, filter=only))
        await run(client.undo_batch_operation(change))
    await client.shutdown()
    await client.start(["default"])
    await client.wait_job(job, timeout=60)
    await client.retry(job.id)
    await client.result(job, timeout=60)
    await run(client.submit_batch_operation("rerun", {}, filter=only))
    await client.wait_job((await client.list_jobs())[0], timeout=60)
    assert [key == job.idempotency_key for key in keys] == [True, True, True, False]


@pytest.mark.parametrize("on_conflict", ["ignore", "replace"])
async def test_duplicate_has_the_key_of_its_holder_or_none(client, monkeypatch, on_conflict):
    async def unreadable(conn, ids):
        """Return what the role of a producer can read."""

    options = {"kind": "k", "unique_opts": {"on_conflict": on_conflict}}
    holder = await client.insert({}, **options)
    assert (await client.insert({}, **options)).idempotency_key == holder.idempotency_key
    monkeypatch.setattr("awa.core.engine.inserting.unique.holders", unreadable)
    duplicate = await client.insert({}, **options)
    with pytest.raises(awa.Conflict, match="duplicate"):
        _ = duplicate.idempotency_key
