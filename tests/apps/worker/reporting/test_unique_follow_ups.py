"""Unique and debounced follow-ups are enqueued with their uniqueness, and delay no other job."""

import pytest

import awa
from tests.fixtures.waiting import eventually

FORMS = {
    "reject": {"unique_opts": {}},
    "ignore": {"unique_opts": {"on_conflict": "ignore"}},
    "replace": {"unique_opts": {"on_conflict": "replace"}},
    "debounce": {"debounce": awa.Debounce("n-{n}", seconds=600)},
}


def notify_of(client, form):
    return client.task(lambda n: None, kind="notify", queue="later", **FORMS[form])


async def settled(client):
    """Return the follow-ups, once none is a stand-in."""

    async def jobs():
        found = await client.list_jobs(kind="notify")
        return found if not any("_awa_unique" in job.metadata for job in found) else None

    return await eventually(jobs)


@pytest.mark.parametrize("form", FORMS)
async def test_follow_ups_of_every_kind_merge(client, form):
    notify, runs, tokens = notify_of(client, form), [], []

    @client.task(on_completed=lambda job: notify.draft(1), on_failed=lambda job: notify.draft(2))
    async def ship(job: awa.Job, how: str):
        runs.append(how)
        if how == "fail":
            raise awa.TerminalError("out of stock")
        job.follow_up(notify.draft(3))
        if how == "wait":
            tokens.append(await job.register_callback())
            return awa.WaitForCallback(tokens[-1])
        return None

    ways = ["complete", "fail", "wait"] * 3
    jobs = await ship.enqueue_many([(how,) for how in ways])
    await client.start(["default"])

    async def all_wait():
        return len(await client.list_jobs(state="waiting_external")) == 3

    await eventually(all_wait)
    for token in tokens:
        await client.complete_external(token.id)
    states = [(await client.wait_job(job, timeout=30)).state for job in jobs]
    assert states == ["completed", "failed", "completed"] * 3
    assert sorted(runs) == sorted(ways)
    assert sorted(job.args["n"] for job in await settled(client)) == [1, 2, 3]


@pytest.mark.parametrize("end", ["COMMIT", "ROLLBACK"])
@pytest.mark.parametrize("form", FORMS)
async def test_open_transaction_with_the_key_delays_only_the_follow_up(client, conn, form, end):
    notify = notify_of(client, form)
    ship = client.task(lambda: None, kind="ship", on_completed=lambda job: notify.draft(1))
    await conn.execute("BEGIN")
    await notify.options(connection=conn).enqueue(1)
    await client.start(["default"])
    await client.result(await ship.enqueue(), timeout=30)
    (stand_in,) = await client.list_jobs(kind="notify")

    async def was_postponed():
        return (await client.get_job(stand_in.id)).run_at > stand_in.run_at

    await eventually(was_postponed)
    await conn.execute(end)
    (job,) = await settled(client)
    assert job.state == ("scheduled" if form == "debounce" else "available")
    assert (await client.cancel_by_unique_key(notify.draft(1))).id == job.id


async def test_replacing_follow_up_is_not_lost_while_its_holder_is_locked(client, conn):
    unique = {"by_args": False, "on_conflict": "replace"}
    notify = client.task(lambda n: None, kind="notify", queue="later", unique_opts=unique)
    ship = client.task(lambda: None, kind="ship", on_completed=lambda job: notify.draft(3))
    await notify.enqueue(1)
    await client.start(["default"])
    async with conn.transaction(force_rollback=True):
        await notify.options(connection=conn).enqueue(2)
        await client.result(await ship.enqueue(), timeout=30)
    assert [job.args for job in await settled(client)] == [{"n": 3}]


async def test_follow_up_whose_arguments_cannot_be_compared_still_runs(client):
    seen = []
    notify = client.task(lambda text: seen.extend([text]), kind="notify", unique_opts={})
    ship = client.task(lambda: None, kind="ship", on_completed=lambda job: notify.draft("\0"))
    await client.start(["default"])
    await client.result(await ship.enqueue(), timeout=30)
    assert await eventually(lambda: seen) == ["\0"]


@pytest.mark.parametrize("form", ["reject", "debounce"])
async def test_jobs_of_on_cancel_merge(client, form):
    notify = notify_of(client, form)

    @client.workflow
    async def order(n: int) -> None:
        await awa.on_cancel(notify.draft(0))
        await awa.on_cancel(notify.draft(n))
        await awa.sleep(600)

    await client.start(["default"])
    jobs = await order.enqueue_many([(1,), (2,)])

    async def all_wait():
        return {(await client.get_job(job.id)).state for job in jobs} <= {
            "scheduled",
            "waiting_external",
        }

    async def all_compensated():
        return {job.args["n"] for job in await client.list_jobs(kind="notify")} == {0, 1, 2}

    await eventually(all_wait)
    for job in jobs:
        await client.cancel(job.id)
    await eventually(all_compensated)
    assert len(await settled(client)) == 3
