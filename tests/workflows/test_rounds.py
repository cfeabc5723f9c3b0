"""Each round of `continue_as_new` has its own idempotency key."""

import pytest

import awa
from awa.core.job import idempotency_key_of
from awa.testing import drain, run_job


@pytest.fixture
def keys():
    return []


@pytest.fixture
def subscription(client, keys):
    def charge(key: str) -> None:
        keys.append(key)

    @client.workflow
    async def subscription(job: awa.Job, months: int, waits: bool = False) -> None:
        await awa.step(charge, job.idempotency_key)
        if waits:
            await awa.receive("renew")
        if months > 1:
            await awa.continue_as_new(months - 1, waits)

    return subscription


@pytest.mark.parametrize("runner", ["worker", "drain"])
async def test_each_round_has_its_own_key(client, subscription, keys, runner):
    job = await subscription.enqueue(3)
    await (drain(client) if runner == "drain" else client.start(["default"]))
    await client.result(job, timeout=30)
    assert len(keys) == len(set(keys)) == 3
    assert keys[0] == job.idempotency_key
    assert keys[2] == (await client.get_job(job.id)).idempotency_key


async def test_each_round_has_its_own_key_without_a_database(client, subscription, keys):
    await run_job(client, subscription.draft(3))
    assert len(keys) == len(set(keys)) == 3


async def test_round_that_began_without_its_own_key_keeps_the_first(
    client, conn, subscription, keys
):
    job = await subscription.enqueue(3, waits=True)
    await drain(client)
    # The call of a worker that doesn't know the keys of rounds.
    args = '{"months": 2, "waits": true}'
    await conn.execute(
        "SELECT awa.continue_workflows(ARRAY[%s::bigint], ARRAY[%s::json], '[null]')",
        [job.id, args],
    )
    await drain(client)
    await client.signal(job, "renew")
    await drain(client, reraise=True)
    first = job.idempotency_key
    assert keys == [first, first, idempotency_key_of(job.id, job.created_at, 2)]
