"""The blocking client is derived from the async one and behaves the same."""

import asyncio
import gc
import inspect
import threading
from dataclasses import dataclass
from typing import Any

import pytest

import awa
from awa.apps.client import blocking
from awa.apps.client.generate import STUB, stub


@dataclass
class Work:
    n: int = 0


def public(kind: type) -> set[str]:
    return {name for name, _ in inspect.getmembers(kind, callable) if not name.startswith("_")}


def test_stub_is_up_to_date() -> None:
    assert STUB.read_text() == stub(), "run: python -m awa.apps.client.generate"


def test_blocking_classes_have_all_methods_of_the_async_ones() -> None:
    assert public(awa.AsyncClient) - public(awa.Client) - {"node_factory"} == {"connection"}
    assert public(awa.Transaction) == public(blocking.Transaction)


@pytest.mark.parametrize(
    ("kind", "async_kind"),
    [(awa.Client, awa.AsyncClient), (blocking.Transaction, awa.Transaction)],
)
def test_methods_are_described_like_the_async_ones(kind: type, async_kind: type) -> None:
    for name in public(kind) - {"close", "transaction"}:
        one, other = getattr(kind, name), getattr(async_kind, name)
        assert inspect.signature(one) == inspect.signature(other), name
        assert inspect.getdoc(one) == inspect.getdoc(other), name
        assert one.__name__ == name
        assert not inspect.iscoroutinefunction(inspect.unwrap(one)), name


def test_jobs_can_be_inserted_run_and_read(database_url: str) -> None:
    ran = threading.Semaphore(0)
    with awa.Client(database_url) as client:

        @client.task(Work)
        def plain(job: awa.Job[Work]) -> None:
            client.insert({"n": job.args.n}, kind="followed")  # from the handler's own thread
            ran.release()

        @client.task(dict, kind="followed")
        async def followed(job: awa.Job[dict[str, int]]) -> None:
            await client.aio.insert({"n": 0}, kind="never", queue="elsewhere")
            ran.release()

        job = client.insert(Work(7))
        client.start([("default", 2)], roles=["worker"])
        for _ in range(2):
            assert ran.acquire(timeout=60)
        client.shutdown()
        assert client.get_job(job.id).state is awa.JobState.COMPLETED
        assert [job.kind for job in client.list_jobs(queue="elsewhere")] == ["never"]


def test_transaction_is_a_with_block(database_url: str) -> None:
    with awa.Client(database_url) as client:
        with client.transaction() as tx:
            job = tx.insert(Work())
            assert tx.fetch_one("SELECT %s::int AS n", 3) == {"n": 3}
        assert client.get_job(job.id).id == job.id
        ids: list[int] = []

        def insert_and_fail() -> None:
            with client.transaction() as tx:
                ids.append(tx.insert(Work()).id)
                raise ZeroDivisionError

        with pytest.raises(ZeroDivisionError):
            insert_and_fail()
        with pytest.raises(awa.NotFound):
            client.get_job(ids[0])


def test_errors_reach_the_caller(database_url: str) -> None:
    with awa.Client(database_url) as client:
        with pytest.raises(awa.NotFound):
            client.get_job(404)
        with pytest.raises(awa.ValidationError):
            client.insert(Work(), priority=9)


def test_blocking_call_on_its_own_event_loop_raises(database_url: str) -> None:
    errors: list[str] = []
    done = threading.Event()
    with awa.Client(database_url) as client:

        @client.task(Work)
        async def handle(job: awa.Job[Work]) -> None:
            try:
                client.insert(Work())
            except awa.Conflict as refused:
                errors.append(str(refused))
            done.set()

        client.insert(Work())
        client.start([("default", 1)], roles=["worker"])
        assert done.wait(60)
    assert "client.aio" in errors[0]


def test_async_handler_of_a_blocking_client_can_call_enqueue_sync(database_url: str) -> None:
    with awa.Client(database_url) as client:

        @client.task
        async def chain(n: int) -> int:
            return n and chain.enqueue_sync(n - 1).id

        client.start(["default"], roles=["worker"])
        assert client.result(client.result(chain.enqueue_sync(1), timeout=60), timeout=60) == 0


def test_interrupted_call_is_cancelled(database_url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """After Ctrl-C the call returns only when its coroutine has ended."""
    from concurrent.futures import Future

    began, ended = threading.Event(), threading.Event()

    async def long() -> None:
        began.set()
        try:
            await asyncio.Event().wait()
        finally:
            ended.set()

    with awa.Client(database_url) as client:
        real = Future.result

        def interrupted(self: Future[object], timeout: float | None = None) -> object:
            assert began.wait(60)
            monkeypatch.setattr(Future, "result", real)
            raise KeyboardInterrupt

        monkeypatch.setattr(Future, "result", interrupted)
        with pytest.raises(KeyboardInterrupt):
            client._portal.run(long())
        assert ended.is_set()


def test_dropped_client_ends_its_thread_and_connection(database_url: str) -> None:
    async def resources(client: awa.AsyncClient) -> Any:
        async with client.connection() as conn:
            return threading.current_thread(), conn

    client = awa.Client(database_url)
    thread, conn = client._portal.run(resources(client.aio))
    del client
    gc.collect()
    thread.join(60)
    assert conn.closed
