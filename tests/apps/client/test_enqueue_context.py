"""`awa.before_enqueue` adds the caller's context to jobs on every path."""

import threading
from contextvars import ContextVar

import psycopg
import pytest

import awa
from awa import testing
from awa.core import context


@pytest.fixture(autouse=True)
def _no_hooks(monkeypatch):
    monkeypatch.setattr(context, "hooks", [])


def test_every_blocking_path_sees_the_callers_thread(database_url):
    local = threading.local()
    local.user = "ada"
    awa.before_enqueue(lambda: {"user": local.user})
    awa.before_enqueue(lambda: None)
    with awa.Client(database_url) as client, psycopg.connect(database_url) as conn:
        task = client.task(lambda n=0: None, kind="task")
        task.enqueue_sync()
        task.enqueue_many_sync([(1,), (2,)])
        task.options(connection=conn).enqueue_sync()
        awa.bridge.insert_job_sync(conn, {}, kind="bridged")
        conn.commit()
        client.insert({}, kind="one", metadata={"own": 1})
        client.insert_many([{}, awa.Draft({}, priority=1)], kind="many")
        with client.transaction() as transaction:
            transaction.insert({}, kind="in_transaction")
            task.options(connection=transaction).enqueue_sync()
        assert [job.context for job in client.list_jobs()] == [{"user": "ada"}] * 10
        assert client.list_jobs(kind="one")[0].metadata["own"] == 1


async def test_middleware_restores_the_context_for_jobs_that_follow(database_url):
    user, seen = ContextVar("user"), []
    awa.before_enqueue(lambda: {"user": user.get()})  # fails outside of a request
    async with awa.AsyncClient(database_url) as client:

        @client.middleware
        async def restore(job, call_next):
            token = user.set(job.context["user"])
            try:
                return await call_next(job)
            finally:
                user.reset(token)

        @client.task
        def last() -> None:
            seen.append(user.get())

        @client.task(on_completed=lambda job: last.draft())
        def first(job: awa.Job) -> None:
            job.follow_up(last)
            last.enqueue_sync()

        client.periodic("nightly", "@daily", last)
        token = user.set("ada")
        await first.enqueue()
        user.reset(token)
        await testing.drain(client, reraise=True)
    assert seen == ["ada"] * 3
    assert "metadata" not in client.schedules["nightly"].job.options


@pytest.mark.parametrize("value", ["ada", {"user": object()}])
async def test_invalid_context_enqueues_nothing(database_url, value):
    awa.before_enqueue(lambda: value)
    async with awa.AsyncClient(database_url) as client:
        with pytest.raises(awa.ValidationError):
            await client.insert_many([{}, {}], kind="k")
        assert await client.list_jobs() == []


def test_async_hook_is_refused():
    async def hook(): ...

    with pytest.raises(awa.ValidationError, match="synchronous function"):
        awa.before_enqueue(hook)
