"""The route class of console pages, which turns errors into pages, and the confirmation of large
changes.
"""

from collections.abc import Callable, Coroutine
from typing import Any, Final

import orjson
from fastapi import Request, Response
from fastapi.responses import RedirectResponse
from fastapi.routing import APIRoute
from starlette.requests import ClientDisconnect

from awa.core.errors import Conflict, NotFound, Unauthorized, ValidationError
from awa.core.units.numbers import whole_number
from awa.toolkit.console import render as console
from awa.toolkit.console.context import form_page_url, url_for
from awa.toolkit.console.mistakes import back_to_form
from awa.toolkit.console.refill import PAGE_FIELD
from awa.toolkit.console.render import PAGE_HEADERS, render
from awa.toolkit.console.sign_in import note_accepted, note_refused
from awa.toolkit.http import errors
from awa.toolkit.http.access import right_of
from awa.toolkit.http.admission import admit
from awa.toolkit.http.context import NeedsDatabase, filtering_as_caller, served
from awa.toolkit.http.fleet import unreachable
from awa.toolkit.http.forms import Form
from awa.toolkit.http.paths import safe_next, site_path

# Changes of more jobs are confirmed by typing their number.

TYPED_ABOVE_JOBS: Final = 1_000
TYPED_FIELD: Final = "typed"
_SEPARATORS: Final = str.maketrans("._'", ",,,")  # a confirmation has no fraction


def must_be_typed(count: int) -> bool:
    """Return whether a change of this many jobs needs the typed number."""
    return count > TYPED_ABOVE_JOBS


def is_confirmed(form: Form, count: int) -> bool:
    """Return whether the number was typed, if it is needed. Separators are allowed."""
    return not must_be_typed(count) or is_typed(form, count)


def is_typed(form: Form, count: int) -> bool:
    """Return whether the number was typed. Separators are allowed."""
    return whole_number(form.get(TYPED_FIELD).translate(_SEPARATORS)) == count


# With the last two, an application's `authenticate` asks the visitor to log in.
_ERROR_HEADERS: Final = frozenset({"retry-after", "allow", "location", "www-authenticate"})

Handler = Callable[[Request], Coroutine[Any, Any, Response]]


class PageRoute(APIRoute):
    """A route that returns a page. Use it as APIRouter(route_class=PageRoute)."""

    def get_route_handler(self) -> Handler:
        handle = super().get_route_handler()
        right = right_of(self.endpoint)

        async def answer(request: Request) -> Response:
            try:
                with filtering_as_caller(request):
                    return await handle(request)
            except (ValidationError, Conflict, NotFound) as refusal:
                if request.method == "POST" and (page := await back_to_form(request, refusal)):
                    return page
                raise

        async def guarded(request: Request) -> Response:
            try:
                await admit(request, right, page=True)
                return note_accepted(request, await answer(request))
            except Unauthorized:
                return note_refused(request, _to_log_in(request))
            except ClientDisconnect:
                raise
            except Exception as error:
                if isinstance(error, NeedsDatabase) and request.method == "GET":
                    path = again(request).removeprefix(site_path(request))
                    return render(request, "choose_database.html", path=path)
                return note_refused(request, error_page(request, error))

        return guarded


def go(request: Request, path: str, *parts: object, notice: str = "", **query: object) -> Response:
    """Redirect after a form, with a notice on the next page. Its later lines are warnings."""
    return go_to(request, url_for(request, path, *parts, **query), notice=notice)


def go_to(request: Request, link: str, *, notice: str = "") -> Response:
    """As `go`, for a link from awa.toolkit.console.context.

    A link to the form's own page keeps that page's search and order, unless it has a query.
    """
    page = _named_page(request) or form_page_url(request)
    if page and page.partition("?")[0] == link:
        link = page
    response = RedirectResponse(link, 303, headers=PAGE_HEADERS)
    if notice:
        if served(request).members and (names := ", ".join(unreachable(request))):
            notice += f" This doesn't apply to {names}, which couldn't be reached."
        console.set_notice(request, response, notice)
    return response


def go_back(request: Request, otherwise: str, *, notice: str) -> Response:
    """As `go_to`, for a button that several pages have: return to the page that it was on."""
    return go_to(request, _named_page(request) or otherwise, notice=notice)


def _named_page(request: Request) -> str | None:
    form = getattr(request.state, "form", None)
    link = form.many(PAGE_FIELD)[:1] if isinstance(form, Form) else []
    is_local = link and safe_next(request, link[0], root=site_path(request)) == link[0]
    return link[0] if is_local else None


def error_page(request: Request, error: Exception) -> Response:
    """Return the page for an error, with the message, status and headers of the API."""
    response = errors.response_to(request, error)
    error = orjson.loads(bytes(response.body))["error"]
    headers = {name: value for name, value in response.headers.items() if name in _ERROR_HEADERS}
    return render(
        request,
        "error.html",
        status=response.status_code,
        headers=headers,
        status_code=response.status_code,
        error=error,
        again=again(request),
    )


def wants_page(request: Request) -> bool:
    """Return whether the client is a browser that expects a page."""
    return "text/html" in request.headers.get("accept", "")


def again(request: Request) -> str:
    """Return the link to the requested page."""
    return request.url.path + (f"?{request.url.query}" if request.url.query else "")


def _to_log_in(request: Request) -> Response:
    """Redirect to the login page, and back afterwards."""
    current_path = again(request) if request.method == "GET" else form_page_url(request)
    return RedirectResponse(
        url_for(request, "/login", next=current_path), 303, headers=PAGE_HEADERS
    )
