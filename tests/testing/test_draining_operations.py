"""`drain` finishes the bulk operations that can run before it starts a job."""

from datetime import UTC, datetime, timedelta

import pytest

import awa
from awa.testing import drain, drain_sync, use_database
from tests.fixtures.clocks import frozen_at

HOUR = timedelta(hours=1)


@pytest.fixture
async def jobs(client):
    @client.task(kind="send")
    async def send(to: str) -> str:
        if to == "nobody":
            raise awa.TerminalError("no such address")
        return to

    return [await send.enqueue("ada") for _ in range(4)]


async def returned(client, **options):
    return [ran.returned for ran in await drain(client, **options)]


async def state(client, operation):
    return (await client.bulk.get(operation))["state"]


def test_blocking_client_controls_an_operation_and_drains_it(database_url):
    with awa.Client(database_url) as client:
        client.task(lambda: None, kind="send").enqueue_sync()
        assert client.bulk.stop(client.bulk.cancel("kind:send"))["state"] == "cancelled"
        cancel = client.bulk.cancel("kind:send")
        assert client.bulk.pause(cancel["id"])["state"] == "paused"
        assert client.bulk.resume(str(cancel["id"])[:8])["state"] == "pending"
        assert drain_sync(client) == []
        assert client.bulk.get(cancel)["processed"] == 1


async def test_fleet_with_a_test_database_runs_its_trial(database_url, second_url):
    fleet = awa.Fleet({"eu": database_url, "us": second_url})
    send = fleet.task(lambda to: to, kind="send")
    async with use_database(fleet, database_url):
        for _ in range(2):
            await send.enqueue("ada")
        await fleet.bulk.edit_args(
            "kind:send", set={"to": "bob"}, trial={"jobs": 1}, hold_jobs=True
        )
        assert await returned(fleet) == ["bob"] * 2


async def test_operations_run_in_order_and_without_their_rate_limit(client, jobs, conn):
    await client.bulk.add_tags("kind:send", tags=["old"], max_rows_per_second=1)
    await client.bulk.edit_args("tag:old", set={"to": "bob"})
    await conn.execute("UPDATE awa.batch_operations SET paced_until = now() + interval '1 day'")
    assert await returned(client) == ["bob"] * 4


async def test_operation_of_a_handler_ends_before_the_next_job(client, jobs):
    @client.task(priority=1)
    async def close_account() -> str:
        return (await client.bulk.cancel("kind:send"))["state"]

    await close_account.enqueue()
    assert await returned(client) == ["pending"]


async def test_drain_works_beside_a_leader(client, jobs):
    await client.start(roles=["maintenance"])
    await client.bulk.cancel("kind:send", max_rows_per_second=1)
    assert await returned(client) == []


@pytest.mark.parametrize("why", ["paused", "frozen", "delayed", "unapproved"])
async def test_operation_that_may_not_run_is_left_alone(client, jobs, why):
    now = datetime.now(UTC) + 100 * HOUR
    if why == "unapproved":
        await client.set_approval_policy(kinds=["cancel"])
    elif why == "frozen":
        await client.hold_batch_operations()
    not_before = now + HOUR if why == "delayed" else now
    cancel = await client.bulk.cancel("kind:send", not_before=not_before)
    if why == "paused":
        await client.bulk.pause(cancel)
    assert await returned(client, now=now) == ["ada"] * 4
    assert await state(client, cancel) == ("paused" if why == "paused" else "pending")


async def test_operation_stays_behind_an_unapproved_one_that_it_depends_on(client, jobs):
    await client.set_approval_policy(kinds=["add_tags"])
    await client.bulk.add_tags("kind:send", tags=["old"])
    later = await client.bulk.set_priority("tag:old", priority=1)
    await drain(client)
    assert await state(client, later) == "pending"


@pytest.mark.parametrize("today", ["2020-03-01", "2120-03-01"])
async def test_delayed_operation_follows_a_frozen_clock(client, today):
    await client.insert({}, kind="news", queue="mail")
    with frozen_at(today) as clock:
        cancel = await client.bulk.cancel("kind:news", not_before=datetime.now(UTC) + HOUR)
        move = await client.bulk.move_queue("kind:news", queue="slow")
        await drain(client)
        assert [await state(client, move), await state(client, cancel)] == ["completed", "pending"]
        clock.tick(HOUR)
        await drain(client)
        assert (await client.bulk.get(cancel))["processed"] == 1


async def test_operation_finds_the_jobs_that_are_scheduled_by_a_frozen_clock(client):
    with frozen_at("2020-03-01"):
        await client.insert({}, kind="news", run_at=datetime.now(UTC) + HOUR)
        cancel = await client.bulk.cancel("state:scheduled")
        await drain(client)
    assert (await client.bulk.get(cancel))["processed"] == 1


@pytest.mark.parametrize(
    ("to", "results", "end"), [("bob", ["bob"] * 4, "completed"), ("nobody", [None], "paused")]
)
async def test_trial_gets_its_verdict_from_the_drained_sample(client, jobs, to, results, end):
    edit = await client.bulk.edit_args(
        "kind:send", set={"to": to}, trial={"jobs": 1}, hold_jobs=True
    )
    assert await returned(client) == results
    assert await state(client, edit) == end


async def test_trial_whose_sample_cannot_run_waits_until_it_is_stopped(client, jobs):
    move = await client.bulk.move_queue(
        "kind:send", queue="slow", trial={"jobs": 1}, hold_jobs=True
    )
    assert await returned(client) == []
    assert (await client.bulk.stop(move))["state"] == "cancelling"
    assert await returned(client) == ["ada"] * 3
    assert await state(client, move) == "cancelled"


async def test_operation_whose_job_stays_locked_is_reported(client, jobs, conn, monkeypatch):
    cancel = await client.bulk.cancel("kind:send")
    with monkeypatch.context() as patch:
        patch.setattr("awa.testing.operations.STALLED_MAX_POLLS", 2)
        async with conn.transaction():
            await conn.execute("SELECT awa.lock_jobs_set(%s::bigint[])", [[jobs[0].id]])
            with pytest.raises(awa.Conflict, match=str(cancel["id"])):
                await drain(client)
    assert await returned(client) == []
