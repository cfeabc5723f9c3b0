"""The faults that users of other workflow systems report don't occur here."""

import asyncio
from collections import Counter
from contextlib import suppress
from datetime import UTC, datetime, timedelta

import pytest

import awa
from awa.testing import drain
from tests.fixtures.maintenance_tasks import maintenance_task
from tests.fixtures.waiting import eventually


def later(**span):
    return datetime.now(UTC) + timedelta(**span)


async def value_of(conn, query):
    return (await (await conn.execute(query)).fetchone())[0]


async def test_step_after_a_fan_in_runs_exactly_once_with_several_workers(client, database_url):
    after = Counter()

    def define(app):
        @app.task
        async def part(n: int) -> None: ...

        @app.task
        async def merge(order: int) -> None:
            after[order] += 1

        @app.workflow
        async def flow(order: int) -> None:
            await awa.gather(part.run(n) for n in range(8))
            await merge.run(order)

        return flow

    jobs = await define(client).enqueue_many([(n,) for n in range(30)])
    async with awa.AsyncClient(database_url) as second:
        define(second)
        await client.start([("default", 3)])
        await second.start([("default", 3)], roles=["worker"])
        for job in jobs:
            await client.result(job, timeout=60)
    assert after == Counter(range(30))


@pytest.mark.parametrize("how", ["failed", "cancelled", "rescued", "callback"])
async def test_failed_child_does_not_block_its_parent(client, world, how):
    @client.task(queue="elsewhere", max_attempts=1)
    async def child() -> None: ...

    @client.workflow
    async def parent():
        (error,) = await awa.gather([child.run()], return_exceptions=True)
        return error.failures[0].state

    job = await parent.enqueue()
    await drain(client, "default")
    (claimed,) = await world.claim(queue="elsewhere")
    if how == "failed":
        await world.finish([claimed], "failed")
    elif how == "cancelled":
        await client.cancel(claimed.job_id)
    elif how == "rescued":
        await world.rescue(stale_after_s=-1)
    else:
        await world.wait(claimed, callback := await world.register(claimed))
        await client.fail_external(callback, "no")
    await client.start(["default"])  # its leader has to find the event
    state = await client.result(job, timeout=60)
    assert state == ("cancelled" if how == "cancelled" else "failed")


async def test_state_outlives_the_retention_of_children_and_results(client, conn, world):
    @client.task
    async def child(job: awa.Job, n: int) -> int:
        job.update_metadata({"recorded": True})
        return 6 // n

    @client.workflow
    async def parent():
        once = child.options(max_attempts=1)
        good, bad = await awa.gather(once.run(2), once.run(0), return_exceptions=True)
        await awa.sleep(timedelta(days=400))
        return good, bad.failures[0].error_kind

    job = await parent.enqueue()
    await drain(client)
    for days in (100, 200):
        for name in ("job-retention", "result-retention"):
            await maintenance_task(name)(conn, later(days=days))
    assert await value_of(conn, "SELECT count(*) FROM awa.jobs WHERE kind = 'child'") == 0
    assert await value_of(conn, "SELECT count(*) FROM awa.job_results") == 0
    await drain(client, now=later(days=401), reraise=True)
    assert await client.result(job, timeout=0) == [3, "ZeroDivisionError"]


async def test_waiting_parents_do_not_starve_their_children_of_the_only_slot(client):
    @client.workflow
    async def tree(depth: int) -> int:
        return 1 + sum(await awa.gather(tree.run(depth - 1) for _ in range(2 if depth else 0)))

    await client.start([("default", 1)])
    assert await client.result(await tree.enqueue(3), timeout=60) == 15


async def test_deploy_can_add_remove_reorder_and_rename_calls(client, database_url):
    calls = []

    def note(name: str, added: int = 0) -> str:
        calls.append(name)
        return name

    reserve, charge, audit = (client.task(kind=k)(note) for k in ("reserve", "charge", "audit"))

    @client.workflow(kind="order")
    async def before():
        return [
            *[await task.run(task.kind) for task in (audit, reserve, charge)],
            await awa.receive("go"),
        ]

    job = await before.enqueue()
    await drain(client)
    async with awa.AsyncClient(database_url) as app:
        hold, check = (app.task(kind=kind)(note) for kind in ("reserve", "check"))
        bill = app.task(kind="bill", aliases=["charge"])(note)

        @app.workflow(kind="fulfil", aliases=["order"], removed=["audit"], new_calls="run")
        async def after():
            named = hold.options(step="reserve")
            return [await check.run("check"), await bill.run("charge"), await named.run("other")]

        await app.signal(job, "go")
        await drain(app, reraise=True)
    assert await client.result(job, timeout=0) == ["check", "charge", "reserve"]
    assert calls == ["audit", "reserve", "charge", "check"]


async def test_rollback_repairs_a_deploy_that_does_not_fit(client):
    version = {"amount": 100}

    @client.task
    async def charge(amount: int) -> int:
        return amount

    @client.workflow
    async def order():
        paid = await charge.run(version["amount"])
        await awa.receive("go")
        return paid

    job = await order.enqueue()
    await drain(client)
    version["amount"] = 200
    await client.signal(job, "go")
    (ran,) = await drain(client, now=later())  # the backoff can't pass
    assert (ran.job.state, ran.exception.step) == ("retryable", "charge#1")
    version["amount"] = 100
    assert len(await drain(client, now=later(hours=1))) == 1
    assert await client.result(job, timeout=0) == 100


@pytest.mark.parametrize("caught", [Exception, BaseException])
async def test_no_except_or_finally_swallows_the_suspension(client, caught):
    calls, seen = [], []

    @client.task
    async def work(name: str) -> str:
        calls.append(name)
        return name

    @client.middleware
    async def watch(job, call_next):
        seen.append(result := await call_next(job))
        return result

    @client.workflow
    async def flow():
        try:
            return await work.run("first")
        except caught:
            return "swallowed"
        finally:
            with suppress(caught):
                await awa.step(calls.append, "finally")

    job = await flow.enqueue()
    await drain(client, reraise=True)
    assert await client.result(job, timeout=0) == "first"
    assert calls == ["first", "finally"]
    assert isinstance(seen[0], awa.Snooze)


async def test_other_jobs_write_no_row_and_make_no_call_for_workflows(client, conn, monkeypatch):
    @client.task(max_attempts=1)
    async def plain(n: int) -> object:
        return awa.Snooze(3600) if n == 2 else 1 / n

    @client.workflow
    async def sleeper():
        await awa.sleep(3600)

    await sleeper.enqueue()
    await drain(client)
    await conn.execute(
        "ALTER TABLE awa.workflow_inbox ADD CHECK (false);"
        "ALTER TABLE awa.workflow_values ADD CHECK (false)"
    )
    monkeypatch.setattr("awa.apps.worker.running.workflows.advance", None)
    await plain.enqueue_many([(0,), (1,), (2,)])
    async with conn.transaction():
        await conn.execute("LOCK awa.workflow_steps, awa.workflow_values, awa.workflow_signals")
        async with asyncio.timeout(60):
            ran = await drain(client)
    assert [one.job.state for one in ran] == ["failed", "completed", "scheduled"]


async def test_attempt_that_was_rescued_commits_no_transaction(client, conn, world):
    await conn.execute("CREATE TABLE booked (attempt int)")

    async def book(tx: awa.Transaction) -> None:
        attempt = awa.current_job().attempt
        await tx.execute("INSERT INTO booked VALUES ($1)", attempt)
        if attempt == 1:
            await world.rescue(stale_after_s=-1)

    @client.workflow
    async def flow():
        await awa.step(book)

    job = await flow.enqueue()
    with suppress(awa.DatabaseError):  # its runtime is dead
        await drain(client)
    await drain(client, now=later(hours=1), reraise=True)
    assert (await client.get_job(job.id)).state == "completed"
    assert await value_of(conn, "SELECT array_agg(attempt) FROM booked") == [2]


async def test_lost_connection_costs_neither_a_step_nor_an_attempt(client, conn):
    calls = []

    async def cut() -> None:
        calls.append("cut")
        await conn.execute(
            "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity"
            " WHERE datname = current_database() AND pid <> pg_backend_pid()"
        )

    @client.workflow
    async def flow():
        await awa.step(cut)
        await awa.step(calls.append, "next")

    job = await flow.enqueue()
    await client.start(["default"])
    done = "SELECT max(attempt) FROM awa.finished_jobs WHERE state = 'completed'"
    assert await eventually(lambda: value_of(conn, done), invariant=True) == 1, job
    assert calls == ["cut", "next"]


async def test_short_lock_timeout_does_not_fail_the_record_of_a_step(client, conn):
    has_waited = (
        "SELECT count(*) FROM pg_locks WHERE relation = 'awa.workflow_steps'::regclass"
        " AND pid <> pg_backend_pid() AND waitstart < clock_timestamp() - interval '50 ms'"
    )

    async def book(tx: awa.Transaction) -> None:
        await tx.execute("SET LOCAL lock_timeout = '1ms'")
        await conn.execute("BEGIN; LOCK awa.workflow_steps IN SHARE MODE")

    @client.workflow(max_attempts=1)
    async def booking():
        await awa.step(book)

    await booking.enqueue()
    draining = asyncio.create_task(drain(client))
    try:
        await eventually(lambda: draining.done() or value_of(conn, has_waited))
    finally:
        await conn.execute("ROLLBACK")
    assert [ran.outcome for ran in await draining] == ["completed"]
