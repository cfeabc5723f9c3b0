"""A worker with few connections keeps its heartbeats, its lease and its jobs."""

import asyncio
import threading
from contextlib import AsyncExitStack
from dataclasses import replace

import psycopg
import pytest
from psycopg.conninfo import make_conninfo

import awa
from awa.core.db.pool import connection, pool_like
from awa.core.db.worker_pool import WorkerPool
from tests.fixtures.limits import counting_connect, limited_role
from tests.fixtures.sessions import statement_watchers
from tests.fixtures.waiting import eventually

pytestmark = pytest.mark.new_sessions
WAITING = "SELECT pid, query_start FROM pg_stat_activity WHERE wait_event_type = 'Lock'"


@pytest.fixture
def settings(settings):
    return replace(settings, max_connections=4)


async def value(conn, query):
    return (await (await conn.execute(query)).fetchone())[0]


async def changes(conn, query):
    """Wait until the value of a query has changed twice, so once from beginning to end."""
    seen = set()

    async def has_changed():
        seen.add(await value(conn, query))
        return len(seen - {None}) > 2

    await eventually(has_changed)


async def lock_waits(conn):
    query = f"{WAITING} AND datname = current_database()"
    return set(await (await conn.execute(query)).fetchall())


async def test_jobs_workflows_and_an_operation_stay_within_the_budget(
    database_url, settings, conn, monkeypatch
):
    counts, queues = [], [f"q{number}" for number in range(10)]
    await conn.execute(
        "SELECT awa.enqueue('reporting', queue => q) FROM unnest(%s::text[]) q, "
        "generate_series(1, 5)",
        [[*queues, "parked"]],
    )
    await conn.execute("SELECT awa.enqueue('reporting', queue => 'q0')")
    client = awa.AsyncClient(database_url, settings=settings)

    @client.task(dict, kind="reporting")
    async def reporting(job):
        job.set_progress(50)
        await job.flush_progress()

    @client.task(kind="budget_double", queue="q1")
    async def double(number: int) -> int:
        return 2 * number

    @client.workflow(kind="budget_sum", queue="q2")
    async def total() -> int:
        return sum(await awa.gather(double.run(number) for number in range(5)))

    async with client:
        workflow = await total.enqueue()
        await client.move_queue("q0", filter={"queue": "parked"})
        monkeypatch.setattr(psycopg.AsyncConnection, "connect", counting_connect(counts.append))
        await client.start(queues)
        try:
            unfinished = "SELECT count(*) = 0 FROM awa.jobs WHERE state <> 'completed'"
            await eventually(lambda: value(conn, unfinished), invariant=True)
            assert max(counts) <= 4
        finally:
            await client.shutdown(timeout=0)
        assert await client.result(workflow) == 20


@pytest.mark.parametrize("listen", [True, False])
async def test_heartbeats_and_lease_continue_while_the_pool_is_exhausted(
    database_url, settings, conn, worker_of, listen
):
    settings = replace(settings, lease_ttl_s=3.0)
    async with awa.AsyncClient(database_url, settings=settings, listen=listen) as client:
        await client.start(["default"])
        pool = worker_of(client).pool
        async with AsyncExitStack() as borrowed:
            for _ in range(pool.max_size):
                await borrowed.enter_async_context(connection(pool))
            await changes(conn, "SELECT max(heartbeat_at) FROM awa.runtimes")
            await changes(conn, "SELECT max(expires_at) FROM awa.leases")
        await client.shutdown(timeout=0)


async def test_heartbeats_continue_while_an_open_transaction_locks_a_running_job(
    client, conn, connect
):
    @client.task(dict, kind="endless")
    async def endless(job):
        await asyncio.Event().wait()

    await client.insert({}, kind="endless")
    await client.start(["default"], roles={"worker"})
    await eventually(lambda: value(conn, "SELECT count(*) FROM awa.attempts"))
    async with (application := await connect()).transaction():
        await lock_running_jobs(application)
        await changes(conn, "SELECT max(heartbeat_at) FROM awa.runtimes")


async def lock_running_jobs(conn):
    await conn.execute(
        "SELECT awa.lock_claims(array_agg(lane_id), array_agg(claim_no), array_agg(lane_seq)) "
        "FROM awa.attempts"
    )


@pytest.mark.parametrize("call", ["flush_progress", "register_callback"])
async def test_call_of_a_handler_outlasts_a_short_lock_timeout(database_url, conn, connect, call):
    url = make_conninfo(database_url, options="-c lock_timeout=100")
    settings = awa.Settings(heartbeat_interval_s=300, runtime_stale_s=1200)
    client, is_locked, errors = awa.AsyncClient(url, settings=settings), asyncio.Event(), []

    @client.task(dict, kind="patient")
    async def patient(job):
        job.set_progress(1)
        await job.flush_progress()
        await is_locked.wait()
        job.set_progress(2)
        try:
            await (job.flush_progress() if call == "flush_progress" else job.register_callback())
        except awa.DatabaseError as error:
            errors.append(error)

    async with client:
        job, waits = await client.insert({}, kind="patient"), set()

        async def has_timed_out():
            waits.update(await lock_waits(conn))
            return len(waits) > 1 or errors

        await client.start(["default"], roles={"worker"})
        await eventually(lambda: value(conn, "SELECT count(*) FROM awa.attempts"))
        async with (other := await connect()).transaction():
            await lock_running_jobs(other)
            is_locked.set()
            await eventually(has_timed_out)
        await eventually(lambda: value(conn, "SELECT state <> 'running' FROM awa.jobs"))
        ended = await client.get_job(job.id)
        await client.shutdown(timeout=0)
    assert (errors, ended.state, ended.attempt) == ([], "completed", 1)


@pytest.mark.parametrize("budget", [4, 0], ids=["budget", "refused"])
async def test_blocked_worker_without_a_free_connection_stays_alive(
    database_url, settings, conn, budget, monkeypatch
):
    monkeypatch.setattr("awa.apps.worker.health.watchdog.BLOCKED_AFTER_S", 0.05)
    monkeypatch.setattr("awa.apps.worker.health.watchdog.REPORT_AFTER_S", 0.1)
    reported = threading.Event()

    def refuse_connections_until_the_report(own):
        limit = 0
        while True:
            role, count = own.execute(
                "SELECT max(usename), count(*) FROM pg_stat_activity "
                "WHERE usename LIKE 'limited%' AND datname = current_database()"
            ).fetchone()
            if count > limit:  # a connection that was still opening is only counted later
                limit = count
                own.execute(f"ALTER ROLE {role} CONNECTION LIMIT {limit}")
            if own.execute("SELECT blocked_by FROM awa.runtimes").fetchone()[0]:
                return role
            assert not reported.wait(0.02)

    with limited_role(database_url, -1) as url:
        client = awa.AsyncClient(url, settings=replace(settings, max_connections=budget))

        @client.task(dict, kind="blocking")
        async def blocking(job):
            with psycopg.connect(database_url, autocommit=True) as own:
                role = refuse_connections_until_the_report(own)
                own.execute(f"ALTER ROLE {role} CONNECTION LIMIT -1")

        async with client:
            await client.start(["default"], roles={"worker"})
            idle = "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND database = "
            here = "(SELECT oid FROM pg_database WHERE datname = current_database())"
            await eventually(lambda: value(conn, idle + here))
            await conn.execute("SELECT awa.enqueue('blocking')")
            done = "SELECT count(*) FROM awa.jobs WHERE state = 'completed' AND attempt = 1"
            await eventually(lambda: value(conn, done))
            await client.shutdown(timeout=0)


async def test_one_statement_checks_all_idle_queues_and_finds_an_unannounced_job(
    client, conn, worker_of, monkeypatch
):
    monkeypatch.setattr("awa.core.engine.working.idle.ANNOUNCED_SLEEP_S", 0.05)
    monkeypatch.setattr("awa.apps.worker.runtime.Worker._ready", lambda *_: None)
    client.settings = replace(client.settings, poll_max_ms=client.settings.poll_min_ms)

    @client.task(dict, kind="unannounced")
    async def unannounced(job): ...

    await client.start([f"q{number}" for number in range(5)], roles={"worker"})
    sleepers = [loop.wake for loop in worker_of(client).queues.values()]
    await eventually(lambda: all(each.asleep_since_s < float("inf") for each in sleepers))
    statements = []
    statement_watchers.append(statements.append)
    try:
        await eventually(lambda: sum(b"queues_to_wake" in text for text in statements) >= 2)
    finally:
        statement_watchers.remove(statements.append)
    assert not [text for text in statements if b"awa.claim_jobs(" in text]
    await conn.execute("SELECT awa.enqueue('unannounced', queue => 'q3')")
    done = "SELECT count(*) FROM awa.jobs WHERE state = 'completed' AND attempt = 1"
    await eventually(lambda: value(conn, done), invariant=True)


@pytest.mark.parametrize("listen", [True, False])
async def test_worker_without_jobs_opens_no_further_connections(
    database_url, settings, conn, monkeypatch, listen
):
    monkeypatch.setattr("awa.core.db.worker_pool.GROW_AFTER_S", 600)
    settings, counts = replace(settings, max_connections=0), []
    async with awa.AsyncClient(database_url, settings=settings, listen=listen) as client:
        monkeypatch.setattr(psycopg.AsyncConnection, "connect", counting_connect(counts.append))
        await client.start([f"q{number}" for number in range(30)])
        await changes(conn, "SELECT max(heartbeat_at) FROM awa.runtimes")
        assert max(counts) == 2
        await client.shutdown(timeout=0)


async def test_idle_pool_grows_for_a_caller_that_has_waited(pool, monkeypatch):
    monkeypatch.setattr("awa.core.db.worker_pool.GROW_AFTER_S", 0.01)
    own = pool_like(pool, 2, pool_class=WorkerPool)
    async with own, connection(own), connection(own):
        assert len(own.connections()) == 2


async def test_pool_grows_at_once_while_jobs_run(client, conn, worker_of, monkeypatch):
    monkeypatch.setattr("awa.core.db.worker_pool.GROW_AFTER_S", 600)
    monkeypatch.setattr("awa.core.db.worker_pool.EXPECTS_WORK_S", 600)

    @client.task(dict, kind="borrowing")
    async def borrowing(job):
        pool = worker_of(client).pool
        async with connection(pool), connection(pool):
            pass

    await client.start(["default"], roles={"worker"})
    await client.insert({}, kind="borrowing")
    done = "SELECT count(*) FROM awa.jobs WHERE state = 'completed' AND attempt = 1"
    await eventually(lambda: value(conn, done))


@pytest.mark.parametrize(
    ("role", "stale_s", "interval_s"),
    [("worker", 30, 5), ("maintenance", 30, 10), ("maintenance", 20, 5)],
)
async def test_only_maintenance_sends_fewer_heartbeats(
    database_url, worker_of, role, stale_s, interval_s
):
    settings = awa.Settings(runtime_stale_s=stale_s)
    async with awa.AsyncClient(database_url, settings=settings) as client:
        await client.start(["default"] if role == "worker" else [], roles={role})
        assert worker_of(client).settings.heartbeat_interval_s == interval_s
        await client.shutdown(timeout=0)
