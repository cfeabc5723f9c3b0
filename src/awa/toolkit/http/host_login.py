"""The login of the application that has mounted the console, or of `awa serve --authenticate`.

Awa has no session for its users. A random cookie takes the session's place in their CSRF tokens, so
all processes accept them without a shared secret.
"""

import hmac
import inspect
import re
import secrets
from traceback import format_exception
from typing import Final

from fastapi import Request, Response
from starlette.concurrency import run_in_threadpool
from starlette.exceptions import HTTPException

from awa.core.checks import check_actor
from awa.core.errors import AwaError, ValidationError
from awa.core.tasks.scopes import application_code
from awa.toolkit.http.access import Authenticate, Caller
from awa.toolkit.http.origin import came_by_https
from awa.toolkit.http.paths import site_path
from awa.toolkit.http.tokens import Actor, Role, hash_token

COOKIE: Final = "awa_csrf"
_ROLES: Final = {role.label: role for role in Role}
_LONG_WORD: Final = re.compile(r"[\w+/~%-]{16,}")  # such as each part of a JWT


async def find_user(request: Request, authenticate: Authenticate) -> Caller | None:
    """Return the application's user, if there is one.

    If the function fails or returns an invalid result, raises an AwaError that is safe to log.
    """
    try:
        with application_code():
            actor = await _call(authenticate, request)
    except HTTPException, AwaError:
        raise  # the function has chosen the response
    except Exception as error:
        failure = AwaError("the function `authenticate` failed, so the request was refused")
        failure.add_note(_without_credentials("".join(format_exception(error)), request))
        raise failure from None
    if actor is None:
        return None
    key = hash_token(request.cookies.get(COOKIE) or _new_cookie(request))
    return Caller(actor, hmac.digest(key, actor.name.encode(), "sha256").hex())


async def _call(authenticate: Authenticate, request: Request) -> Actor | None:
    if inspect.iscoroutinefunction(authenticate):
        result: object = authenticate(request)
    else:  # it may query a database
        result = await run_in_threadpool(authenticate, request)
    user = await result if inspect.isawaitable(result) else result
    return None if user is None else _actor_of(user)


def _without_credentials(text: str, request: Request) -> str:
    """Hide the request's tokens in a text. Any header may have one, so all long words count."""
    words = set(_LONG_WORD.findall(" ".join([*request.headers.values(), request.url.query])))
    words.update(request.headers.get("authorization", "").split()[-1:])
    for word in sorted(words, key=len, reverse=True):
        text = text.replace(word, "[hidden]")
    return text


def _actor_of(user: object) -> Actor:
    match user:
        case (str(name), str(role)) if role in _ROLES:
            try:
                return Actor(check_actor(name), _ROLES[role])
            except ValidationError as error:  # not the visitor's mistake
                raise TypeError(f"authenticate returned an invalid name: {error}") from None
        case (str(), str(role)):
            raise TypeError(f"authenticate returned the role {role!r}; use {', '.join(_ROLES)}")
    raise TypeError(
        f"authenticate must return None or two strings (name, role), got {type(user).__name__}"
    )


def _new_cookie(request: Request) -> str:
    """Return a new value, and leave its header for the middleware to send."""
    value = secrets.token_urlsafe(32)
    holder = Response()
    path = site_path(request) or "/"
    holder.set_cookie(COOKIE, value, path=path, secure=came_by_https(request), httponly=True)
    request.state.awa_headers = [(b"set-cookie", holder.headers["set-cookie"].encode("latin-1"))]
    return value
