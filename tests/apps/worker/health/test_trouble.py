"""Workers recover from a lost database or connection without losing results or jobs."""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import psycopg
import pytest

import awa
from awa.apps.worker.claiming import listening, queue_loop
from awa.apps.worker.reporting import finisher
from awa.apps.worker.runtime import Worker
from awa.core.engine.working import claim, finish
from awa.embedded.postgres import Server
from tests.fixtures.waiting import eventually

WorkerOf = Callable[[awa.AsyncClient], Worker]


@dataclass
class Work:
    n: int = 0


@pytest.mark.sample(1)
@pytest.mark.slow
@pytest.mark.parametrize("claims_on_disk", [True, False])
async def test_results_survive_a_crash_of_the_database(
    own_server: Server, worker_of: WorkerOf, claims_on_disk: bool
) -> None:
    """Claims are not flushed to disk. Jobs whose claim is lost in the crash run again."""
    settings = awa.Settings(heartbeat_interval_s=0.2)
    ready, go_on, done = asyncio.Event(), asyncio.Event(), asyncio.Event()
    ran: list[int] = []
    async with awa.AsyncClient(own_server.url(), settings=settings) as client:
        await client.migrate()

        @client.task(Work)
        async def handle(job: awa.Job[Work]) -> None:
            ran.append(job.args.n)
            if len(ran) == 5:
                ready.set()
            await go_on.wait()
            if job.args.n == 9:
                done.set()

        first = await client.insert_many([Work(n) for n in range(5)])
        await client.start([("default", 10)], roles=["worker"])
        await ready.wait()
        worker = worker_of(client)
        worker.pool.timeout = 1.0  # too short for the start
        runtime_id = worker.runtime_id
        if claims_on_disk:
            await client.insert(Work(), queue="elsewhere")  # its commit flushes the earlier claims

        await asyncio.to_thread(own_server.halt, "immediate")
        go_on.set()  # all five handlers end while the database is down
        await asyncio.to_thread(own_server.restart)

        async def all_completed() -> bool:
            try:
                jobs = [await client.get_job(job.id) for job in first]
            except awa.DatabaseError:
                return False
            return all(job.state is awa.JobState.COMPLETED for job in jobs)

        await eventually(all_completed, invariant=True)

        # The worker listens and claims again, under the same runtime id.
        async def asleep() -> bool:
            return worker.queues["default"].wake.idle

        await eventually(asleep)
        await client.insert(Work(9))
        async with asyncio.timeout(60):
            await done.wait()
        assert set(ran) == {0, 1, 2, 3, 4, 9}
        assert worker.runtime_id == runtime_id
        if claims_on_disk:
            assert len(ran) == 6


async def test_result_is_stored_once_if_it_is_sent_twice_after_a_lost_connection(
    client: awa.AsyncClient, monkeypatch: pytest.MonkeyPatch, worker_of: WorkerOf
) -> None:
    calls: list[dict[int, str]] = []

    async def lossy(conn: Any, runtime_id: Any, endings: Any) -> dict[int, str]:
        result = await finish.finish(conn, runtime_id, endings)
        calls.append(result)
        if len(calls) == 1:
            raise awa.DatabaseError("connection lost") from psycopg.OperationalError("lost")
        return result

    monkeypatch.setattr(finisher, "finish", lossy)
    ran = asyncio.Event()

    @client.task(Work)
    async def handle(job: awa.Job[Work]) -> None:
        ran.set()
        raise RuntimeError("no good")

    job = await client.insert(Work())
    await client.start([("default", 1)], roles=["worker"])
    await ran.wait()
    await client.shutdown()
    seen = await client.get_job(job.id)
    assert [len(result) for result in calls] == [1, 0]
    assert (seen.state, seen.attempt, len(seen.errors)) == (awa.JobState.RETRYABLE, 1, 1)


async def test_jobs_of_a_claim_with_a_lost_result_are_returned_and_run(
    client: awa.AsyncClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The database has assigned them to a runtime that is alive but does not know of them."""
    lost: list[int] = []
    ran: list[tuple[int, int]] = []
    all_ran = asyncio.Event()

    async def lossy(*args: Any, **options: Any) -> claim.Claimed:
        result = await claim.claim(*args, **options)
        if result.jobs and not lost:
            lost.extend(job.job_id for job in result.jobs)
            raise awa.DatabaseError("connection lost") from psycopg.OperationalError("lost")
        return result

    monkeypatch.setattr(queue_loop, "claim", lossy)

    @client.task(Work)
    async def handle(job: awa.Job[Work]) -> None:
        ran.append((job.id, job.attempt))
        if len(ran) == 8:
            all_ran.set()

    jobs = await client.insert_many([Work(n) for n in range(8)])
    await client.start([("default", 4)], roles=["worker"])
    async with asyncio.timeout(60):
        await all_ran.wait()
    assert lost
    assert sorted(ran) == [(job.id, 1) for job in jobs]


async def test_result_that_cannot_be_stored_does_not_block_the_others(
    client: awa.AsyncClient, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """The job ends without its metadata."""

    async def picky(conn: Any, runtime_id: Any, endings: Any) -> dict[int, str]:
        for ending in endings:
            if (ending.metadata or {}).get("poison") == 3 or "poison" in str(ending.error):
                raise awa.DatabaseError("no") from psycopg.errors.UntranslatableCharacter("22P05")
        return await finish.finish(conn, runtime_id, endings)

    monkeypatch.setattr(finisher, "finish", picky)
    everybody, count = asyncio.Event(), 0

    @client.task(Work)
    async def handle(job: awa.Job[Work]) -> None:
        nonlocal count
        count += 1
        if count == 8:
            everybody.set()
        await everybody.wait()
        if job.args.n == 5:
            raise RuntimeError("poison")
        job.update_metadata({"poison": job.args.n})

    jobs = await client.insert_many([Work(n) for n in range(8)])
    await client.start([("default", 8)], roles=["worker"])
    await everybody.wait()
    await client.shutdown()
    for n, job in enumerate(jobs):
        seen = await client.get_job(job.id)
        if n == 5:
            assert (seen.state, seen.errors[0]["kind"]) == (awa.JobState.RETRYABLE, "Unstorable")
            assert 'raise RuntimeError("poison")' in caplog.text
        else:
            assert seen.state is awa.JobState.COMPLETED
            # The heartbeat of the shutdown may store the metadata that only `picky` refuses.
            assert seen.metadata == {"poison": n} or (n, seen.metadata) == (3, {})


async def test_worker_polls_if_its_listener_receives_no_notifications(
    client: awa.AsyncClient, monkeypatch: pytest.MonkeyPatch, worker_of: WorkerOf
) -> None:
    """Behind a pooler in transaction mode, LISTEN succeeds but has no effect."""
    monkeypatch.setattr("awa.apps.worker.claiming.listening.LISTEN_TEST_TIMEOUT_S", 0.05)
    monkeypatch.setattr(
        "awa.apps.worker.claiming.listening.ListenerLoop._on_notification", lambda *_: None
    )
    ran = asyncio.Event()

    @client.task(Work)
    async def handle(job: awa.Job[Work]) -> None:
        ran.set()

    await client.start([("default", 1)], roles=["worker"])
    await client.insert(Work())
    async with asyncio.timeout(60):
        await ran.wait()
    assert not worker_of(client).queues["default"].wake.idle


async def test_connection_that_breaks_during_its_test_is_not_taken_for_a_pooler(
    client, conn, monkeypatch, worker_of
):
    monkeypatch.setattr(listening, "LISTEN_TEST_TIMEOUT_S", None)
    tested = asyncio.Queue()
    deliver, dropped = listening.ListenerLoop._on_notification, []

    def drop_first_test(self, channel, payload):
        if dropped or self._token not in payload:
            deliver(self, channel, payload)
        else:
            dropped.append(payload)
            tested.put_nowait(self._listener._connection.info.backend_pid)

    async def asleep():
        return worker_of(client).queues["default"].wake.idle

    monkeypatch.setattr(listening.ListenerLoop, "_on_notification", drop_first_test)
    await client.start([("default", 1)], roles=["worker"])
    await conn.execute("SELECT pg_terminate_backend(%s)", [await tested.get()])
    assert await eventually(asleep)


async def test_broken_connection_of_the_listener_is_replaced(
    client: awa.AsyncClient,
    conn: psycopg.AsyncConnection[Any],
    worker_of: WorkerOf,
) -> None:
    await client.start([("default", 1)], roles=["worker"])
    wake = worker_of(client).queues["default"].wake

    async def asleep() -> bool:
        return wake.idle

    async def is_replaced() -> bool:
        return wake.idle and wake._listener._connection not in (None, broken)

    await eventually(asleep)
    broken = wake._listener._connection
    await conn.execute("SELECT pg_terminate_backend(%s)", [broken.info.backend_pid])
    await eventually(is_replaced)


async def test_start_fails_if_the_database_is_not_migrated(empty_database_url: str) -> None:
    async with awa.AsyncClient(empty_database_url) as client:
        with pytest.raises(awa.SchemaNotMigrated, match="awa migrate"):
            await client.start([("default", 1)])


@pytest.mark.slow
async def test_shutdown_ends_without_a_database(
    own_server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A later rescue takes back the jobs."""
    # Shutdown waits for both timeouts, which the test suite otherwise sets high.
    monkeypatch.setattr("awa.apps.worker.runtime.UNWIND_S", 0.2)
    monkeypatch.setattr("awa.apps.worker.runtime.FINAL_REPORT_S", 0.2)
    monkeypatch.setattr("awa.core.db.pool.TIMEOUT_S", 1.0)
    ready = asyncio.Event()
    client = awa.AsyncClient(own_server.url())
    await client.migrate()

    @client.task(Work)
    async def handle(job: awa.Job[Work]) -> None:
        ready.set()
        await asyncio.Event().wait()

    await client.insert(Work())
    await client.start([("default", 1)], roles=["worker"])
    await ready.wait()
    await asyncio.to_thread(own_server.halt, "immediate")
    async with asyncio.timeout(60):
        assert await client.shutdown(timeout=0) == 0, "no job could be handed back"
        await client.close()


async def test_start_fails_without_a_database() -> None:
    client = awa.AsyncClient("postgresql://nobody@127.0.0.1:1/none")
    with pytest.raises(awa.DatabaseError, match="connection"):
        await client.start([("default", 1)])
    await client.close()


async def test_worker_polls_while_another_session_holds_the_lock_of_its_queue(
    client: awa.AsyncClient, database_url: str, worker_of: WorkerOf
) -> None:
    """A producer that is cancelled at the wrong moment could leave such a session."""
    ran = asyncio.Event()

    @client.task(Work)
    async def handle(job: awa.Job[Work]) -> None:
        ran.set()

    async with await psycopg.AsyncConnection.connect(database_url, autocommit=True) as other:
        await other.execute("SELECT pg_advisory_lock(4713, hashtext('default'))")
        await client.start([("default", 1)], roles=["worker"])
        wake = worker_of(client).queues["default"].wake

        async def wants_the_lock() -> bool:
            return wake._sleeps >= queue_loop.POLL_POLICY.idle_after_sleeps and not wake.idle

        await eventually(wants_the_lock)
        await client.insert(Work())
        async with asyncio.timeout(60):
            await ran.wait()
