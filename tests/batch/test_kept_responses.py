"""A response to a callback that arrives while its job is cancelled takes effect after an undo."""

import asyncio
from datetime import UTC, datetime

import pytest

import awa
from awa.batch.preview.preview import preview
from awa.batch.submit.undo import preview_undo, undo
from awa.testing import drain
from tests.batch.kit import LATER, check_sums, operate, run_to_end, undone, value
from tests.fixtures.engine import World
from tests.fixtures.waiting import eventually

pytestmark = pytest.mark.storage

ALL = {"queue": "default"}


@pytest.mark.parametrize(
    ("action", "state"),
    [
        ("complete", "completed"),
        ("fail", "failed"),
        ("retry", "retryable"),
        ("resume", "available"),
        ("heartbeat", "waiting_external"),
    ],
)
async def test_undo_applies_the_response(conn, runner, world, action, state):
    job, callback = await world.waiting()
    done = await operate(conn, runner, "cancel", {}, ALL)
    response = await world.respond(callback, action)
    outcome = "extended" if action == "heartbeat" else "recorded"
    assert (response.outcome, response.job_state) == (outcome, "cancelled")
    assert (await preview_undo(conn, done["id"]))["total_matched"] == 1
    restored = await undone(conn, runner, done)
    assert (restored["processed"], await world.state(job)) == (1, state)

    await undone(conn, runner, restored)  # cancels again, but no job that has ended or resumed
    assert await world.state(job) == ("cancelled" if action in ("retry", "heartbeat") else state)


async def test_retry_warns_only_of_the_responses_that_it_would_lose(conn, runner, world):
    (_, answered), _ = await world.waiting(), await world.waiting()
    done = await operate(conn, runner, "cancel", {}, ALL)
    await world.respond(answered, "complete")
    retry = await preview(conn, "retry", ALL | {"state": "cancelled"}, {})
    for seen, warned in (retry, [1]), (await preview_undo(conn, done["id"]), []):
        assert [one["jobs"] for one in seen["consequences"] if one["tie"] == "callback"] == warned


async def test_only_the_first_response_is_kept_even_beyond_the_timeout(conn, runner, world):
    job, callback = await world.waiting()
    done = await operate(conn, runner, "cancel", {}, ALL)
    await world.respond(callback, "complete", payload={"paid": True})
    assert (await world.respond(callback, "fail")).outcome == "resolved"
    await world.expire(callback)
    assert (await world.time_out(), await world.state(job)) == (0, "cancelled")
    await undone(conn, runner, done)
    assert (await world.job(job))["metadata"]["_awa_callback"]["payload"] == {"paid": True}


async def test_response_is_kept_for_a_job_that_was_cancelled_after_its_attempt(conn, runner, world):
    (job,) = await world.enqueue()
    (claimed,) = await world.claim()
    callback = await world.register(claimed)
    done = await operate(conn, runner, "cancel", {}, ALL)
    assert await world.wait(claimed, callback) == {job: "cancelled"}
    assert (await world.respond(callback, "complete")).outcome == "recorded"
    await undone(conn, runner, done)
    assert await world.state(job) == "completed"


async def test_response_is_refused_if_nothing_can_restore_the_wait(conn, runner, world):
    job, callback = await world.waiting()
    await undone(conn, runner, await operate(conn, runner, "cancel", {}, ALL))
    await world.cancel([job])  # on its own, so without an undo
    assert (await world.respond(callback, "complete")).outcome == "over"

    _, expired = await world.waiting()
    await operate(conn, runner, "cancel", {}, ALL)
    await world.expire(expired)
    assert (await world.respond(expired, "complete")).outcome == "over"


async def test_undo_waits_for_an_uncommitted_response(conn, runner, world, connect):
    job, callback = await world.waiting()
    done = await operate(conn, runner, "cancel", {}, ALL)
    begun = await undo(conn, done["id"])
    bank = await World.on(await connect())
    async with bank.conn.transaction():
        await bank.respond(callback, "complete")
        for _ in range(6):
            await runner.step(now=datetime.now(UTC) + LATER)
        assert (await check_sums(conn, begun["id"]))["pending"] == 1
    await run_to_end(runner)
    assert await world.state(job) == "completed"


async def test_response_waits_for_an_uncommitted_undo(conn, runner, world, connect):
    job, callback = await world.waiting()
    done = await operate(conn, runner, "cancel", {}, ALL)
    leader = await connect()
    async with leader.transaction():
        restore = "SELECT outcome FROM awa.undo_changes(%s, %s, '{NULL}', '{NULL}', '{NULL}')"
        assert await value(leader, restore, done["id"], [job]) == "moved"
        response = asyncio.create_task(world.respond(callback, "complete"))
        await eventually(lambda: value(leader, "SELECT count(*) FROM pg_locks WHERE NOT granted"))
    assert ((await response).outcome, await world.state(job)) == ("applied", "completed")


@pytest.mark.parametrize("way", ["undo", "retry"])
async def test_child_that_was_cancelled_with_its_workflow_gets_its_response(client, way):
    requests = []

    @client.task
    async def charge(job: awa.Job):
        requests.append(await job.register_callback())
        return awa.WaitForCallback(requests[-1])

    @client.workflow
    async def order():
        return await charge.run()

    workflow = await order.enqueue()
    await drain(client)
    if way == "undo":
        cancel = await client.bulk.cancel("kind:order")
    else:
        await client.cancel(workflow.id)
    await drain(client)
    response = await client.complete_external(requests[0], {"paid": True})
    assert (response["outcome"], response["state"]) == ("recorded", "cancelled")
    await (client.bulk.undo(cancel) if way == "undo" else client.retry(workflow.id))
    await drain(client)
    assert ((await client.get_job(workflow.id)).result, len(requests)) == ({"paid": True}, 1)
