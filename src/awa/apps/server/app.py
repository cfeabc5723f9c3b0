"""The ASGI application: the HTTP API and the console.

With a URL, the app opens and closes its own pool. If the database is down, the server starts anyway
and returns 503 until it is back.
"""

from collections.abc import AsyncIterator, Iterable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from functools import cache

from fastapi import APIRouter, FastAPI, Request, Response
from fastapi.exceptions import RequestValidationError
from starlette.exceptions import HTTPException
from starlette.routing import BaseRoute

from awa.apps.server import reference, schedules, session_api, session_pages
from awa.apps.server.startup_check import run_startup_check
from awa.batch.api import items, operations
from awa.batch.pages import lists, missing_databases, new, undo
from awa.batch.pages import operation as pages
from awa.callbacks import api as callbacks
from awa.core.callback import Signer
from awa.core.db.pool import Pool, Url
from awa.core.errors import AwaError, invalid_field
from awa.core.formats.tables import CSV, NDJSON
from awa.core.settings import VERSION, Settings
from awa.cron import api as cron
from awa.cron import pages as cron_pages
from awa.dead_letters import api as dead_letters
from awa.dead_letters import pages as dead_letters_pages
from awa.jobs import pages as jobs
from awa.jobs.api import export
from awa.jobs.api import routes as jobs_api
from awa.jobs.causes import api as causes
from awa.monitoring import api as monitoring
from awa.monitoring import pages as monitoring_pages
from awa.queues import api as queues
from awa.queues import pages as queues_pages
from awa.releases import api as releases
from awa.releases import pages as releases_pages
from awa.rules import api as rules
from awa.rules import pages as rules_pages
from awa.timeline import api as timeline
from awa.timeline import pages as timeline_pages
from awa.toolkit.connector import Connector
from awa.toolkit.console import assets
from awa.toolkit.console.pages import error_page, wants_page
from awa.toolkit.http import admission, errors, openapi
from awa.toolkit.http.access import Access, Authenticate
from awa.toolkit.http.context import ServerContext
from awa.toolkit.http.errors import response_to
from awa.toolkit.http.middleware import OuterMiddleware
from awa.toolkit.http.origin import host_name
from awa.toolkit.http.paths import SelectDatabase
from awa.toolkit.http.tokens import TokenTable, tokens_from_environment
from awa.workflows import api as workflows

_API = (
    # Routes are tried in order. Unauthenticated ones come first, so they are the cheapest to match.
    *session_api.ROUTERS,
    *monitoring.ROUTERS,
    operations.router,
    items.router,
    rules.router,
    export.router,  # before /api/jobs/{id}
    causes.router,
    jobs_api.router,
    callbacks.router,
    workflows.router,
    queues.router,
    dead_letters.router,
    cron.router,
    schedules.router,
    timeline.router,
    releases.router,
    reference.router,
)
_PAGES = (
    assets.router,
    session_pages.router,
    reference.page_router,
    monitoring_pages.router,
    jobs.router,
    queues_pages.router,
    cron_pages.router,
    dead_letters_pages.router,
    new.router,  # before /operations/{id}
    lists.router,
    undo.router,
    missing_databases.router,
    pages.router,
    rules_pages.router,
    timeline_pages.router,
    releases_pages.router,
)
# Included in every app. With `callbacks_only`, there is nothing else.
_CALLBACKS_ONLY = (callbacks.response_router, monitoring.alive)


def create_app(
    database: Pool | Url | Mapping[str, Pool | Url],
    *,
    tokens: TokenTable | None = None,
    authenticate: Authenticate | None = None,
    read_only: bool = False,
    allowed_hosts: Iterable[str] = (),
    settings: Settings | None = None,
    callbacks_only: bool = False,
) -> FastAPI:
    """Create the HTTP API and the web console as one ASGI application.

    Users need a token, or must be accepted by `authenticate`. With neither configured, nobody can
    log in.

    Args:
        database: A connection pool, or a URL for which the application opens its own pool. For a
            fleet, pass a mapping of names to pools or URLs.
        tokens: The accepted API tokens. Defaults to the tokens configured in the environment.
        authenticate: A synchronous or async function that receives the request, and returns
            `(name, role)` for a user of your application, or None.
        read_only: Refuse changes, whatever the user's role.
        allowed_hosts: Host names to accept in addition to AWA_ALLOWED_HOSTS.
        settings: The settings to use instead of the `AWA_*` environment variables.
        callbacks_only: Serve only the callback endpoints and `/healthz`.

    Returns:
        A FastAPI application, which you can serve directly or mount in your own.

    Raises:
        ValidationError: If an argument or a setting is invalid.
    """
    if authenticate is not None and not callable(authenticate):
        raise invalid_field(
            "authenticate", f"must be a function, got {type(authenticate).__name__}"
        )
    run_startup_check(authenticate)
    settings = settings or Settings.from_env()
    access = Access(
        tokens_from_environment() if tokens is None else tokens,
        read_only=read_only,
        allowed_hosts=_host_names(allowed_hosts, settings),
        signer=Signer.of(settings.callback_secret),
        authenticate=authenticate,
    )
    app = FastAPI(
        title="Awa",
        version=VERSION,
        openapi_url=None,
        docs_url=None,
        redoc_url=None,
        redirect_slashes=False,
        lifespan=_opened,
    )
    app.state.served = _served(database, access, settings)
    app.router.routes.extend(_routes(callbacks_only))
    errors.install(app)
    if not callbacks_only:
        for kind in (AwaError, RequestValidationError, HTTPException):
            app.add_exception_handler(kind, _on_error)
    openapi.describe(app)
    if isinstance(database, Mapping):
        app.add_middleware(SelectDatabase, frozenset(database))
    app.add_middleware(OuterMiddleware, None if callbacks_only else _on_error)
    return app


def _host_names(allowed_hosts: Iterable[str], settings: Settings) -> frozenset[str]:
    """Return the server's host names. Each may be given with a port or as a URL."""
    listed = (settings.allowed_hosts or "").replace(",", " ").split()
    hosts = filter(None, (*allowed_hosts, *listed, settings.callback_url))
    return frozenset(host_name(host.split("://")[-1].partition("/")[0]) for host in hosts)


@cache
def _routes(callbacks_only: bool) -> Sequence[BaseRoute]:
    """Return the routes. All apps share them, because preparing them takes half a second."""
    routers = _CALLBACKS_ONLY if callbacks_only else (*_CALLBACKS_ONLY, *_API, *_PAGES)
    # The middleware can return 414 on every route.
    combined = APIRouter(responses=openapi.problems(414))
    for router in routers:
        combined.include_router(router)
    return tuple(combined.routes)


def _served(
    database: Pool | Url | Mapping[str, Pool | Url],
    access: Access,
    settings: Settings,
    name: str | None = None,
) -> ServerContext:
    if isinstance(database, Mapping):
        members = {
            name: _served(source, access, settings, name) for name, source in database.items()
        }
        return ServerContext(access, settings, members=members)
    connector = Connector(database, settings=settings)
    connector.private = True
    connector.fail_fast = name is not None
    return ServerContext(access, settings, connector, name=name)


@asynccontextmanager
async def _opened(app: FastAPI) -> AsyncIterator[None]:
    served: ServerContext = app.state.served
    for context in served.members.values() or [served]:
        await context.pool()
    try:
        yield
    finally:
        await served.close()


async def _on_error(request: Request, error: Exception) -> Response:
    """Return an error page to browsers, and the API's error object to programs.

    Of the API's endpoints, pages link only to the downloads.
    """
    is_download = request.url.path.endswith((f".{CSV.suffix}", f".{NDJSON.suffix}"))
    if not (wants_page(request) and (is_download or isinstance(error, HTTPException))):
        return response_to(request, error)
    with suppress(AwaError, HTTPException):  # the page names the caller if there is one
        await admission.authenticate(request)
    return error_page(request, error)
