"""Django's connections are cleaned up in every thread that the application's code reaches."""

import asyncio
import gc
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context

import pytest
from asgiref.sync import sync_to_async
from django.db import Error, connection, transaction

import awa
from awa.apps.worker.running.event_loop import HandlerExecutor
from awa.core.tasks.scopes import application_code
from tests.fixtures.waiting import eventually

DISCONNECT = "SELECT pg_terminate_backend(pg_backend_pid())"


def query(statement="SELECT pg_backend_pid()"):
    """Return the statement's value, or None if the connection is lost."""
    try:
        with connection.cursor() as cursor:
            cursor.execute(statement)
            return cursor.fetchone()[0]
    except Error:
        return None


async def start(client, place):
    """Start a worker whose jobs query in this place. Returns a function that runs one job."""
    sessions, own_pool = [], ThreadPoolExecutor(1)

    def plain(*_):
        sessions.append(query())

    async def on_loop(*_):
        await sync_to_async(plain)()

    async def middleware(job, call_next):
        await on_loop()
        return await call_next(job)

    @awa.batched(size=1, seconds=0)
    async def batched(values):
        return [await on_loop()]

    async_calls = {
        "batched": lambda: batched(1),
        "to_thread": lambda: asyncio.to_thread(plain),
        "step": lambda: awa.step(plain_task),
    }
    plain_calls = {
        "asyncio.run": lambda: asyncio.run(on_loop()),
        "step": lambda: asyncio.run(on_loop()),
        "ended thread": lambda: asyncio.run(asyncio.to_thread(plain)),
        "own pool": lambda: own_pool.submit(plain).result(),
    }

    async def async_task() -> None:
        await async_calls[place]()

    def plain_task() -> None:
        if place in plain_calls:
            plain_calls[place]()

    if place == "middleware":
        client.middleware(middleware)
    elif place.endswith("hook"):
        client.on("completed")(plain if place == "plain hook" else on_loop)
    register = client.workflow if place == "step" else client.task
    task = register(async_task if place in async_calls else plain_task)
    await client.start([("default", 1)], roles=["worker"])

    async def run():
        await client.result(await task.enqueue(), 60)
        await eventually(lambda: sessions)
        return sessions.pop()

    return run


PLACES = ["batched", "asyncio.run", "middleware", "plain hook", "async hook", "step"]


@pytest.mark.parametrize("place", [*PLACES, "to_thread", "own pool"])
async def test_persistent_connection_is_kept_until_it_is_lost(
    client, opened, conn, monkeypatch, place
):
    if pool := connection.settings_dict["OPTIONS"].get("pool"):
        pool["max_size"] = 1
    else:
        monkeypatch.setitem(connection.settings_dict, "CONN_MAX_AGE", None)
    monkeypatch.setitem(connection.settings_dict, "CONN_HEALTH_CHECKS", True)
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1))
    run = await start(client, place)
    first = await run()
    assert await run() == first
    await conn.execute("SELECT pg_terminate_backend(%s, 60000)", [first])
    assert await run() not in (None, first)


@pytest.mark.parametrize("place", [*PLACES, "ended thread"])
async def test_expired_connection_is_closed_after_its_use(client, opened, place):
    asyncio.get_running_loop().set_default_executor(HandlerExecutor())
    run = await start(client, place)
    assert await run()
    await eventually(lambda: all(each.connection is None for each in opened))


async def test_connection_of_to_thread_expires_only_between_jobs(client, opened):
    @client.task
    async def other() -> int:
        return await asyncio.to_thread(query)

    def rows():
        with connection.chunked_cursor() as cursor:
            cursor.execute("SELECT pg_backend_pid() FROM generate_series(1, 2)")
            while row := cursor.fetchone():
                yield row[0]

    @client.task(max_attempts=1)
    async def iterate() -> list[int]:
        sessions, iterator = [], rows()
        while session := await asyncio.to_thread(next, iterator, None):
            sessions += [session, await client.result(await other.enqueue(), 60)]
        return sessions

    await client.start([("default", 2)], roles=["worker"])
    asyncio.get_running_loop().set_default_executor(HandlerExecutor())
    sessions = await client.result(await iterate.enqueue(), 60)
    assert sessions == [sessions[0]] * 4
    assert len(opened) == 1
    assert await client.result(await other.enqueue(), 60)
    assert len(opened) == 2


async def test_shared_connection_stays_open_for_a_call_that_still_uses_it(opened):
    @awa.batched(size=1, seconds=0)
    async def inner(values):
        return [await sync_to_async(query)()]

    @awa.batched(size=1, seconds=0)
    async def outer(values):
        return [{await sync_to_async(query)(), await inner(1), await sync_to_async(query)()}]

    assert len(await outer(1)) == len(opened) == 1


async def test_lock_survives_the_end_of_the_call_that_opened_the_connection(opened):
    is_open, is_locked = asyncio.Event(), asyncio.Event()

    async def connect_first():
        with application_code():
            await sync_to_async(query)()
            is_open.set()
            await is_locked.wait()

    first = asyncio.create_task(connect_first())
    await is_open.wait()
    with application_code():
        await sync_to_async(query)("SELECT pg_advisory_lock(1)")
        is_locked.set()
        await first
        assert await sync_to_async(query)("SELECT pg_advisory_unlock(1)")
    assert len(opened) == 1


@pytest.mark.parametrize("has_pool", ["pool"], indirect=True)
async def test_connection_of_an_ended_thread_returns_to_the_pool(opened):
    connection.settings_dict["OPTIONS"]["pool"]["max_size"] = 1
    connection.pool.open()  # here, because a pool keeps the connection object that created it
    with application_code():
        with ThreadPoolExecutor(1) as thread:
            session = thread.submit(copy_context().run, query).result()
        opened.clear()
        gc.collect()
    assert await sync_to_async(query)() == session


async def test_lost_connection_is_replaced_before_a_transaction(opened):
    with application_code():
        assert await sync_to_async(query)(DISCONNECT) is None
        assert await sync_to_async(transaction.atomic(query))("SELECT 1") == 1


async def test_lost_connection_is_replaced_only_outside_of_a_transaction(opened):
    def lose_twice():
        with transaction.atomic():
            inside = [query(DISCONNECT), query("SELECT 1")]
            transaction.set_rollback(True)
        return [inside, [query(DISCONNECT), query("SELECT 1")]]

    @awa.batched(size=1, seconds=0)
    async def call(values):
        return [await sync_to_async(lose_twice)()]

    assert await call(1) == [[None, None], [None, 1]]
