"""Malformed, too long and endless requests. The server continues to respond."""

import asyncio
import re
from collections.abc import AsyncIterator
from typing import Any
from urllib.parse import quote, urlsplit

import httpx
import orjson
import pytest

from awa.jobs.api.models import FILTER_MAX_CHARS
from awa.toolkit.http.route import BODY_MAX_BYTES
from tests.batch.kit import rows
from tests.fixtures.api import AS_LOCAL, LOCAL_TOKEN, error_of, local_app
from tests.fixtures.serving import serving

HEADERS = f"Host: localhost\r\nAuthorization: Bearer {LOCAL_TOKEN}\r\n".encode()


@pytest.fixture
async def address(database_url: str, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[str]:
    monkeypatch.setattr("awa.apps.server.connections.HEAD_MAX_S", 60.0)
    async with serving(local_app(database_url)) as address:
        yield address
        async with httpx.AsyncClient(timeout=60) as client:
            assert (await client.get(f"{address}/healthz")).status_code == 200


async def sent(address: str, data: bytes) -> bytes:
    """Send bytes and return the response."""
    parts = urlsplit(address)
    reader, writer = await asyncio.open_connection(parts.hostname, parts.port)
    try:
        async with asyncio.timeout(60):
            writer.write(data)
            return await reader.readuntil(b"\r\n")
    finally:
        writer.close()


async def response_to(address: str, target: bytes, pieces: int = 1) -> tuple[int, dict[str, Any]]:
    """Return status and error of a GET request whose head is sent in this many pieces."""
    parts = urlsplit(address)
    head = b"GET " + target + b" HTTP/1.1\r\n" + HEADERS + b"Connection: close\r\n\r\n"
    size = -(-len(head) // pieces)
    reader, writer = await asyncio.open_connection(parts.hostname, parts.port)
    try:
        async with asyncio.timeout(60), httpx.AsyncClient(timeout=60) as client:
            for start in range(0, len(head), size):
                writer.write(head[start : start + size])
                await writer.drain()
                await client.get(f"{address}/healthz")
            status_line, _, rest = (await reader.read()).partition(b"\r\n")
    finally:
        writer.close()
    return int(status_line.split()[1]), orjson.loads(rest.partition(b"\r\n\r\n")[2])["error"]


@pytest.mark.parametrize(
    "data",
    [
        b"GET /api/batch-ops HTTP/1.1\r\nHost: localhost\r\nX-Long: " + b"x" * 2_000_000,
        b"GET /" + b"x" * 2_000_000 + b" HTTP/1.1\r\nHost: localhost\r\n\r\n",
        b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03 TLS where none is spoken\r\n\r\n",
        b"GET / HTTP/1.1\r\nHost: localhost\r\nBroken header\r\n\r\n",
        b"POST /api/batch-ops HTTP/1.1\r\nHost: localhost\r\nContent-Length: -5\r\n\r\n",
        (
            b"POST /api/batch-ops HTTP/1.1\r\nHost: localhost\r\nContent-Length: "
            b"5\r\nContent-Length: "
            b"6\r\n\r\n"
        ),
    ],
)
async def test_malformed_requests_are_refused(address: str, data: bytes) -> None:
    assert (await sent(address, data)).startswith(b"HTTP/1.1 4")


@pytest.mark.parametrize("pieces", [1, 2, 20])
async def test_too_long_url_returns_an_error_even_in_parts(address: str, pieces: int) -> None:
    target = b"/api/jobs/counts?filter=" + b"%C3%A9" * 40_000
    status, error = await response_to(address, target, pieces)
    assert (status, error["code"]) == (414, "uri_too_long")
    assert re.findall(r"[\d,]{3,}", error["message"]) == ["240,023", "163,840"]


async def test_longest_filter_fits_into_a_url(address: str) -> None:
    longest = '{"kind": "' + "\U000f3b4e" * (FILTER_MAX_CHARS - 12) + '"}'
    for filter_, field in ((longest, "kind"), (longest + " ", "filter")):
        target = f"/api/jobs/counts?filter={quote(filter_, safe='')}".encode()
        status, error = await response_to(address, target, pieces=2)
        assert (status, [one["field"] for one in error["fields"]]) == (422, [field])


async def test_endless_body_is_refused_at_the_size_limit(address: str) -> None:
    async def endless() -> AsyncIterator[bytes]:
        for _ in range(2 * BODY_MAX_BYTES // 65_536):
            yield b" " * 65_536

    headers = {**AS_LOCAL, "Content-Type": "application/json"}
    async with httpx.AsyncClient(timeout=60) as client:
        for path in ("/api/batch-ops", "/api/session"):
            response = await client.post(f"{address}{path}", content=endless(), headers=headers)
            error_of(response, 413, "too_large")


@pytest.mark.parametrize("missing_bytes", [1, 20])
async def test_aborted_request_changes_nothing(database_url, conn, missing_bytes) -> None:
    # Without its last byte, the body is still valid JSON.
    body = orjson.dumps({"op_kind": "cancel", "filter": {"kind": "work"}, "spec": {}}) + b"\n"
    head = b"POST /api/batch-ops HTTP/1.1\r\n" + HEADERS + b"Content-Type: application/json\r\n"
    head += f"Content-Length: {len(body)}\r\n".encode()

    async with serving(local_app(database_url)) as address, asyncio.timeout(60):
        parts = urlsplit(address)
        reader, writer = await asyncio.open_connection(parts.hostname, parts.port)
        writer.write(head + b"Expect: 100-continue\r\n\r\n")
        assert (await reader.readline()).startswith(b"HTTP/1.1 100")  # the route reads the body
        writer.write(body[:-missing_bytes])
        writer.write_eof()
        await reader.read()
        writer.close()
    # The server has stopped, so the request can't take effect later.
    assert await rows(conn, "SELECT op_kind FROM awa.batch_operations") == []

    async with serving(local_app(database_url)) as address:
        assert (await sent(address, head + b"\r\n" + body)).startswith(b"HTTP/1.1 20")
    assert await rows(conn, "SELECT op_kind FROM awa.batch_operations") == [{"op_kind": "cancel"}]
