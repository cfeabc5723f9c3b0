"""Browser sessions: log in with an API token once, then send a cookie.

The cookie holds a random token. The table `awa.http_sessions` stores its SHA-256 digest, so every
server of the database accepts the session, and the table's content can't be used to log in. A
session ends when it expires, when the user logs out, and when its API token is removed or gets
another name or role. Sessions of a temporary token end with their server, so it keeps them in
memory. They also work on a read-only database.

In a fleet, every reachable database stores the session, and one is enough to accept it. A logout
leaves a marker, which overrules a database that was down and still has the session.

The cookie is SameSite=Lax rather than Strict, so that a link in a chat opens the page it points to
instead of the login page. Origin checks and CSRF tokens protect every change.
"""

import hmac
import secrets
from collections.abc import Awaitable, Callable
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import Final

from fastapi import Request, Response

from awa.core.db import run
from awa.core.db.errors import sqlstate
from awa.core.db.run import Connection, Row
from awa.core.errors import DatabaseError, ReadOnly, Unauthorized
from awa.core.logs import Log
from awa.toolkit.fleet import each
from awa.toolkit.http.access import Caller
from awa.toolkit.http.context import ServerContext, caller_of, changing, site
from awa.toolkit.http.fleet import databases_of
from awa.toolkit.http.origin import came_by_https, peer_of, refuse_foreign_page
from awa.toolkit.http.paths import site_path
from awa.toolkit.http.shares import Use
from awa.toolkit.http.tokens import Actor, Token, hash_token

COOKIE: Final = "awa_session"
CHECK_INTERVAL_S: Final = 1.0
CLOCK_SKEW_S: Final = 3_600.0
TEMPORARY_SESSIONS_MAX: Final = 1_000
# read_only_sql_transaction (on a standby, for example) and insufficient_privilege
_CANNOT_WRITE: Final = frozenset({"25006", "42501"})

log = Log("awa.api")


async def find_session(request: Request, session_token: str) -> Caller:
    """Return the owner of a session, as the database knew it at most `CHECK_INTERVAL_S` ago.

    Raises Unauthorized if the session has expired.
    """
    digest = hash_token(session_token)
    context = site(request)
    caller = context.temporary_sessions.get(digest)
    if caller and caller.session_ends_at and caller.session_ends_at > datetime.now(UTC):
        return caller
    find = partial(_find_stored, context, digest)
    session = await context.recent.get(_cache_key(digest), CHECK_INTERVAL_S, find)
    if session is not None:
        for token in context.access.tokens.tokens:
            if _belongs_to(session, session_token, token):
                return _owner(session_token, token.actor, session["expires_at"])
    raise Unauthorized("your session has expired", hint="log in again")


async def log_in(
    request: Request, response: Response, api_token: str, *, link: bool = False
) -> None:
    """Create a session for the holder of an API token and set its cookie.

    Raises Forbidden for another website's request, Unauthorized for an unknown token or a permanent
    one in a `link`, TooMany after many unknown ones from the same address, and ReadOnly if the
    database doesn't accept writes.
    """
    context = site(request)
    refuse_foreign_page(request, context.access.allowed_hosts)
    peer = peer_of(request)
    context.throttle.check(peer)  # even with the right token, or guessing would not be limited
    try:
        token = context.access.tokens.find(api_token)
    except Unauthorized:
        context.throttle.failed(peer)
        log.warning("rejected a login from %s: unknown token", peer)
        raise
    keep_s = context.settings.session_hours * 3600
    csrf_token = await _csrf_token_in_use(request, token.actor)
    if token.temporary:
        session_token = begin_temporary(context, token.actor, keep_s, csrf_token)
    elif link:
        raise Unauthorized("this API token can't be used in a link", hint="enter it in the form")
    else:
        session_token = await _begin_stored(request, token, keep_s, csrf_token)
    log.info("%s logged in from %s", token.actor.name, peer)
    _set_cookie(request, response, session_token, keep_s)


async def _csrf_token_in_use(request: Request, actor: Actor) -> str:
    """Return the token in the forms of the browser's other tabs, if they are this actor's."""
    if COOKIE not in request.cookies:
        return ""
    try:
        caller = await find_session(request, request.cookies[COOKIE])
    except Unauthorized, DatabaseError:  # a temporary token logs in without the database
        return ""
    return caller.csrf_token if caller.actor == actor else ""


def _new_token(csrf_token: str) -> str:
    """Return a session token. One that takes over a CSRF token ends with it."""
    return secrets.token_urlsafe(32) + (csrf_token and f".{csrf_token}")


def begin_temporary(
    context: ServerContext, actor: Actor, keep_s: float, csrf_token: str = ""
) -> str:
    """Create a session in memory and return its token. Beyond the limit, the oldest one ends."""
    session_token = _new_token(csrf_token)
    sessions = context.temporary_sessions
    if len(sessions) >= TEMPORARY_SESSIONS_MAX:
        del sessions[next(iter(sessions))]
    ends_at = datetime.now(UTC) + timedelta(seconds=keep_s)
    sessions[hash_token(session_token)] = _owner(session_token, actor, ends_at)
    return session_token


async def _find_stored(context: ServerContext, digest: bytes) -> Row | None:
    """Return the session if a database has it, and none has recorded its logout."""

    async def find(conn: Connection) -> list[Row | None]:
        digests = digest, _logout_marker(digest)
        return [await run.row(conn, "http/find_session", {"digest": digest}) for digest in digests]

    databases = databases_of(context, lambda member: member.reading(Use.SESSION), {})
    sessions, markers = zip(*(await each(databases, find)).values(), strict=True)
    return None if any(markers) else next(filter(None, sessions), None)


def _logout_marker(digest: bytes) -> bytes:
    return hmac.digest(digest, b"logout", "sha256")


async def _begin_stored(request: Request, token: Token, keep_s: float, csrf_token: str) -> str:
    session_token = _new_token(csrf_token)

    async def begin(conn: Connection) -> int:
        created_at = await run.value(conn, "http/session_start")
        session = {
            "digest": hash_token(session_token),
            "actor": token.actor.name,
            "role": token.actor.role.label,
            "api_token_hmac": _link(session_token, token, created_at),
            "keep_s": keep_s,
        }
        return await run.count(conn, "http/begin_session", session)

    await _write(request, begin)
    return session_token


async def _end_stored(request: Request, digest: bytes, conn: Connection) -> None:
    await run.count(conn, "http/end_session", {"digest": digest})
    caller = caller_of(request)
    if site(request).members and caller.session_ends_at:
        marker = {
            "digest": _logout_marker(digest),
            "actor": caller.actor.name,
            "role": caller.actor.role.label,
            "api_token_hmac": bytes(32),
            "keep_s": (caller.session_ends_at - datetime.now(UTC)).total_seconds() + CLOCK_SKEW_S,
        }
        await run.count(conn, "http/end_session", marker)
        await run.count(conn, "http/begin_session", marker)


async def log_out(request: Request, response: Response) -> None:
    """End the request's session, if it has one, on all servers and in the browser."""
    if COOKIE in request.cookies:
        digest = hash_token(request.cookies[COOKIE])
        if site(request).temporary_sessions.pop(digest, None) is None:
            await _write(request, partial(_end_stored, request, digest))
        site(request).recent.forget(_cache_key(digest))
    _set_cookie(request, response, "", 0)


def _owner(session_token: str, actor: Actor, ends_at: datetime) -> Caller:
    derived = hmac.digest(session_token.encode(), b"csrf", "sha256").hex()
    return Caller(actor, session_token.partition(".")[2] or derived, ends_at)


def _belongs_to(session: Row, session_token: str, token: Token) -> bool:
    """Return whether the session was created with this API token, which hasn't changed since."""
    holder = (token.actor.name, token.actor.role.label)
    return holder == (session["actor"], session["role"]) and hmac.compare_digest(
        session["api_token_hmac"], _link(session_token, token, session["created_at"])
    )


def _link(session_token: str, token: Token, created_at: datetime) -> bytes:
    """Link a session to an API token and to the time of its row, which no role can choose.

    The session token is the HMAC key. So the table can't be used to test guessed API tokens, and
    nobody can forge a session without the API token.
    """
    stamp = created_at.astimezone(UTC).isoformat().encode()
    return hmac.digest(session_token.encode(), token.digest + stamp, "sha256")


def _cache_key(digest: bytes) -> tuple[str, bytes]:
    return ("session", digest)


async def _write(request: Request, work: Callable[[Connection], Awaitable[object]]) -> None:
    try:
        await each(databases_of(site(request), partial(changing, request), {}), work)
    except DatabaseError as error:
        if sqlstate(error) not in _CANNOT_WRITE:
            raise
        raise ReadOnly(
            "the server can't store sessions because its database is read-only, or its role may "
            "not write to awa.http_sessions",
            hint="send the API token with each request instead: Authorization: Bearer <token>",
        ) from error


def _set_cookie(request: Request, response: Response, value: str, max_age_s: float) -> None:
    response.set_cookie(
        COOKIE,
        value,
        max_age=int(max_age_s),
        path=site_path(request) or "/",
        secure=came_by_https(request),
        httponly=True,
        samesite="lax",
    )
