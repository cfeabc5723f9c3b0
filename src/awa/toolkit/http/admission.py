"""Admission of requests: find the caller, then check its CSRF token and its right.

All of this happens before the body is read, except for the CSRF field of a form:

1. The Host header must name this server.
2. The caller is the holder of an API token, a user of the application (`host_login.py`) or the
   owner of a session. Where a request comes from grants nothing, because a proxy makes every
   visitor look local.
3. Without an API token, a request must come from one of our own pages (`origin.py`), and needs a
   CSRF token unless it is a GET. Browsers never send an API token by themselves, whereas a proxy
   adds its own Authorization header to forged requests too.
4. The role must allow what the route requires. A read-only server refuses every change.
"""

import hmac

from fastapi import Request

from awa.core.errors import Forbidden, Unauthorized
from awa.toolkit.http.access import ANONYMOUS, Access, Caller, Right
from awa.toolkit.http.context import served
from awa.toolkit.http.forms import is_form, read_form
from awa.toolkit.http.host_login import find_user
from awa.toolkit.http.origin import (
    SAFE_METHODS,
    refuse_foreign_host,
    refuse_foreign_page,
)
from awa.toolkit.http.sessions import COOKIE, find_session
from awa.toolkit.http.signed_urls import is_signed, signed_actor
from awa.toolkit.http.tokens import Actor

CSRF_HEADER = "x-csrf-token"
CSRF_FIELD = "csrf_token"


async def admit(request: Request, right: Right, *, page: bool = False) -> None:
    """Set `request.state.caller`, or raise Unauthorized, Forbidden or ReadOnly.

    For a `page`, the CSRF token may also be a field of the form.
    """
    access = served(request).access
    if right is Right.OPEN:
        request.state.caller = ANONYMOUS
    elif right is Right.LOG_IN:
        refuse_foreign_host(request, access.allowed_hosts)
        request.state.caller = ANONYMOUS
    elif right is Right.RESPOND and is_signed(request):
        request.state.caller = Caller(signed_actor(request, access.signer))
        access.check_right(request.state.caller.actor, right)
    else:
        caller = await authenticate(request)
        await _check_csrf(request, caller, page=page)
        access.check_right(caller.actor, right)


async def authenticate(request: Request) -> Caller:
    """Find the caller and set `request.state.caller`.

    Raises Unauthorized if there is none, and Forbidden if another website sent the request.
    """
    access = served(request).access
    refuse_foreign_host(request, access.allowed_hosts)
    caller = request.state.caller = await _find_caller(request, access)
    return caller


async def _find_caller(request: Request, access: Access) -> Caller:
    try:
        return Caller(_bearer(request, access))
    except Unauthorized as error:
        refusal = error
    # The Authorization header may belong to a proxy or to the application.
    if user := await _browser_user(request, access):
        return user
    raise refusal


async def _browser_user(request: Request, access: Access) -> Caller | None:
    """Return the application's user, or else the owner of the session."""
    if access.authenticate is not None and (user := await find_user(request, access.authenticate)):
        refuse_foreign_page(request, access.allowed_hosts)
        return user
    if COOKIE in request.cookies:
        refuse_foreign_page(request, access.allowed_hosts)
        return await find_session(request, request.cookies[COOKIE])
    return None


def _bearer(request: Request, access: Access) -> Actor:
    if "authorization" not in request.headers:
        raise Unauthorized(
            "an API token is required",
            hint="send the header Authorization: Bearer <token>, or log in",
        )
    scheme, _, presented = request.headers["authorization"].partition(" ")
    if scheme.lower() != "bearer" or not presented.strip():
        raise Unauthorized(
            "a bearer token is required",
            hint="send the header Authorization: Bearer <token>",
        )
    return access.tokens.find(presented).actor


async def _check_csrf(request: Request, caller: Caller, *, page: bool) -> None:
    """Raise Forbidden unless the request carries the token that the caller's pages contain."""
    if not caller.csrf_token or request.method in SAFE_METHODS:
        return
    presented = request.headers.get(CSRF_HEADER, "")
    if not presented and page and is_form(request):
        presented = (await read_form(request)).get(CSRF_FIELD)
    if not hmac.compare_digest(presented.encode(), caller.csrf_token.encode()):
        raise Forbidden(
            "the CSRF token is missing or expired",
            hint="reload the page and try again; programs send a bearer token instead",
            details={"reason": "csrf"},
        )
