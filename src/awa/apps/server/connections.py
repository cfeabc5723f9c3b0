"""Connection limits for `awa serve` that uvicorn doesn't provide.

A connection is closed if its client takes too long to send a request's head or to read a response.
When there are too many connections, the one that has waited longest for its client is closed.
Refusing new ones instead would let silent clients lock everybody out.

This extends uvicorn's undocumented protocol class. If `require_known_protocol` or the import fails,
the server runs without these limits.
"""

import asyncio
import logging
import resource
from itertools import chain, islice
from operator import attrgetter
from typing import Any, Final

import h11
from uvicorn import Config
from uvicorn.protocols.http.h11_impl import H11Protocol
from uvicorn.server import ServerState

from awa.core.logs import Log
from awa.toolkit.http.access import ANONYMOUS
from awa.toolkit.http.throttle import LogLimit

CONNECTIONS_MAX: Final = 4_000
DESCRIPTORS_WANTED: Final = 8_192
HEAD_MAX_S: Final = 10.0
# More than the longest accepted URL, so that the middleware can reject it with a clear error.
HEAD_MAX_BYTES: Final = 256 * 1024
# Limits the memory that incomplete request headers can take.
LONG_HEAD_BYTES: Final = 16 * 1024
LONG_HEADS_MAX_COUNT: Final = 100
HEADERS_MAX_BYTES: Final = 64 * 1024
HEADERS_MAX_COUNT: Final = 200
BODY_MAX_PARTS: Final = 10_000

log = Log("awa.api")


class Connections:
    """The open connections of a server, ordered by the start of their current request."""

    def __init__(self) -> None:
        # The other descriptors are for the database and for connections that are being accepted.
        self.limit = min(CONNECTIONS_MAX, _allow_descriptors() * 2 // 3)
        self.long_heads: set[LimitedProtocol] = set()
        self.open: dict[LimitedProtocol, None] = {}
        self._log_limit = LogLimit(1)

    def is_new(self, record: logging.LogRecord) -> bool:
        """Log each of uvicorn's warnings about clients at most once a minute."""
        return record.levelno != logging.WARNING or self._log_limit.left(str(record.msg)) >= 0

    def add(self, connection: LimitedProtocol) -> None:
        """Move a connection to the end of the list, and close one if there are too many."""
        self.open.pop(connection, None)
        self.open[connection] = None
        if len(self.open) <= self.limit:
            return
        # Close unauthenticated connections first, but spare new ones: they may log in soon.
        strangers = (peer for peer in islice(self.open, self.limit // 2) if peer.is_stranger())
        oldest = next(peer for peer in chain(strangers, self.open) if peer.waits_for_client())
        del self.open[oldest]
        oldest.transport.abort()
        if self._log_limit.left("full") >= 0:
            log.warning(
                "the limit of %d connections is reached; closing idle and slow ones, such as one "
                "from %s (logged once a minute)",
                self.limit,
                oldest.client[0] if oldest.client else "an unknown address",
            )


def _allow_descriptors() -> int:
    """Raise the soft limit of open files, which is often 1,024, if possible. Returns the limit."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    possible = DESCRIPTORS_WANTED if hard < 0 else min(hard, DESCRIPTORS_WANTED)
    if 0 <= soft < possible:
        resource.setrlimit(resource.RLIMIT_NOFILE, (possible, hard))
    return possible


def require_known_protocol(config: Config) -> None:
    """Raise AttributeError or TypeError unless uvicorn's protocol has what this module uses."""
    protocol = H11Protocol(config=config, server_state=ServerState(), app_state={})
    attrgetter("client", "config", "cycle", "loop", "scope", "transport")(protocol)
    attrgetter("on_response_complete", "send_400_response", "conn.their_state")(protocol)


class LimitedProtocol(H11Protocol):
    """An HTTP connection with time limits. `read_bounded` limits the time for bodies."""

    def __init__(self, peers: Connections, **options: Any) -> None:
        super().__init__(**options)
        self.conn = _Parser(h11.SERVER, HEAD_MAX_BYTES)
        self._peers = peers
        self._timer: asyncio.TimerHandle | None = None
        self._is_buffer_full = False

    def is_stranger(self) -> bool:
        """Return whether there was no request yet, or the latest one had no credential."""
        scope: Any = self.scope  # None before the first request
        return scope is None or scope["state"].get("caller", ANONYMOUS) is ANONYMOUS

    def waits_for_client(self) -> bool:
        """Return whether the client has to send or read something next."""
        return self.conn.their_state in (h11.IDLE, h11.SEND_BODY) or not self._is_working()

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        super().connection_made(transport)
        self._expect_progress(HEAD_MAX_S)
        self._peers.add(self)

    def data_received(self, data: bytes) -> None:
        super().data_received(data)
        long_heads = self._peers.long_heads
        long_heads.discard(self)
        if len(self.conn.trailing_data[0]) > LONG_HEAD_BYTES:
            if len(long_heads) >= LONG_HEADS_MAX_COUNT:
                long_heads.pop().transport.abort()
            long_heads.add(self)

    def connection_lost(self, exc: Exception | None) -> None:
        super().connection_lost(exc)
        self._peers.open.pop(self, None)
        self._peers.long_heads.discard(self)
        if self._timer:
            self._timer.cancel()

    def on_response_complete(self) -> None:
        if self in self._peers.open:
            self._expect_progress(self.config.timeout_keep_alive + HEAD_MAX_S)
            self._peers.add(self)
        super().on_response_complete()

    def pause_writing(self) -> None:
        super().pause_writing()
        self._is_buffer_full = True
        self._expect_progress(self.config.timeout_keep_alive + HEAD_MAX_S)

    def resume_writing(self) -> None:
        super().resume_writing()
        self._is_buffer_full = False

    def send_400_response(self, msg: str) -> None:
        if self.conn.our_state is h11.IDLE:
            super().send_400_response(msg)
        else:  # the body is invalid, and the app has its own response
            self.cycle.disconnected = True
            self.transport.abort()

    def _is_working(self) -> bool:
        responding = self.conn.our_state in (h11.SEND_RESPONSE, h11.SEND_BODY)
        return responding and not self._is_buffer_full

    def _expect_progress(self, within_s: float) -> None:
        unsent = self.transport.get_write_buffer_size()

        def check() -> None:
            if self.transport.get_write_buffer_size() < unsent:
                self._expect_progress(within_s)
            elif not self._is_working():
                self.transport.abort()

        if self._timer:
            self._timer.cancel()
        self._timer = self.loop.call_later(within_s, check)


class _Parser(h11.Connection):
    """Rejects requests that are expensive to parse: those with very many headers or chunks."""

    _parts = 0

    def next_event(self) -> h11.Event | type[h11.NEED_DATA] | type[h11.PAUSED]:
        if self.their_state is h11.IDLE:
            self._parts = 0
            headers = self.trailing_data[0].partition(b"\r\n\r\n")[0].partition(b"\n")[2]
            if len(headers) > HEADERS_MAX_BYTES or headers.count(b"\n") > HEADERS_MAX_COUNT:
                raise h11.RemoteProtocolError("too many headers")
        event = super().next_event()
        self._parts += isinstance(event, h11.Data)
        if self._parts > BODY_MAX_PARTS:
            raise h11.RemoteProtocolError("too many chunks")
        return event
