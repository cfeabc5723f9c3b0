"""One client serves several event loops, as in a threaded web server or in its tests."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

import awa
from awa.contrib.starlette import lifespan


@pytest.fixture(params=["client", "fleet"])
def shared(database_url: str, request: pytest.FixtureRequest) -> awa.AsyncClient:
    if request.param == "fleet":
        return awa.Fleet({"eu": database_url}, pool_max_size=1)
    return awa.AsyncClient(database_url, pool_max_size=1)


async def double(n: int) -> int:
    return 2 * n


async def test_threads_with_their_own_loops_enqueue_and_wait(shared: awa.AsyncClient) -> None:
    task = shared.task(double)

    async def view(n: int) -> Any:
        return await shared.result(await task.enqueue(n), timeout=30)

    def serve() -> list[Any]:
        with ThreadPoolExecutor(4) as threads:
            return list(threads.map(lambda n: asyncio.run(view(n)), range(8)))

    async with shared:
        await shared.start(["default"], roles=["worker"])
        async with shared.connection():  # the pool's only one
            assert await asyncio.to_thread(serve) == list(range(0, 16, 2))


async def test_other_loop_reuses_replaces_and_closes_its_connections(
    shared: awa.AsyncClient, conn: Any
) -> None:
    async def view() -> Any:
        async with shared.connection() as first:
            pass
        async with shared.connection() as again:
            assert again is first
        await conn.execute("SELECT pg_terminate_backend(%s, 30000)", [first.info.backend_pid])
        async with shared.connection() as new:
            await new.execute("CREATE TABLE orders ()")
        return new

    async with shared:
        assert (await asyncio.to_thread(asyncio.run, view())).closed


def test_application_can_start_twice_with_one_client(shared: awa.AsyncClient) -> None:
    task, application = shared.task(double), lifespan(shared, ["default"], roles=["worker"])

    async def start() -> Any:
        async with application(None):
            return await shared.result(await task.enqueue(2), timeout=30)

    assert [asyncio.run(start()), asyncio.run(start())] == [4, 4]


def test_client_can_be_closed_after_its_first_loop_has_ended(shared: awa.AsyncClient) -> None:
    async def view() -> Any:
        async with shared.connection() as conn:
            return conn

    used = asyncio.run(view())
    asyncio.run(shared.close())
    assert used.closed


def test_loop_ends_and_leaves_no_connection_while_its_pool_connects(database_url: str) -> None:
    used, connecting = [], asyncio.Event()

    async def url() -> str:
        if used:
            connecting.set()
            await asyncio.Event().wait()
        return database_url

    async def view() -> None:
        async with client.connection() as conn:
            used.append(conn)
            second = asyncio.create_task(client.list_jobs())
            await connecting.wait()
        await second

    client = awa.AsyncClient(url)
    asyncio.run(view())
    assert used[0].closed
