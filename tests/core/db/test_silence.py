"""Connections that stay open but deliver nothing are replaced. Slow statements aren't affected."""

import asyncio
import sys
from collections.abc import AsyncIterator
from contextlib import suppress
from typing import Any

import pytest
from psycopg.conninfo import conninfo_to_dict, make_conninfo

import awa
from awa.core.db import dead_connections, listener, reserved_connection, run
from awa.core.db.pool import connect, connection, first_in_line
from awa.core.db.run import Connection
from tests.fixtures.pools import fill, open_pool
from tests.fixtures.waiting import eventually

pytestmark = [
    pytest.mark.skipif(sys.platform != "linux", reason="needs TCP_INFO"),
    pytest.mark.timeout(120),
]


class Proxy:
    """A TCP proxy whose current connections can begin to drop all data."""

    def __init__(self, host: str, port: int) -> None:
        self.url = ""
        self.hang_at: bytes | None = None
        self.writers: list[asyncio.StreamWriter] = []
        self._server = host, port
        self._hung: set[asyncio.StreamWriter] = set()

    def hang(self) -> None:
        dead_connections.SILENT_AFTER_S = 0.2  # until now, a slow server must not count as silent
        self._hung.update(self.writers)

    def or_directly(self) -> str:
        """Return a URL whose second host is the server itself."""
        own, (host, port) = conninfo_to_dict(self.url), self._server
        return make_conninfo(self.url, host=f"{own['host']},{host}", port=f"{own['port']},{port}")

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        host, port = self._server
        responses, requests = await (
            asyncio.open_unix_connection(f"{host}/.s.PGSQL.{port}")
            if host.startswith("/")
            else asyncio.open_connection(host, port)
        )
        self.writers += writer, requests
        await asyncio.gather(self._copy(reader, requests), self._copy(responses, writer))

    async def _copy(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(ConnectionError):
            while data := await reader.read(65536):
                if self.hang_at and self.hang_at in data:
                    self.hang()
                if writer not in self._hung:
                    writer.write(data)
        if writer not in self._hung:
            writer.close()


@pytest.fixture
async def proxy(
    database_url: str, conn: Connection, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[Proxy]:
    monkeypatch.setattr(dead_connections, "CHECK_INTERVAL_S", 0.1)
    monkeypatch.setattr(dead_connections, "SILENT_AFTER_S", 3600)
    made = Proxy(conn.info.host, conn.info.port)
    server = await asyncio.start_server(made.serve, "127.0.0.1", 0)
    port = server.sockets[0].getsockname()[1]
    made.url = make_conninfo(database_url, host="127.0.0.1", port=port, sslmode="disable")
    yield made
    server.close()
    for writer in made.writers:
        writer.close()


@pytest.mark.parametrize(
    ("budget", "fails_over"),
    [(0, False), (4, False), pytest.param(4, True, marks=pytest.mark.long)],
)
async def test_late_heartbeat_replaces_all_connections_of_a_worker(
    proxy: Proxy,
    database_url: str,
    monkeypatch: pytest.MonkeyPatch,
    budget: int,
    fails_over: bool,
) -> None:
    monkeypatch.setattr(dead_connections, "CHECK_INTERVAL_S", 3600)
    monkeypatch.setattr(
        dead_connections, "RESPONSE_MAX_S", 5
    )  # of a connection that is being opened
    monkeypatch.setattr(reserved_connection, "SILENT_S", 0.1)
    settings = awa.Settings(heartbeat_interval_s=0.1, runtime_stale_s=2, max_connections=budget)
    url = make_conninfo(proxy.or_directly(), connect_timeout=2) if fails_over else proxy.url
    async with awa.AsyncClient(url, settings=settings) as worker:

        @worker.task
        async def work(hangs: bool) -> None:
            await worker.list_jobs()
            if hangs:
                proxy.hang_at = b"user" if fails_over else None
                proxy.hang()

        await worker.start(["default"], roles=["worker"])
        async with awa.AsyncClient(database_url) as client:
            for hangs in (True, False):
                job = await client.wait_job(await client.insert(work.draft(hangs)), timeout=60)
                assert (job.state, job.attempt) == ("completed", 1)
        await worker.shutdown()


async def test_worker_stays_alive_while_its_connections_wait_for_the_first_host(
    proxy: Proxy, conn: Connection, monkeypatch: pytest.MonkeyPatch
) -> None:
    for limit in ("UNWIND_S", "FINAL_REPORT_S"):
        monkeypatch.setattr(f"awa.apps.worker.runtime.{limit}", 0.1)
    url = make_conninfo(proxy.or_directly(), connect_timeout=600)
    settings = awa.Settings(heartbeat_interval_s=0.1, runtime_stale_s=2)
    async with awa.AsyncClient(url, settings=settings) as worker:
        await worker.start(["default"], roles=["worker"])
        proxy.hang_at = b"user"
        proxy.hang()
        since = await run.value(conn, "db/now")
        later = f"SELECT 1 FROM awa.runtimes WHERE heartbeat_at - '{since}' > interval '2 s'"
        await eventually(lambda: run.rows_of(conn, later))
        proxy.hang_at = None
        for writer in proxy.writers:
            writer.close()
        await worker.shutdown()


async def test_recovery_spares_a_statement_that_waits_for_a_lock(
    database_url: str, conn: Connection, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(reserved_connection, "SILENT_S", -1.0)
    await conn.execute("SELECT pg_advisory_lock(1)")
    async with open_pool(database_url) as pool, connection(pool) as slow, connection(pool) as idle:
        waiting = asyncio.create_task(slow.execute("SELECT pg_advisory_lock(1)"))
        blockers = f"SELECT unnest(pg_blocking_pids({slow.info.backend_pid}))"
        await eventually(lambda: run.rows_of(conn, blockers))
        async with reserved_connection.ReservedConnection(pool, pool, is_bounded=False).recover(
            60, lambda: None
        ):
            await conn.execute("SELECT pg_advisory_unlock(1)")
        await waiting
        with pytest.raises(awa.DatabaseError):
            await run.rows(idle, "db/now")


async def test_full_pool_gives_up_a_silent_connection_to_check_the_others(proxy: Proxy) -> None:
    async with open_pool(proxy.url) as pool:
        await pool.resize(1, 1)
        pool.probe = lambda: first_in_line(pool, 0.1)
        async with connection(pool) as lost:
            proxy.hang()
            with pytest.raises(awa.DatabaseError):
                await run.rows(lost, "db/now")


@pytest.mark.parametrize("pooler", [False, True])
async def test_one_call_fails_and_idle_connections_are_replaced(
    proxy: Proxy, conn: Connection, caplog: pytest.LogCaptureFixture, pooler: bool
) -> None:
    async with open_pool(proxy.url) as pool:
        await pool.resize(1, 3)  # a fourth connection could hang while it is being opened
        await fill(pool, 3)
        async with connection(pool) as lost:
            await lost.execute("SELECT pg_advisory_lock(1)")
            if pooler:
                dead_connections.backend_start_s[lost] = None
            proxy.hang()
            with pytest.raises(awa.DatabaseError):
                await run.rows(lost, "db/now")
        assert "hasn't responded" in caplog.text
        dead_connections.SILENT_AFTER_S = 3600
        async with connection(pool) as new:
            await new.execute("SELECT")
        if not pooler:  # the lost session has ended
            await conn.execute("SELECT pg_advisory_lock(1)")


@pytest.mark.parametrize("pooler", [False, True])
async def test_statement_that_waits_for_a_lock_continues(
    proxy: Proxy, conn: Connection, monkeypatch: pytest.MonkeyPatch, pooler: bool
) -> None:
    decide, decisions = dead_connections.unused_session, asyncio.Queue[object]()

    async def recorded(*args: Any) -> object:
        decisions.put_nowait(lost := await decide(*args))
        return lost

    monkeypatch.setattr(dead_connections, "unused_session", recorded)
    await conn.execute("SELECT pg_advisory_lock(1)")
    async with open_pool(proxy.url) as pool, connection(pool) as slow:
        if pooler:
            dead_connections.backend_start_s[slow] = None
        blockers = f"SELECT unnest(pg_blocking_pids({slow.info.backend_pid}))"
        waiting = asyncio.create_task(slow.execute("SELECT pg_advisory_lock(1)"))
        while not await run.rows_of(conn, blockers):
            pass
        monkeypatch.setattr(dead_connections, "SILENT_AFTER_S", 0.2)
        assert not await decisions.get()
        monkeypatch.setattr(dead_connections, "SILENT_AFTER_S", 3600)
        await conn.execute("SELECT pg_advisory_unlock(1)")
        await waiting


async def test_session_with_a_reused_process_id_is_not_ended(conn: Connection) -> None:
    earlier = {"pid": conn.info.backend_pid, "start_s": 1.0}
    assert await run.rows(conn, "db/end_session", earlier) == []


async def test_connecting_fails_if_only_the_login_succeeds(
    proxy: Proxy, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(dead_connections, "RESPONSE_MAX_S", 0.1)
    proxy.hang_at = b"begin_session"
    with pytest.raises(awa.DatabaseError):
        await connect(proxy.url)


async def test_idle_listener_notices_the_silence(
    proxy: Proxy, monkeypatch: pytest.MonkeyPatch
) -> None:
    idle = listener.Listener(lambda: connect(proxy.url), lambda *_: None)
    await idle.open("worker/listen")
    monkeypatch.setattr(listener, "PING_INTERVAL_S", 0.1)
    monkeypatch.setattr(dead_connections, "RESPONSE_MAX_S", 0.1)
    proxy.hang()
    await idle.wait_until_lost()
    assert not idle.connected
    await idle.close()
