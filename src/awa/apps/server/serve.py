"""Serve an app with uvicorn.

The access log is disabled, because it contains query strings. Proxy headers are ignored.
"""

import asyncio
import logging
import socket
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any

import uvicorn
from fastapi import FastAPI
from starlette.types import ASGIApp

from awa.core.logs import Log
from awa.toolkit.http.context import ServerContext
from awa.toolkit.http.paths import BelowPath, checked_root_path
from awa.toolkit.sockets import address_of, listen

# Few are accepted at once, so that the connection limit applies before descriptors run out.
ACCEPT_MAX_CONNECTIONS = 16
BACKLOG_MAX_CONNECTIONS = 4096
KEEP_ALIVE_S = 15
SHUTDOWN_MAX_S = 10

log = Log("awa.api")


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
    with listen(host, port) as listener, _limited(outer) as config:
        server = _Server(config, lambda: announce(address_of(listener) + root_path))
        stopping = asyncio.create_task(_stop_with(stop, server, app.state.served))
        try:
            await server.serve(sockets=[listener])
        finally:
            stopping.cancel()


@contextmanager
def _limited(app: ASGIApp) -> Iterator[uvicorn.Config]:
    """Yield a configuration with Awa's limits on connections, if this uvicorn can take them."""
    try:
        from awa.apps.server import connections

        connections.require_known_protocol(_config(app, "h11"))
    except (ImportError, AttributeError, TypeError) as problem:
        log.warning(
            "Awa can't limit the connections of uvicorn %s (%s), so slow clients can exhaust them; "
            "upgrade Awa, or put a proxy in front of this server",
            uvicorn.__version__,
            problem,
        )
    else:
        peers = connections.Connections()
        uvicorn_log = logging.getLogger("uvicorn.error")
        uvicorn_log.addFilter(peers.is_new)
        try:
            yield _config(app, partial(connections.LimitedProtocol, peers))
        finally:
            uvicorn_log.removeFilter(peers.is_new)
        return
    yield _config(app, "auto")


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


def _config(app: ASGIApp, protocol: Any) -> uvicorn.Config:
    return uvicorn.Config(
        app,
        log_config=None,
        access_log=False,
        proxy_headers=False,
        server_header=False,
        lifespan="on",
        http=protocol,
        ws="none",
        backlog=ACCEPT_MAX_CONNECTIONS,
        timeout_keep_alive=KEEP_ALIVE_S,
        timeout_graceful_shutdown=SHUTDOWN_MAX_S,
    )
