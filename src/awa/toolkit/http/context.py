"""The resources of a request: the connection pool, the access rules and the settings.

The app's own pool is opened by the first request that needs it, because mounted applications aren't
informed about their start.
"""

import asyncio
import hashlib
from collections.abc import AsyncIterator, Iterable
from contextlib import AbstractAsyncContextManager, AbstractContextManager, asynccontextmanager
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Self

from fastapi import Request, Response
from starlette.exceptions import HTTPException
from starlette.requests import ClientDisconnect

from awa.core.db import run
from awa.core.db.pool import Pool, connection
from awa.core.db.reading import snapshot
from awa.core.db.run import Connection
from awa.core.errors import ValidationError
from awa.core.json import to_json
from awa.core.query.advising.remarks import KNOWN_MAX_ROWS, NewNames
from awa.core.query.redaction.masking import NO_MASK, Mask, hiding_from_filters, masking
from awa.core.query.redaction.shown import shown
from awa.core.settings import Settings
from awa.core.support.waiting import wait
from awa.toolkit.connector import Connector
from awa.toolkit.hints import for_database, in_document
from awa.toolkit.http.access import Access, Caller
from awa.toolkit.http.paths import MEMBER_PATH
from awa.toolkit.http.shares import Shares, Use, shares_for
from awa.toolkit.http.throttle import ResultCache, Throttle
from awa.toolkit.http.tokens import Actor, Role
from awa.toolkit.http.watch import WatchRegistry

CONNECTION_WAIT_S = 5.0
DISCONNECT_CHECK_S = 0.25
STATEMENT_MAX_MS = 30_000
LOCK_WAIT_MAX_MS = 5_000
IDLE_IN_TRANSACTION_MAX_MS = 10_000


class NeedsDatabase(ValidationError):
    """The request is about one database, but was sent to the whole fleet."""

    @classmethod
    def among(cls, names: Iterable[str]) -> Self:
        """Return the error for a fleet with these databases."""
        return cls(
            "this request needs one database of the fleet",
            hint=f"begin the path with one of {', '.join(MEMBER_PATH + name for name in names)}",
        )


@dataclass(slots=True)
class ServerContext:
    """The context of an app.

    The context of a fleet has no `connector`, but a context for each of its `members`.
    """

    access: Access
    settings: Settings
    connector: Connector | None = None
    live: WatchRegistry = field(default_factory=WatchRegistry)
    recent: ResultCache = field(default_factory=ResultCache)
    finished_counts: dict[str, Any] = field(default_factory=dict)
    """What the live overview has last counted, by database."""
    throttle: Throttle = field(default_factory=Throttle)
    shares: Shares = field(default_factory=Shares)
    new_names: NewNames = field(default_factory=lambda: NewNames(KNOWN_MAX_ROWS))
    temporary_sessions: dict[bytes, Caller] = field(default_factory=dict)
    members: dict[str, ServerContext] = field(default_factory=dict)
    name: str | None = None
    """The name of a member."""
    problem: str | None = None
    """Why a member couldn't be used when it was last checked."""

    async def pool(self) -> Pool:
        """Return the open pool, without waiting for a connection, so that the server starts without
        its database.
        """
        if self.connector is None:
            raise NeedsDatabase.among(self.members)
        if not self.connector.is_open:
            await self.connector.open(wait=False)
        return self.connector.pool

    async def close(self) -> None:
        """End the event streams, and close the app's own pool."""
        ending, self.live = self.live, WatchRegistry()
        await ending.close()
        if self.connector is not None:
            await self.connector.close()
            self.connector.reopen()  # tests start an application many times
        await asyncio.gather(*(member.close() for member in self.members.values()))

    def reading(self, use: Use = Use.READ) -> AbstractAsyncContextManager[Connection]:
        """Begin a read-only transaction whose result serves all callers."""
        return self.transaction(use, None, read_only=True)

    @asynccontextmanager
    async def transaction(
        self, use: Use, actor: Actor | None, *, read_only: bool
    ) -> AsyncIterator[Connection]:
        """Begin a transaction with time limits, within the actor's share of the pool."""
        bounds = {
            "read_only": "on" if read_only else None,
            "statement_ms": STATEMENT_MAX_MS,
            "lock_ms": LOCK_WAIT_MAX_MS,
            "idle_ms": IDLE_IN_TRANSACTION_MAX_MS,
            "actor": actor.name if actor else "",
        }
        pool = await self.pool()
        is_admin = actor is not None and actor.role is Role.ADMIN
        async with (
            self.shares.taking(shares_for(use, actor, pool.max_size)),
            connection(pool, CONNECTION_WAIT_S) as conn,
            snapshot(conn) if read_only else conn.transaction(),
        ):
            await run.row(conn, "http/bound", bounds)
            with masking(Mask.of(self.settings.masked_keys), searchable=is_admin):
                yield conn


def served(request: Request) -> ServerContext:
    """Return the context of the request's database, or of the fleet if it is about all."""
    context = site(request)
    name = getattr(request.state, "awa_database", None)
    return context.members.get(name or "", context)


def site(request: Request) -> ServerContext:
    """Return the context of the request's app. Its sessions and streams serve all databases."""
    context = request.app.state.served
    assert isinstance(context, ServerContext)
    return context


def caller_of(request: Request) -> Caller:
    """Return the caller that was admitted."""
    caller = request.state.caller
    assert isinstance(caller, Caller)
    return caller


def actor_of(request: Request) -> Actor:
    """Return the actor that was admitted."""
    return caller_of(request).actor


def filtering_as_caller(request: Request) -> AbstractContextManager[None]:
    """Return a context in which filters are read with the rights of the admitted caller."""
    caller = getattr(request.state, "caller", None)
    is_admin = caller is not None and caller.actor.role is Role.ADMIN
    mask = Mask.of(served(request).settings.masked_keys)
    return hiding_from_filters(NO_MASK if is_admin else mask)


def shown_to[T](request: Request, document: T) -> T:
    """Return a document as the caller may see it. Every response and page passes through here."""
    caller = getattr(request.state, "caller", None)
    reveals = getattr(request.state, "awa_reveals", False)
    mask = NO_MASK if reveals else Mask.of(served(request).settings.masked_keys)
    with masking(mask, searchable=caller is not None and caller.actor.role is Role.ADMIN):
        return in_document(shown(document), partial(for_database, name=served(request).name))


def with_actor(request: Request, reason: str | None) -> str:
    """Add the actor to a reason that is stored as text only, such as the error of a cancelled
    job.
    """
    name = actor_of(request).name
    return f"cancelled by {name}" if reason is None else f"{reason} (cancelled by {name})"


@asynccontextmanager
async def reading(
    request: Request, member: ServerContext | None = None, *, search: bool = False
) -> AsyncIterator[Connection]:
    """Begin a transaction that reads one snapshot, and in which the database rejects all changes.

    A `search` evaluates the caller's filter, so fewer of them run at once. Queries of searches and
    of GET requests are cancelled if the client disconnects. Read the body first.
    """
    use = Use.SEARCH if search else Use.READ
    async with (member or served(request)).transaction(
        use, actor_of(request), read_only=True
    ) as conn:
        if search or request.method == "GET":
            async with _while_connected(request, conn):
                yield conn
        else:
            yield conn


def changing(
    request: Request, member: ServerContext | None = None, *, urgent: bool = False
) -> AbstractAsyncContextManager[Connection]:
    """Begin a transaction that commits at the end of the block.

    An `urgent` one stops work, and may use a reserved connection.
    """
    use = Use.URGENT if urgent else Use.CHANGE
    return (member or served(request)).transaction(use, actor_of(request), read_only=False)


@asynccontextmanager
async def changing_in_steps(request: Request) -> AsyncIterator[tuple[Pool, Settings, str]]:
    """Reserve one connection of the actor's share for several transactions.

    Yields the pool, the settings and the actor's name.
    """
    server = served(request)
    actor = actor_of(request)
    pool = await server.pool()
    async with server.shares.taking(shares_for(Use.CHANGE, actor, pool.max_size)):
        yield pool, server.settings, actor.name


@asynccontextmanager
async def _while_connected(request: Request, conn: Connection) -> AsyncIterator[None]:
    """Cancel the block's queries and raise ClientDisconnect if the client has gone."""
    ended = asyncio.Event()

    async def watch() -> bool:
        is_disconnected = False
        while not await wait(ended, DISCONNECT_CHECK_S):
            if is_disconnected := await request.is_disconnected():
                await conn.cancel_safe(timeout=CONNECTION_WAIT_S)
        return is_disconnected

    watcher = asyncio.create_task(watch())
    try:
        yield
    finally:
        ended.set()
        # Awaited, so that a cancellation can't reach the next user of the connection.
        if await watcher:
            raise ClientDisconnect


# Only the browser may cache it, and must ask each time.
CACHE_CONTROL = "private, no-cache"


def with_etag(request: Request, payload: Any, *, version: str = "") -> Response:
    """Return `payload` as JSON with an entity tag, or 304 if the client has it.

    The tag begins with `version`, which `check_version` compares.
    """
    body = to_json(shown_to(request, payload))
    tag = f'"{version}-{_digest(body)}"' if version else f'W/"{_digest(body)}"'
    headers = {
        "ETag": tag,
        "Cache-Control": CACHE_CONTROL,
        "Vary": "Authorization, Cookie",
    }
    if request.method == "GET" and _matches_etag(request, tag):
        return Response(status_code=304, headers=headers)
    return Response(body, headers=headers, media_type="application/json")


def version_of(values: Any) -> str:
    """Return the version of an object whose editable fields have these values."""
    return _digest(to_json(values))


def check_version(if_match: str, version: str | None) -> None:
    """Raise HTTPException 412 unless an If-Match header contains a tag of this version.

    Weak tags count too, because proxies that compress responses weaken them.
    """
    tags = (tag.strip().removeprefix("W/").strip('"') for tag in if_match.split(","))
    if not any(tag == "*" or tag.partition("-")[0] == version for tag in tags):
        raise HTTPException(412, "the object has changed since you read it; read it again")


def _digest(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()[:24]


def _matches_etag(request: Request, tag: str) -> bool:
    header = request.headers.get("if-none-match", "")
    return header.strip() == "*" or tag.removeprefix("W/") in (
        tag.strip().removeprefix("W/") for tag in header.split(",")
    )
