"""Every caller, with every method, on every route of the API and the console.

The expected roles follow from the method, with the exceptions listed here, and not from the routes'
own declarations. So a new route with the wrong right fails this test.
"""

import logging
import re

import httpx
import pytest

from awa.apps.server.app import create_app
from awa.core.errors import Conflict
from awa.toolkit.http.context import ServerContext
from awa.toolkit.http.errors import all_routes
from awa.toolkit.http.middleware import LOG_MAX_LINES_PER_MINUTE
from awa.toolkit.http.sessions import COOKIE, begin_temporary
from tests.fixtures.api import REMOTE, TOKENS, NewApi

CALLERS = ("stranger", "viewer", "operator", "admin")
METHODS = ("GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS")
EXCEPTIONS = {
    "stranger": r"GET /(healthz|readyz|login|static/.*)|POST /(login|api/session)",
    "viewer": r"POST /(api/(batch-ops|rules|cron)/.*preview|logout|theme|operations/new/(list|check))|DELETE /api/session",
    "operator": r"GET /(queue/(drain|limits)|cron/remove)",
    "admin": r"DELETE /api/batch-ops|POST /api/dlq/purge|\w+ /dead-letters/purge.*",
}


def lowest_caller(method: str, path: str) -> int:
    default = "viewer" if method == "GET" else "operator"
    listed = (
        name for name, routes in EXCEPTIONS.items() if re.fullmatch(routes, f"{method} {path}")
    )
    return CALLERS.index(next(listed, default))


def outcome(response: httpx.Response) -> str:
    if response.status_code == 401 or (
        response.headers.get("location", "").startswith(("/login", "/db/eu/login"))
        and "set-cookie" not in response.headers
    ):
        return "login"
    return {403: "forbidden", 405: "unsupported", 500: "error"}.get(
        response.status_code, "admitted"
    )


@pytest.mark.sample(4)
@pytest.mark.parametrize(
    ("caller", "way"),
    [
        *((one, "token") for one in CALLERS),
        *((one, "session") for one in CALLERS[1:]),
        ("admin", "read-only"),
        ("stranger", "/db/eu"),
        ("viewer", "/db/eu"),
        ("operator", "fleet"),
    ],
)
async def test_each_route_admits_exactly_its_roles(
    new_api: NewApi, monkeypatch: pytest.MonkeyPatch, caller: str, way: str
) -> None:
    def stop(*_args: object, **_options: object) -> None:
        raise Conflict("the request has reached the database")

    monkeypatch.setattr(ServerContext, "transaction", stop)
    monkeypatch.setattr("awa.toolkit.http.sse.STREAM_MAX_S", 0)  # a fleet streams without databases
    url, prefix = "postgresql:///nowhere", way if way.startswith("/") else ""
    database = {"eu": url} if prefix or way == "fleet" else url
    app = create_app(database, tokens=TOKENS, read_only=way == "read-only")
    api = new_api(app=app, token=None if caller == "stranger" or way == "session" else caller)
    rank = 1 if way == "read-only" else CALLERS.index(caller)
    routes, context = all_routes(app), app.state.served
    paths = {re.sub(r"{.*?}", "1", route.path) for route in routes}
    assert len(paths) > 70
    wrong = []
    for path in sorted(paths):
        supported = {m for r in routes if r.path_regex.match(path) for m in r.methods or ()}
        for method in METHODS:
            like = method.replace("HEAD", "GET")
            if way == "session" and not context.temporary_sessions:  # also after the logout
                token = begin_temporary(context, TOKENS.tokens[rank - 1].actor, 3600)
                (session,) = context.temporary_sessions.values()
                api.headers.update(
                    {"Cookie": f"{COOKIE}={token}", "X-CSRF-Token": session.csrf_token}
                )
            if like not in supported:
                if way != "token":
                    continue
                expected = "unsupported"
            elif rank >= lowest_caller(like, path):
                expected = "admitted"
            else:
                expected = "forbidden" if rank else "login"
            if (found := outcome(await api.request(method, prefix + path))) != expected:
                wrong.append(f"{method} {path}: {found}, not {expected}")
    assert not wrong, "\n".join(wrong)


async def test_refusals_are_logged_with_their_actor_and_cannot_flood_the_log(
    new_api: NewApi, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.WARNING, "awa.api")
    app = create_app("postgresql:///nowhere", tokens=TOKENS)
    stranger = new_api(app=app)
    for _ in range(LOG_MAX_LINES_PER_MINUTE + 10):
        await stranger.get("/api/batch-ops")
    await new_api(app=app, token="viewer", peer=REMOTE).post("/api/batch-ops/hold")
    assert len(caplog.messages) == LOG_MAX_LINES_PER_MINUTE + 1
    assert re.fullmatch(r"POST /api/batch-ops/hold 403 grafana .* 192.0.2.7", caplog.messages[-1])
