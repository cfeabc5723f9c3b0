"""Log-in page, logout and colour theme."""

from urllib.parse import quote

from fastapi import APIRouter, Request, Response
from fastapi.responses import RedirectResponse

from awa.core.errors import AwaError, ReadOnly, TooMany, Unauthorized
from awa.toolkit.console import render as console
from awa.toolkit.console.context import THEME_COOKIE, THEMES
from awa.toolkit.console.pages import PageRoute, go
from awa.toolkit.console.render import PAGE_HEADERS, render
from awa.toolkit.http import sessions
from awa.toolkit.http.access import Right, needs
from awa.toolkit.http.context import served
from awa.toolkit.http.errors import STATUS_OF_CODE
from awa.toolkit.http.forms import ANONYMOUS_MAX_BYTES, read_form
from awa.toolkit.http.origin import came_by_https
from awa.toolkit.http.paths import safe_next, site_path

YEAR_S = 365 * 24 * 3600

router = APIRouter(route_class=PageRoute, include_in_schema=False)


@router.get("/login")
@needs(Right.LOG_IN)
async def login_page(request: Request, next: str | None = None, token: str = "") -> Response:
    """Show the login form, or log in with the link that `awa serve` has printed."""
    return await _log_in(request, token, next, link=True) if token else _form(request, next)


@router.post("/login")
@needs(Right.LOG_IN)
async def log_in(request: Request) -> Response:
    """Create a session and open the page that the caller wanted."""
    form = await read_form(request)
    return await _log_in(request, form.get("token"), form.get("next"), link=False)


async def _log_in(request: Request, token: str, next_path: str | None, *, link: bool) -> Response:
    response = RedirectResponse(safe_next(request, next_path), 303, headers=PAGE_HEADERS)
    try:
        await sessions.log_in(request, response, token, link=link)
    except (ReadOnly, TooMany, Unauthorized) as refusal:
        return _form(request, next_path, refusal)
    return response


@router.post("/logout")
@needs(Right.READ)
async def log_out(request: Request) -> Response:
    """End the session."""
    response = go(request, "/login", notice="You are logged out.")
    await sessions.log_out(request, response)
    return response


@router.post("/theme")
@needs(Right.READ)
async def theme(request: Request) -> Response:
    """Store the theme in a cookie.

    Scripts may read it, because they switch the theme themselves.
    """
    form = await read_form(request)
    response = RedirectResponse(safe_next(request, form.get("next")), 303, headers=PAGE_HEADERS)
    chosen = form.get("theme")
    response.set_cookie(
        THEME_COOKIE,
        chosen if chosen in THEMES else "system",
        max_age=YEAR_S,
        path=site_path(request) or "/",
        secure=came_by_https(request),
        samesite="lax",
    )
    return response


def _form(request: Request, next_path: str | None, problem: AwaError | None = None) -> Response:
    if len(quote(next_path or "", safe="")) > ANONYMOUS_MAX_BYTES // 2:
        next_path = None  # the form would be too long to send
    return render(
        request,
        "login.html",
        status=STATUS_OF_CODE[problem.code] if problem else 200,
        has_tokens=bool(served(request).access.tokens),
        has_host_login=served(request).access.authenticate is not None,
        has_link=any(token.temporary for token in served(request).access.tokens.tokens),
        next_path=safe_next(request, next_path),
        problem=console.sentence(problem.message) if problem else None,
        problem_hint=console.sentence(problem.hint or "") if problem else None,
    )
