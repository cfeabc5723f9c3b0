"""Browser sessions in the database: they work on every server, end everywhere, and reveal
nothing.
"""

import re
from collections.abc import AsyncIterator, Callable
from dataclasses import replace
from typing import Any

import httpx
import pytest
from fastapi import FastAPI
from fastapi.routing import APIRoute
from psycopg import AsyncConnection, sql
from psycopg.conninfo import make_conninfo

from awa.apps.server.app import create_app
from awa.asgi import create_app as create_console
from awa.batch.api import items
from awa.core.db.migrate import migrate
from awa.core.db.pool import Pool, connect, make_pool
from awa.embedded.postgres import Server
from awa.toolkit.http import context, sse
from awa.toolkit.http.access import Right, right_of
from awa.toolkit.http.errors import all_routes
from awa.toolkit.http.sessions import CHECK_INTERVAL_S
from awa.toolkit.http.throttle import ResultCache
from awa.toolkit.http.tokens import hash_token, parse_tokens
from tests.apps.server.logins import OPERATOR, log_in, signed
from tests.fixtures.api import MOVE, TOKENS, NewApi, error_of
from tests.fixtures.maintenance_tasks import maintenance_task
from tests.fixtures.serving import next_named, rest_of, serving, watching

Conn = AsyncConnection[Any]
NewServer = Callable[..., httpx.AsyncClient]


class Clock:
    """A clock that a test sets."""

    now = 1_000.0

    def __call__(self) -> float:
        return self.now


@pytest.fixture
def clock() -> Clock:
    """The clock by which the servers cache sessions."""
    return Clock()


def server(pool: Pool, clock: Clock, **options: Any) -> FastAPI:
    app = create_app(pool, tokens=TOKENS, **options)
    app.state.served.recent = ResultCache(clock=clock)
    return app


@pytest.fixture
def new_server(new_api: NewApi, pool: Pool, clock: Clock) -> NewServer:
    """Start a further server on this database and return a browser that uses it."""
    return lambda **options: new_api(app=server(pool, clock, **options))


async def cookie_of(browser: httpx.AsyncClient, token: str = OPERATOR) -> dict[str, str]:
    """Log in and return the cookie as a header."""
    assert (await log_in(browser, token)).status_code == 204
    return {"Cookie": f"awa_session={browser.cookies['awa_session']}"}


async def log_out(browser: httpx.AsyncClient) -> httpx.Response:
    return await browser.delete("/api/session", headers=await signed(browser))


@pytest.mark.server
@pytest.mark.parametrize("read_only", [False, True])
async def test_session_works_on_all_servers_until_logout(
    *, new_server: NewServer, clock: Clock, read_only: bool
) -> None:
    here, there = new_server(read_only=read_only), new_server()
    cookie, other = await cookie_of(here), await cookie_of(new_server())
    assert (await there.get("/api/queues", headers=cookie)).status_code == 200
    assert (await log_out(here)).status_code == 204
    error_of(await here.get("/api/queues", headers=cookie), 401, "unauthorized")
    clock.now += CHECK_INTERVAL_S
    error_of(await there.get("/api/queues", headers=cookie), 401, "unauthorized")
    assert (await there.get("/api/queues", headers=other)).status_code == 200


@pytest.mark.server
async def test_session_is_looked_up_once_per_interval(
    new_server: NewServer, clock: Clock, conn: Conn
) -> None:
    browser = new_server()
    cookie = await cookie_of(browser)
    assert (await browser.get("/api/queues", headers=cookie)).status_code == 200
    await conn.execute("DELETE FROM awa.http_sessions")
    clock.now += CHECK_INTERVAL_S / 2
    assert (await browser.get("/api/queues", headers=cookie)).status_code == 200
    clock.now += CHECK_INTERVAL_S / 2
    error_of(await browser.get("/api/queues", headers=cookie), 401, "unauthorized")


@pytest.mark.server
async def test_expired_session_is_refused(new_server: NewServer, conn: Conn) -> None:
    browser = new_server()
    await log_in(browser)
    await conn.execute("ALTER TABLE awa.http_sessions DISABLE TRIGGER stamp")
    await conn.execute("UPDATE awa.http_sessions SET expires_at = now()")
    error_of(await browser.get("/api/queues"), 401, "unauthorized")


@pytest.mark.server
@pytest.mark.parametrize(
    "tokens",
    [
        ["root:admin:admin-token-0123456789"],
        ["deploy:operator:another-token-0123456789"],
        [f"deploy:viewer:{OPERATOR}"],
        [f"somebody:operator:{OPERATOR}"],
    ],
    ids=["removed", "replaced", "new role", "new name"],
)
async def test_session_ends_when_its_api_token_changes(
    new_api: NewApi, pool: Pool, clock: Clock, tokens: list[str]
) -> None:
    app = server(pool, clock)
    browser = new_api(app=app)
    await log_in(browser)
    assert (await browser.get("/api/queues")).status_code == 200
    app.state.served.access = replace(app.state.served.access, tokens=parse_tokens(tokens))
    error_of(await browser.get("/api/queues"), 401, "unauthorized")


@pytest.mark.server
async def test_table_contains_no_token(new_server: NewServer, conn: Conn) -> None:
    browser = new_server()
    await log_in(browser)
    found = await (await conn.execute("SELECT s::text FROM awa.http_sessions s")).fetchall()
    ((row,),) = found
    for secret in (browser.cookies["awa_session"], OPERATOR, hash_token(OPERATOR).hex()):
        assert secret not in row
    assert "deploy,operator," in row


@pytest.mark.server
async def test_session_cannot_be_forged_by_writing_to_the_table(
    new_server: NewServer, clock: Clock, conn: Conn
) -> None:
    viewer, admin = new_server(), new_server()
    await log_in(viewer, "viewer-token-0123456789")
    await log_in(admin, "admin-token-0123456789")
    await conn.execute("ALTER TABLE awa.http_sessions DISABLE TRIGGER stamp")
    await conn.execute(
        "UPDATE awa.http_sessions v SET actor = a.actor, role = a.role, api_token_hmac = "
        "a.api_token_hmac "
        "FROM awa.http_sessions a WHERE v.role = 'viewer' AND a.role = 'admin'"
    )
    error_of(await viewer.get("/api/queues"), 401, "unauthorized")
    assert (await admin.get("/api/queues")).status_code == 200


@pytest.mark.server
async def test_ended_session_cannot_be_inserted_again(new_server: NewServer, conn: Conn) -> None:
    browser = new_server()
    cookie = await cookie_of(browser)
    await conn.execute("CREATE TEMP TABLE copied AS TABLE awa.http_sessions")
    await log_out(browser)
    await conn.execute("INSERT INTO awa.http_sessions TABLE copied")
    error_of(await browser.get("/api/queues", headers=cookie), 401, "unauthorized")


@pytest.mark.server
async def test_console_redirects_to_the_login_page_when_the_session_has_ended(
    new_server: NewServer, new_api: NewApi, pool: Pool
) -> None:
    here, console = new_server(), new_api(app=create_console(pool, tokens=TOKENS))
    cookie = await cookie_of(here)
    await log_out(here)
    response = await console.get("/queues", headers=cookie)
    assert (response.status_code, response.headers["location"]) == (303, "/login?next=%2Fqueues")


@pytest.mark.server
async def test_live_stream_ends_with_its_session(
    database_url: str, monkeypatch: pytest.MonkeyPatch, new_server: NewServer
) -> None:
    monkeypatch.setattr(sse, "HEARTBEAT_S", 0.05)
    monkeypatch.setattr(items, "POLL_INTERVAL_S", 3_600)
    here = new_server()
    cookie = await cookie_of(here)
    submitted = await here.post("/api/batch-ops", json=MOVE, headers=await signed(here))
    events_path = f"/api/batch-ops/{submitted.json()['id']}/events"
    async with (
        serving(create_app(database_url, tokens=TOKENS)) as address,
        httpx.AsyncClient(base_url=address, timeout=60, headers=cookie) as client,
        watching(client, events_path) as events,
    ):
        await next_named(events, "comment")
        await log_out(here)
        await rest_of(events)
        assert (await client.get(events_path)).status_code == 401


@pytest.mark.server
async def test_bearer_token_needs_no_session_table(new_server: NewServer, conn: Conn) -> None:
    await conn.execute("DROP TABLE awa.http_sessions")
    bearer = {"Authorization": f"Bearer {OPERATOR}"}
    assert (await new_server().get("/api/queues", headers=bearer)).status_code == 200


@pytest.fixture
async def read_only_pool(
    conn: Conn, database_url: str, request: pytest.FixtureRequest
) -> AsyncIterator[Pool]:
    """A pool that can't write to the database: on a standby, or with a viewer's rights."""
    name = f"viewer_{conn.info.dbname}"
    role = sql.Identifier(name)
    await conn.execute(sql.SQL("CREATE ROLE {}").format(role))
    await conn.execute(sql.SQL("GRANT USAGE ON SCHEMA awa TO {}").format(role))
    await conn.execute(sql.SQL("GRANT SELECT ON ALL TABLES IN SCHEMA awa TO {}").format(role))
    standby = request.param == "standby"
    options = "-c default_transaction_read_only=on" if standby else f"-c role={name}"
    url = make_conninfo(database_url, options=options)
    pool = make_pool(url, min_size=0, max_size=2, timeout_s=60)
    await pool.open()
    yield pool
    await pool.close()
    await conn.execute(sql.SQL("DROP OWNED BY {}").format(role))
    await conn.execute(sql.SQL("DROP ROLE {}").format(role))


@pytest.mark.server
@pytest.mark.parametrize("read_only_pool", ["viewer"], indirect=True)
async def test_change_that_the_database_role_may_not_make_is_forbidden(
    new_api: NewApi, read_only_pool: Pool, clock: Clock
) -> None:
    api = new_api(app=server(read_only_pool, clock))
    bearer = {"Authorization": f"Bearer {OPERATOR}"}
    response = await api.post("/api/queues/email/pause", headers=bearer, json={})
    error = error_of(response, 403, "forbidden")
    assert error["message"] == "the server's database role isn't allowed to do this"
    assert "awa.grant_role" in error["hint"]


@pytest.mark.server
@pytest.mark.parametrize("read_only_pool", ["standby", "viewer"], indirect=True)
async def test_login_on_a_read_only_database_points_to_bearer_tokens(
    new_api: NewApi, new_server: NewServer, read_only_pool: Pool, clock: Clock
) -> None:
    browser = new_api(app=server(read_only_pool, clock))
    error = error_of(await log_in(browser), 403, "read_only")
    assert "Authorization: Bearer" in error["hint"]
    bearer = {"Authorization": f"Bearer {OPERATOR}"}
    assert (await browser.get("/api/queues", headers=bearer)).status_code == 200
    # A session that was created elsewhere works, but can only be ended there.
    cookie = await cookie_of(new_server())
    csrf_token = (await browser.get("/api/session", headers=cookie)).json()["csrf_token"]
    response = await browser.delete("/api/session", headers={**cookie, "X-CSRF-Token": csrf_token})
    error_of(response, 403, "read_only")


@pytest.mark.server
async def test_sessions_return_503_while_the_database_is_away(
    own_server: Server, new_api: NewApi, clock: Clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    url = own_server.url()
    async with await connect(url) as admin:
        await migrate(admin)
    pool = make_pool(url, min_size=0, max_size=2, timeout_s=60)
    await pool.open()
    browser = new_api(app=server(pool, clock))
    await log_in(browser)
    headers = await signed(browser)
    own_server.halt()
    patient = context.CONNECTION_WAIT_S
    monkeypatch.setattr(context, "CONNECTION_WAIT_S", 0.2)
    pool.timeout = 0.2
    clock.now += CHECK_INTERVAL_S
    error_of(await browser.get("/api/capabilities"), 503, "database")
    error_of(await browser.delete("/api/session", headers=headers), 503, "database")
    error_of(await log_in(browser), 503, "database")
    own_server.restart()
    monkeypatch.setattr(context, "CONNECTION_WAIT_S", patient)
    pool.timeout = 60
    assert (await browser.delete("/api/session", headers=headers)).status_code == 204
    await pool.close()


@pytest.mark.server
def test_openapi_lists_503_for_every_route_that_accepts_a_session() -> None:
    app = create_app("postgresql:///nowhere")
    described = app.openapi()["paths"]
    routes = [r for r in all_routes(app) if isinstance(r, APIRoute) and r.include_in_schema]
    protected = [route for route in routes if right_of(route.endpoint) is not Right.OPEN]
    assert len(protected) > 40
    for route in protected:
        path = re.sub(r":\w+}", "}", route.path)
        for method in route.methods or ():
            assert "503" in described[path][method.lower()]["responses"], (method, path)


@pytest.mark.server
async def test_maintenance_deletes_expired_sessions(conn: Conn) -> None:
    await conn.execute(
        "INSERT INTO awa.http_sessions (digest, actor, role, api_token_hmac, expires_at) "
        "SELECT sha256(int4send(n)), 'ada', 'viewer', sha256(''), now() + (n + 0.5) * interval '1 "
        "hour' "
        "FROM generate_series(-2, 2) n"
    )
    assert await maintenance_task("session-retention")(conn) == 2
    assert await maintenance_task("session-retention")(conn) == 0
    found = await conn.execute("SELECT count(*), min(expires_at) > now() FROM awa.http_sessions")
    assert await found.fetchone() == (3, True)
