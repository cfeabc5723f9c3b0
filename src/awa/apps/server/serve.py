"""Serve an app with uvicorn.

The access log is disabled, because it contains query strings. Proxy headers are ignored.
"""

import asyncio
import logging
import socket
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import cast

import uvicorn
from fastapi import FastAPI
from starlette.types import ASGIApp

from awa.apps.server.connections import KEEP_ALIVE_S, Connections, LimitedProtocol
from awa.toolkit.http.context import ServerContext
from awa.toolkit.http.paths import BelowPath, checked_root_path
from awa.toolkit.sockets import address_of, listen

# Few are accepted at once, so that the connection limit applies before descriptors run out.
ACCEPT_MAX_CONNECTIONS = 16
BACKLOG_MAX_CONNECTIONS = 4096
SHUTDOWN_MAX_S = 10


async def serve_until(
    app: FastAPI,
    stop: asyncio.Event,
    *,
    host: str = "127.0.0.1",
    port: int,
    root_path: str = "",
    announce: Callable[[str], None],
) -> None:
    """Serve until `stop` is set. Running requests are finished, and event streams end.

    `root_path` is the path below which a proxy serves the app. `announce` receives the address when
    requests are accepted. The program handles signals itself. Raises AwaError if the address can't
    be used.
    """
    root_path = checked_root_path(root_path)
    outer: ASGIApp = BelowPath(app, root_path) if root_path else app
    connections, uvicorn_log = Connections(), logging.getLogger("uvicorn.error")
    with listen(host, port) as listener:
        server = _Server(
            _config(outer, connections), lambda: announce(address_of(listener) + root_path)
        )
        stopping = asyncio.create_task(_stop_with(stop, server, app.state.served))
        uvicorn_log.addFilter(connections.is_new)
        try:
            await server.serve(sockets=[listener])
        finally:
            stopping.cancel()
            uvicorn_log.removeFilter(connections.is_new)


class _Server(uvicorn.Server):
    """Uvicorn without signal handlers, which reports when it is ready."""

    def __init__(self, config: uvicorn.Config, on_start: Callable[[], None]) -> None:
        super().__init__(config)
        self._on_start = on_start

    async def startup(self, sockets: list[socket.socket] | None = None) -> None:
        await super().startup(sockets)
        if self.started:
            for listener in sockets or ():
                listener.listen(BACKLOG_MAX_CONNECTIONS)  # asyncio set it to the accept limit
            self._on_start()

    @contextmanager
    def capture_signals(self) -> Iterator[None]:
        yield


async def _stop_with(stop: asyncio.Event, server: uvicorn.Server, served: ServerContext) -> None:
    await stop.wait()
    server.should_exit = True
    # Uvicorn waits for running requests, and event streams only end when they are closed.
    await served.live.close()


def _config(app: ASGIApp, connections: Connections) -> uvicorn.Config:
    return uvicorn.Config(
        app,
        log_config=None,
        access_log=False,
        proxy_headers=False,
        server_header=False,
        lifespan="on",
        http=cast("type[asyncio.Protocol]", partial(LimitedProtocol, connections)),
        ws="none",
        backlog=ACCEPT_MAX_CONNECTIONS,
        timeout_keep_alive=KEEP_ALIVE_S,
        timeout_graceful_shutdown=SHUTDOWN_MAX_S,
    )
