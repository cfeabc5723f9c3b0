"""A mounted console uses its application's login, with roles and the protection of forms."""

import threading
from contextlib import AsyncExitStack
from secrets import token_hex
from unittest.mock import Mock

import httpx
import pytest
from fastapi import FastAPI, HTTPException

import awa
from awa.asgi import create_app
from tests.fixtures.api import TOKENS

PAUSE = "/api/queues/email/pause"
USERS = {"zoe": ("Zoë Martin", "operator"), "max": ("max", "operator"), "vi": ("vi", "viewer")}


async def by_header(request):
    return USERS.get(request.headers.get("authorization", "").removeprefix("Bearer "))


def in_thread(request):
    assert threading.current_thread() is not threading.main_thread()
    return USERS["zoe"]


@pytest.fixture
async def visit(database_url):
    """Return a function that starts a server, and returns a browser for it."""
    async with AsyncExitStack() as stack:

        async def browser(user="zoe", authenticate=by_header):
            app, console = (
                FastAPI(),
                create_app(database_url, tokens=TOKENS, authenticate=authenticate),
            )
            app.mount("/ops", console)
            await stack.enter_async_context(console.router.lifespan_context(console))
            web = httpx.AsyncClient(
                transport=httpx.ASGITransport(app),
                base_url="http://localhost/ops",
                headers={"authorization": f"Bearer {user}"} if user else {},
            )
            return await stack.enter_async_context(web)

        yield browser


async def csrf(web):
    return {"x-csrf-token": (await web.get("/api/session")).json()["csrf_token"]}


@pytest.mark.parametrize("authenticate", [by_header, in_thread, lambda request: by_header(request)])  # noqa: PLW0108
async def test_any_process_records_a_change_under_the_users_name(visit, database_url, authenticate):
    first, second = await visit("zoe", authenticate), await visit("zoe", authenticate)
    page, token = await first.get("/"), await csrf(first)
    assert "Zoë Martin" in page.text
    assert token["x-csrf-token"] in page.text
    second.cookies = first.cookies
    async with awa.AsyncClient(database_url) as client:
        await client.insert({}, kind="mail", queue="email")
        assert (await second.post(PAUSE, headers=token)).status_code == 200
        assert [event["actor"] for event in await client.list_events()] == ["Zoë Martin"]


async def test_change_needs_the_role_the_own_token_and_the_own_site(visit):
    async def refusal(web, headers):
        return (await web.post(PAUSE, headers=headers)).json()["error"]["details"]["reason"]

    zoe, viewer = await visit(), await visit("vi")
    token = await csrf(zoe)
    assert await refusal(viewer, await csrf(viewer)) == "role"
    assert await refusal(zoe, {}) == "csrf"
    assert await refusal(zoe, token | {"authorization": "Bearer max"}) == "csrf"
    assert await refusal(await visit(), token) == "csrf"
    assert await refusal(zoe, token | {"sec-fetch-site": "same-site"}) == "foreign"


async def test_visitor_without_a_login_is_asked_for_one(visit):
    web = await visit(None)
    assert (await web.get("/api/queues")).status_code == 401
    assert "login of its application" in (await web.get("/", follow_redirects=True)).text


async def test_application_redirects_to_its_login_unless_there_is_an_api_token(visit):
    def redirect(request):
        raise HTTPException(303, headers={"Location": "/sign-in"})

    response = await (await visit(None, redirect)).get("/queues")
    assert (response.status_code, response.headers["location"]) == (303, "/sign-in")
    program = await visit("viewer-token-0123456789", redirect)
    assert (await program.get("/api/session")).json()["role"] == "viewer"


@pytest.mark.parametrize("result", [True, "ab", ("zoe", "root"), ("", "admin"), (7, "admin")])
async def test_invalid_result_admits_nobody_and_is_logged(visit, caplog, result):
    web = await visit("zoe", lambda request: result)
    assert (await web.get("/api/queues")).status_code == 500
    assert "TypeError: authenticate" in caplog.text


@pytest.mark.parametrize("path", ["/", "/api/queues", "/api/stats/events", "/metrics"])
async def test_error_refuses_the_request_and_is_logged_without_tokens(visit, caplog, path):
    def failing(request):
        raise RuntimeError("no keys") from ValueError(dict(request.headers))

    short, cookie, assertion = token_hex(5), token_hex(8), token_hex(20)
    web = await visit(short, failing)
    response = await web.get(path, headers={"cookie": f"sso={cookie}", "x-jwt": assertion})
    assert (response.status_code, "no keys" in response.text) == (500, False)
    assert "RuntimeError: no keys" in caplog.text
    assert [token for token in (short, cookie, assertion) if token in caplog.text] == []
    for check in ("/healthz", "/readyz"):
        assert (await web.get(check)).status_code == 200


@pytest.mark.parametrize("later", [None, RuntimeError("expired"), HTTPException(401)])
async def test_event_stream_ends_when_the_user_is_no_longer_accepted(visit, monkeypatch, later):
    monkeypatch.setattr("awa.toolkit.http.sse.HEARTBEAT_S", 0.01)
    authenticate = Mock(side_effect=[USERS["zoe"], later])
    response = await (await visit("zoe", authenticate)).get("/api/stats/events")
    assert (response.status_code, authenticate.call_count) == (200, 2)
