"""The outermost middleware: log requests, add security headers, handle HEAD and errors.

The log contains the method, path, status, actor and time, but no query strings or headers, which
may contain secrets.
"""

import logging
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress

from starlette.requests import ClientDisconnect, HTTPConnection, Request
from starlette.responses import Response
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from awa.core.logs import Log
from awa.toolkit.http import errors
from awa.toolkit.http.access import ANONYMOUS
from awa.toolkit.http.origin import peer_of
from awa.toolkit.http.paths import route_path
from awa.toolkit.http.throttle import LogLimit

log = Log("awa.api")

# Room for the longest filter, percent-encoded with 12 bytes per character.
URL_MAX_BYTES = 160 * 1024
QUERY_MAX_PARAMETERS = 2_000
# By actor and status, for requests that fail or have no actor.
LOG_MAX_LINES_PER_MINUTE = 120
_REFUSED = frozenset({401, 403, 429})
_HEADERS = [
    (b"x-content-type-options", b"nosniff"),
    # With no-referrer, browsers would send `Origin: null` with our own forms.
    (b"referrer-policy", b"same-origin"),
    (b"cross-origin-resource-policy", b"same-origin"),
    (b"cache-control", b"no-store"),
]
# Frequent requests that would hide all others.
_QUIET = frozenset({"/healthz", "/readyz", "/metrics"})

OnError = Callable[[Request, Exception], Awaitable[Response]]


class OuterMiddleware:
    """The outermost middleware of the app."""

    def __init__(self, app: ASGIApp, on_error: OnError | None) -> None:
        self.app = app
        self._on_error = on_error
        self._log_limit = LogLimit(LOG_MAX_LINES_PER_MINUTE)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Handle one request."""
        if scope["type"] != "http":
            await self.app(scope, receive, send)
            return
        began = time.perf_counter()
        status: int | None = None
        is_head = scope["method"] == "HEAD"
        scope.setdefault("state", {})

        async def send_with_headers(message: Message) -> None:
            nonlocal status
            if message["type"] == "http.response.start":
                status = message["status"]
                present = {name.lower() for name, _ in message.get("headers", [])}
                extra = [pair for pair in _HEADERS if pair[0] not in present]
                extra += scope["state"].get("awa_headers", ())
                message = {**message, "headers": [*message.get("headers", []), *extra]}
            elif is_head:
                await send({"type": "http.response.body"})
                raise ClientDisconnect  # ends a stream, whose content nobody would receive
            await send(message)

        try:
            response = _refusal(scope) or self.app
            await response(
                {**scope, "method": "GET"} if is_head else scope, receive, send_with_headers
            )
        except ClientDisconnect:
            pass
        except Exception as error:
            if status is not None:
                # Part of the response was sent, so only closing the connection shows the error.
                raise
            with suppress(ClientDisconnect):
                if self._on_error:
                    response = await self._on_error(Request(scope), error)
                else:
                    response = errors.of_unexpected(error)
                await response(scope, receive, send_with_headers)
        finally:
            _note(scope, status, time.perf_counter() - began, self._log_limit)


def _refusal(scope: Scope) -> ASGIApp | None:
    """Return the error for a URL that is too long, or a body of ambiguous length."""
    if {b"content-length", b"transfer-encoding"} <= {name for name, _ in scope["headers"]}:
        # A proxy might disagree about where the next request begins.
        message = "a request can't have both Content-Length and Transfer-Encoding"
        return errors.problem(400, "invalid", message, headers={"Connection": "close"})
    if scope["query_string"].count(b"&") >= QUERY_MAX_PARAMETERS:
        message = f"the query has more than {QUERY_MAX_PARAMETERS:,} parameters"
        return errors.problem(414, "uri_too_long", message)
    length = len(scope.get("raw_path") or scope["path"].encode()) + len(scope["query_string"])
    if length <= URL_MAX_BYTES:
        return None
    return errors.problem(
        414,
        "uri_too_long",
        f"path and query have {length:,} bytes; at most {URL_MAX_BYTES:,} are allowed",
        hint="narrow the filter, or use fewer ids",
    )


def _note(scope: Scope, status: int | None, seconds: float, limit: LogLimit) -> None:
    path = scope["path"]
    if route_path(scope) in _QUIET and status == 200:
        return
    caller = scope["state"].get("caller", ANONYMOUS)
    name = "-" if caller is ANONYMOUS else caller.actor.name
    remark = f", refused, from {peer_of(HTTPConnection(scope))}" if status in _REFUSED else ""
    if caller is ANONYMOUS or status is None or status >= 400:
        lines_left = limit.left(f"{name} {status}")
        if lines_left < 0:
            return
        if lines_left == 0:
            remark += "; similar requests aren't logged for up to a minute"
    log.log(
        logging.WARNING if status in _REFUSED else logging.INFO,
        "%s %s %s %s %.1f ms%s",
        scope["method"][:20],
        # A path can contain line breaks and control characters, but the log has one line per
        # request.
        path.encode("unicode_escape").decode("ascii")[:500],
        status or "-",
        name,
        seconds * 1000,
        remark,
    )
