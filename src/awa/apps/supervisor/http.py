"""A small HTTP server for health checks and metrics, without the packages of `awa serve`.

It supports GET and HEAD requests for a few paths, and closes the connection after each.
"""

import asyncio
import json
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from http import HTTPStatus
from typing import Any, Final, NamedTuple

HEAD_MAX_BYTES: Final = 16 * 1024
CONNECTIONS_MAX: Final = 32
REQUEST_MAX_S: Final = 15.0


class Response(NamedTuple):
    """The response to a request."""

    status: HTTPStatus
    body: bytes
    content_type: str = "application/json"


def json_response(status: HTTPStatus, document: Mapping[str, Any]) -> Response:
    """Return a response with a JSON document."""
    return Response(status, json.dumps(document).encode())


Pages = Mapping[str, Callable[[], Awaitable[Response]]]


class HttpServer:
    """Handles the connections of any number of listening sockets. `pages` are the paths."""

    def __init__(self, pages: Pages) -> None:
        self._pages = pages
        self._connections: list[asyncio.StreamWriter] = []

    async def handle(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Respond to one request. At the connection limit, the oldest client is disconnected."""
        self._connections.append(writer)
        if len(self._connections) > CONNECTIONS_MAX:
            self._connections.pop(0).transport.abort()
        try:
            async with asyncio.timeout(REQUEST_MAX_S):
                await self._handle(reader, writer)
        except TimeoutError, OSError, EOFError, asyncio.LimitOverrunError:
            pass  # the client is slow, has disconnected, or sent an invalid request
        finally:
            if writer in self._connections:
                self._connections.remove(writer)
            writer.close()
            with suppress(OSError):
                await writer.wait_closed()

    async def _handle(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        head = await reader.readuntil(b"\r\n\r\n")
        method, _, rest = head.decode("latin-1").partition(" ")
        path = rest.partition(" ")[0].partition("?")[0]
        response = await self._respond(method, path)
        status = response.status
        lines = (
            f"HTTP/1.1 {status.value} {status.phrase}",
            f"Content-Type: {response.content_type}",
            f"Content-Length: {len(response.body)}",
            "Cache-Control: no-store",
            "Connection: close",
        )
        writer.write("\r\n".join(lines).encode() + b"\r\n\r\n")
        if method != "HEAD":
            writer.write(response.body)
        await writer.drain()

    async def _respond(self, method: str, path: str) -> Response:
        page = self._pages.get(path)
        if page is None:
            return _error(
                HTTPStatus.NOT_FOUND, f"unknown path; expected one of {', '.join(self._pages)}"
            )
        if method not in {"GET", "HEAD"}:
            return _error(HTTPStatus.METHOD_NOT_ALLOWED, "only GET and HEAD are allowed")
        return await page()


def _error(status: HTTPStatus, message: str) -> Response:
    code = status.phrase.lower().replace(" ", "_")
    return json_response(status, {"error": {"code": code, "message": message, "fields": []}})
