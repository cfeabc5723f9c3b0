"""Cancelling a cancelled job raises, but it is a later decision than the bulk cancellation."""

import asyncio
from contextlib import suppress
from types import SimpleNamespace

import pytest

import awa
from awa.batch.submit.submit import submit
from awa.core.query.recorded_changes import RecordedChange
from awa.jobs.change import retry_job
from tests.batch.kit import WORK, jobs_by, operate, rows, run_to_end, undone, value
from tests.batch.undoing import undo
from tests.fixtures.pages import ORIGIN

pytestmark = pytest.mark.storage

STATES = ["available", "scheduled", "retryable", "cancelled"]
HOW_UNIQUE = {
    "arguments": {},
    "queue": {"by_queue": True},
    "kept when cancelled": {"by_states": [*STATES, "running"]},
}


@pytest.fixture
async def shop(client, conn, runner):
    """An operator has cancelled the reminders of the orders 1 and 2."""
    drafts = [awa.Draft({"order": order}, kind="work", unique_opts={}) for order in (1, 2)]
    paid, unpaid = await client.insert_many(drafts)
    operation = await operate(conn, runner, "cancel", {}, WORK)
    return SimpleNamespace(paid=paid.id, unpaid=unpaid.id, operation=operation)


@pytest.fixture
def command(request):
    run = request.getfixturevalue("awa")
    return lambda *words: asyncio.to_thread(run, *words)


async def states(conn):
    return [job["state"] for job in await rows(conn, "SELECT state FROM awa.jobs ORDER BY id")]


async def entries(conn, job_id):
    return await rows(conn, "SELECT * FROM awa.job_changes WHERE job_id = %s", job_id)


@pytest.mark.parametrize(
    "way", ["id", "key", "HTTP", "console", "command", "command by key", "transaction"]
)
async def test_undo_and_its_preview_skip_the_job(
    client, conn, runner, shop, way, *, api, console, command
):
    before = await client.get_job(shop.paid)
    match way:
        case "id":
            with pytest.raises(awa.Conflict) as refused:
                await client.cancel(shop.paid)
            assert refused.value.details == {"state": "cancelled"}
        case "key":
            with pytest.raises(awa.NotFound):
                await client.cancel_by_unique_key({"order": 1}, kind="work")
        case "HTTP":
            assert (await api.post(f"/api/jobs/{shop.paid}/cancel")).status_code == 409
        case "console":
            page = await console.get(f"/jobs/{shop.paid}")
            fields = page.form("/retry").fields  # the form to cancel is only on an older page
            address, headers = f"/jobs/{shop.paid}/cancel", {"Origin": ORIGIN}
            response = await console.client.post(address, data=fields, headers=headers)
            assert response.status_code == 409
        case "command":
            assert (await command("job", "cancel", str(shop.paid))).code == 4
        case "command by key":
            key = ("--kind", "work", "--args", '{"order": 1}', "--unique-by", "args")
            assert (await command("job", "cancel", *key)).code == 3
        case "transaction":
            async with client.transaction() as tx:
                with pytest.raises(awa.Conflict):
                    await client.cancel(shop.paid, connection=tx)
    assert await client.get_job(shop.paid) == before

    await undo(conn, runner, shop.operation, cancelled_again=1)
    assert await states(conn) == ["cancelled", "available"]
    assert (await client.retry(shop.paid)).state == "available"


async def test_call_that_is_rolled_back_or_has_a_wrong_version_decides_nothing(
    client, conn, runner, shop, api
):
    with pytest.raises(awa.Conflict):
        async with client.transaction() as tx:
            await client.cancel(shop.paid, connection=tx)
    stale = await api.post(f"/api/jobs/{shop.paid}/cancel", headers={"If-Match": '"0"'})
    assert stale.status_code == 412
    with pytest.raises(awa.Conflict):
        await client.move_job(shop.paid, "elsewhere")
    assert (await undo(conn, runner, shop.operation))["processed"] == 2


@pytest.mark.parametrize("how", HOW_UNIQUE)
async def test_key_selects_only_its_own_cancelled_jobs(client, conn, runner, how):
    options = {"kind": "work", "unique_opts": HOW_UNIQUE[how]}
    await client.insert({"order": 1}, queue="email", **options)
    await client.insert({"order": 1 if how == "queue" else 2}, queue="sms", **options)
    operation = await operate(conn, runner, "cancel", {}, WORK)
    with pytest.raises(awa.Conflict if how == "kept when cancelled" else awa.NotFound):
        await client.cancel_by_unique_key({"order": 1}, queue="email", **options)
    await undo(conn, runner, operation, cancelled_again=1)
    assert await states(conn) == ["cancelled", "available"]


async def test_key_also_covers_the_job_that_held_it_before(client, conn, runner, shop):
    newer = await client.insert({"order": 1}, kind="work", unique_opts={})
    assert (await client.cancel_by_unique_key({"order": 1}, kind="work")).id == newer.id
    await undo(conn, runner, shop.operation, cancelled_again=1)


async def test_key_without_the_defaults_of_the_task_is_found(client, conn, runner, shop):
    @client.task(kind="work", unique_opts={})
    async def remind(order: int, language: str = "en") -> None: ...

    await client.insert(remind.draft(3))  # publishes the defaults
    await conn.execute(
        "INSERT INTO awa.task_keys (kind, args_form) VALUES ('work', %s) "
        "ON CONFLICT (kind) DO UPDATE SET args_form = excluded.args_form",
        ['{"defaults": {"language": "en"}, "floats": []}'],
    )
    with pytest.raises(awa.NotFound):
        await client.cancel_by_unique_key(remind.draft(1))
    await undo(conn, runner, shop.operation, cancelled_again=1)


async def test_decision_doesnt_outlast_a_retry(client, conn, runner, shop):
    with suppress(awa.Conflict):
        await client.cancel(shop.paid)
    await client.retry(shop.paid)
    second = await operate(conn, runner, "cancel", {}, WORK)
    assert (await undo(conn, runner, second))["processed"] == 1


async def test_undo_of_an_undone_retry_skips_the_job(client, conn, runner, shop):
    retry = await operate(conn, runner, "retry", {}, WORK | {"states": ["cancelled"]})
    taken_back = await undone(conn, runner, retry)
    with suppress(awa.Conflict):
        await client.cancel(shop.paid)
    await undo(conn, runner, taken_back, cancelled_again=1)


async def test_undo_of_an_edit_is_not_overruled(client, conn, runner, shop):
    edit = {"set": {"language": "de"}}
    edited = await operate(conn, runner, "edit_args", edit, WORK | {"states": ["cancelled"]})
    with suppress(awa.Conflict):
        await client.cancel(shop.paid)
    assert (await undo(conn, runner, edited))["processed"] == 2
    await undo(conn, runner, shop.operation, cancelled_again=1)


@pytest.mark.parametrize("again_at", [["before"], ["after"], ["before", "after"]])
async def test_bulk_retry_starts_the_job(client, conn, runner, shop, again_at):
    for moment in ("before", "after"):
        if moment == "after":
            await submit(conn, "retry", WORK | {"states": ["cancelled"]}, {})
        if moment in again_at:
            with suppress(awa.Conflict):
                await client.cancel(shop.paid)
    await run_to_end(runner)
    assert await states(conn) == ["available", "available"]


async def test_repeated_bulk_cancellation_decides_nothing(conn, runner, shop):
    await operate(conn, runner, "cancel", {}, WORK)
    await undo(conn, runner, shop.operation)
    assert await jobs_by(conn, "state") == {"available": 2}


async def test_repeated_calls_add_one_entry_to_the_history(client, conn, shop):
    own = await client.insert({}, kind="work")
    for job_id in (shop.paid, own.id) * 3:
        with suppress(awa.Conflict):
            await client.cancel(job_id)
    assert [len(await entries(conn, job_id)) for job_id in (shop.paid, own.id)] == [1, 1]
    actions = await rows(conn, "SELECT action FROM awa.events WHERE subject = %s", str(shop.paid))
    assert actions == [{"action": "job.cancelled_again"}]


async def test_jobs_that_the_program_has_cancelled_itself_are_not_locked(client, conn):
    await conn.execute("SET lock_timeout = '1ms'")  # any wait is an error
    job = await client.insert({}, kind="work", unique_opts={"key": "order"})
    await client.cancel(job)
    async with client.transaction() as tx:
        with pytest.raises(awa.NotFound):
            await client.cancel_by_unique_key(key="order", connection=tx)
        with pytest.raises(awa.Conflict):
            await client.cancel(job, connection=tx)
        assert (await retry_job(conn, job.id)).state == "available"


async def test_key_finds_its_job_among_those_of_many_queues(client, conn, runner):
    options = {"kind": "work", "unique_opts": {"by_queue": True}}
    for number in range(30):
        await client.insert({}, queue=f"tenant-{number}", **options)
    operation = await operate(conn, runner, "cancel", {}, WORK)
    for number in range(30):
        with pytest.raises(awa.NotFound):
            await client.cancel_by_unique_key({}, queue=f"tenant-{number}", **options)
    await undo(conn, runner, operation, cancelled_again=30)


async def test_celery_revocation_counts(conn, runner, shop):
    await conn.execute(
        "INSERT INTO awa.celery_jobs (job_id, task_id) VALUES (%s, 'a')", [shop.paid]
    )
    await conn.execute("SELECT awa.celery_revoke('{a}', false, false)")
    await undo(conn, runner, shop.operation, cancelled_again=1)


async def test_locked_older_job_doesnt_keep_the_holder_from_being_cancelled(
    client, conn, shop, monkeypatch
):
    monkeypatch.setattr("awa.jobs.change.LOCKED_TIMEOUT_S", 0.05)
    newer = await client.insert({"order": 1}, kind="work", unique_opts={})
    async with conn.transaction():
        await conn.execute("SELECT FROM awa.finished_jobs FOR UPDATE")
        cancelled = await client.cancel_by_unique_key({"order": 1}, kind="work")
        assert (cancelled.id, cancelled.state) == (newer.id, "cancelled")
        # NotFound would tell the program that no job with this key can start.
        with pytest.raises(awa.Conflict, match=f"job {shop.unpaid} has been locked"):
            await client.cancel_by_unique_key({"order": 2}, kind="work")


@pytest.mark.parametrize(
    ("stored", "restored"),
    [
        ("confirmed as cancelled", 1),  # as release 2.0 stores it
        ("confirmed", 1),
        ("confirmed in other words", 1),
        ("signalled confirmed", 2),
    ],
)
async def test_only_the_code_of_a_change_decides(conn, runner, shop, stored, restored):
    code = await value(conn, "SELECT awa.change_code(%s)", stored)
    assert code == RecordedChange.decode(stored).code
    await conn.execute("SELECT awa.record_change(%s, %s, NULL, '{}')", [shop.paid, stored])
    assert (await undone(conn, runner, shop.operation))["processed"] == restored
