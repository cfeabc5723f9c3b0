"""A fleet of two databases on one server. The network to `us` can fail."""

import asyncio
import socket
from collections.abc import AsyncIterator
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

import psycopg
import pytest
from psycopg.conninfo import make_conninfo

import awa

PATIENT = awa.Settings(fleet_timeout_s=60)
# The catalog of Citus, with one shard for each table.
CITUS = """
    SET allow_system_table_mods = on;
    CREATE TABLE orders (); CREATE SCHEMA acme; CREATE TABLE acme.orders ();
    CREATE TABLE pg_catalog.pg_dist_local_group AS SELECT {} AS groupid;
    CREATE TABLE pg_catalog.pg_dist_schema (schemaid, colocationid)
        AS VALUES ('acme'::regnamespace::oid, 2);
    CREATE TABLE pg_catalog.pg_dist_partition (logicalrelid, partmethod, colocationid)
        AS VALUES ('orders'::regclass, 'h', 1), ('acme.orders', 'n', 2);
    CREATE TABLE pg_catalog.pg_dist_placement (shardid, groupid) AS VALUES (1, 2), (2, 1);
    CREATE TABLE pg_catalog.pg_dist_shard (shardid, logicalrelid)
        AS VALUES (1, 'orders'::regclass), (2, 'acme.orders');
    CREATE TABLE pg_catalog.pg_dist_node (groupid, nodename, nodeport, noderole)
        AS VALUES (1, 'node1', 5432, 'primary'), (2, 'node2', 5432, 'primary');
    CREATE SEQUENCE lookups;
    CREATE FUNCTION pg_catalog.get_shard_id_for_distribution_column(regclass, text) RETURNS bigint
        RETURN (SELECT colocationid + 0 * nextval('lookups') FROM pg_dist_partition
                 WHERE logicalrelid = $1)
"""


@dataclass
class Mail:
    n: int = 0


class Line:
    """A relay to a database that can close all connections, or stop passing on data."""

    def __init__(self, url: str) -> None:
        with psycopg.connect(url) as conn:
            self._host, self._port = conn.info.host, conn.info.port
        self.socket = socket.create_server(("127.0.0.1", 0))
        self.url = make_conninfo(url, host="127.0.0.1", port=self.socket.getsockname()[1])
        self._writers: list[asyncio.StreamWriter] = []
        self._flowing = asyncio.Event()
        self.repair()

    def repair(self) -> None:
        self._is_cut = False
        self._flowing.set()

    def silence(self) -> None:
        self._flowing.clear()

    def cut(self) -> None:
        self._is_cut = True
        self._flowing.set()
        while self._writers:
            self._writers.pop().close()

    async def relay(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._writers.append(writer)  # the test may end before the server has responded
        if self._host.startswith("/"):
            server = await asyncio.open_unix_connection(f"{self._host}/.s.PGSQL.{self._port}")
        else:
            server = await asyncio.open_connection(self._host, self._port)
        self._writers.append(server[1])
        if self._is_cut:
            self.cut()
        with suppress(asyncio.CancelledError):
            await asyncio.gather(self._copy(reader, server[1]), self._copy(server[0], writer))

    async def _copy(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(OSError):
            while data := await reader.read(65536):
                await self._flowing.wait()
                writer.write(data)
        writer.close()


async def sql(client: awa.AsyncClient, query: str) -> Any:
    async with client.connection() as conn:
        cursor = await conn.execute(query)
        return (await cursor.fetchall())[0][0] if cursor.description else None


async def fill(fleet: awa.Fleet, **jobs: int) -> None:
    for name, count in jobs.items():
        await fleet.insert_many([Mail(n) for n in range(count)], database=name, queue="mail")


@pytest.fixture
async def line(second_url: str) -> AsyncIterator[Line]:
    made = Line(second_url)
    async with await asyncio.start_server(made.relay, sock=made.socket):
        yield made
        made.cut()


@pytest.fixture
def urls(database_url: str, line: Line, monkeypatch: pytest.MonkeyPatch) -> dict[str, str]:
    monkeypatch.setattr("awa.apps.fleet.members.OTHERS_WAIT_S", 60.0)
    monkeypatch.setattr("awa.core.fleet.placement.DETECT_WAIT_S", 60.0)
    monkeypatch.setenv("AWA_FLEET_TIMEOUT_S", "60")
    return {"eu": database_url, "us": line.url}


@pytest.fixture
async def fleet(urls: dict[str, str], line: Line) -> AsyncIterator[awa.Fleet]:
    async with awa.Fleet(urls, settings=PATIENT) as made:
        await made.migrate()
        yield made
        line.repair()
