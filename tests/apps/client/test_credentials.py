"""A function that returns the URL, and a pool that belongs to the application."""

import asyncio
from typing import Any

import pytest
from psycopg.conninfo import make_conninfo
from psycopg_pool import AsyncConnectionPool

import awa
from awa.apps.node import Node
from awa.core.db.errors import is_lost_connection, lacks_credentials

END_OTHERS = """SELECT pg_terminate_backend(pid, 30000) FROM pg_stat_activity
                 WHERE datname = current_database() AND pid <> pg_backend_pid()"""


async def double(n: int) -> int:
    return 2 * n


@pytest.mark.parametrize("is_async", [False, True])
async def test_url_function_is_called_for_each_new_connection(
    database_url: str, conn: Any, *, is_async: bool
) -> None:
    token = "first"

    def url() -> str:
        return make_conninfo(database_url, application_name=token)

    async def url_async() -> str:
        return url()

    async with awa.AsyncClient(url_async if is_async else url) as client:
        task = client.task(double)
        await client.start(["default"], roles=["worker"])
        token = "second"
        await conn.execute(END_OTHERS)
        job = await asyncio.to_thread(task.enqueue_sync, 2)
        assert await client.result(job, timeout=60) == 4
        assert client.connect_listener is not None
        async with await client.connect_listener() as listener, client.connection() as pooled:
            for one in (listener, pooled):
                assert one.info.parameter_status("application_name") == "second"


@pytest.mark.parametrize(
    ("url", "cause"),
    [(lambda: 1 / 0, "ZeroDivisionError"), (lambda: None, "NoneType"), (lambda: "x", "invalid")],
)
async def test_failing_url_function_is_a_failure_to_connect(url: Any, cause: str) -> None:
    with pytest.raises(awa.DatabaseError, match=f"function for its URL.*{cause}") as raised:
        await awa.AsyncClient(url).open()
    assert is_lost_connection(raised.value)
    assert lacks_credentials(raised.value.__cause__)


def test_database_of_another_type_is_rejected() -> None:
    with pytest.raises(awa.ValidationError, match="got bytes"):
        awa.AsyncClient(b"postgresql:///app")


async def test_unopened_pool_is_opened_and_all_connections_get_its_configure(
    database_url: str,
) -> None:
    async def configure(conn: Any) -> None:
        await conn.execute("SET application_name = 'configured'")

    options: dict[str, Any] = {"kwargs": lambda: {"autocommit": True}, "configure": configure}
    pool = AsyncConnectionPool(lambda: database_url, min_size=1, open=False, **options)
    async with awa.AsyncClient(pool) as client:
        await client.start(["default"], roles=["worker"])
        assert (client.pool, pool.closed) == (pool, False)
        assert isinstance(client._node, Node)
        assert client.connect_listener is not None

        async def name(borrowed: Any) -> str:
            async with borrowed as conn:
                return str(conn.info.parameter_status("application_name"))

        async def on_another_loop() -> str:
            return await name(client.connection())

        assert {
            await name(client._node.worker.pool.connection()),
            await name(await client.connect_listener()),
            await asyncio.to_thread(asyncio.run, on_another_loop()),
        } == {"configured"}
    assert pool.closed
