"""Browser sessions: login, cookie, CSRF token, rate limit and logout."""

import logging
import re
from typing import Any

import httpx
import pytest

from awa.apps.server.app import create_app
from awa.core.db.pool import Pool
from awa.core.settings import Settings
from awa.toolkit.http.throttle import FAILURES_AT_ONCE
from tests.apps.server.logins import OPERATOR, PAGE, log_in, signed
from tests.fixtures.api import LOCAL_TOKEN, MOVE, REMOTE, TOKENS, NewApi, error_of


@pytest.fixture
def browser(new_api: NewApi) -> httpx.AsyncClient:
    """A remote browser on a server with API tokens. It keeps cookies."""
    return new_api(tokens=TOKENS, peer=REMOTE)


async def test_login_gives_the_role_of_the_token(browser: httpx.AsyncClient) -> None:
    assert (await browser.get("/api/batch-ops")).status_code == 401
    assert (await log_in(browser)).status_code == 204
    found = (await browser.get("/api/session", headers=PAGE)).json()
    assert (found["actor"], found["role"], found["read_only"]) == ("deploy", "operator", False)
    assert found["expires_at"]
    response = await browser.post("/api/batch-ops", json=MOVE, headers=await signed(browser))
    assert (response.status_code, response.json()["submitted_by"]) == (201, "deploy")


async def test_cookie_has_the_documented_attributes(browser: httpx.AsyncClient) -> None:
    cookie = (await log_in(browser)).headers["set-cookie"]
    assert re.fullmatch(
        r"awa_session=[\w.-]+; HttpOnly; Max-Age=43200; Path=/; SameSite=lax", cookie
    )


@pytest.mark.parametrize("how", ["scheme", "proxy"])
async def test_cookie_is_secure_over_https(browser: httpx.AsyncClient, how: str) -> None:
    url = "https://localhost:8080/api/session" if how == "scheme" else "/api/session"
    headers = {"X-Forwarded-Proto": "https"} if how == "proxy" else {}
    response = await browser.post(url, json={"token": OPERATOR}, headers=headers)
    assert response.headers["set-cookie"].endswith("; Secure")


async def test_session_lifetime_is_a_setting(new_api: NewApi) -> None:
    short = Settings.from_env({}, session_hours=0.5)
    cookie = (await log_in(new_api(tokens=TOKENS, settings=short))).headers["set-cookie"]
    assert "; Max-Age=1800;" in cookie


@pytest.mark.parametrize(
    "wrong", ["viewer-token-012345678", "", " ", "x" * 1_000, "é" * 20, OPERATOR + "x"]
)
async def test_unknown_token_is_refused(browser: httpx.AsyncClient, wrong: str) -> None:
    response = await log_in(browser, wrong)
    error_of(response, 401, "unauthorized")
    assert "set-cookie" not in response.headers
    assert response.headers["www-authenticate"]


async def test_copied_cookie_is_refused_after_logout(
    browser: httpx.AsyncClient,
) -> None:
    await log_in(browser)
    kept = browser.cookies["awa_session"]
    response = await browser.delete("/api/session", headers=await signed(browser))
    assert response.status_code == 204
    assert "Max-Age=0" in response.headers["set-cookie"]
    assert "awa_session" not in browser.cookies
    again = await browser.get("/api/batch-ops", headers={"Cookie": f"awa_session={kept}"})
    error_of(again, 401, "unauthorized")


async def test_bearer_token_takes_precedence_over_a_cookie(browser: httpx.AsyncClient) -> None:
    await log_in(browser)
    bearer = {"Authorization": "Bearer viewer-token-0123456789"}
    found = (await browser.get("/api/session", headers=bearer)).json()
    assert (found["actor"], found["csrf_token"], found["expires_at"]) == ("grafana", "", None)


@pytest.mark.parametrize("header", ["Basic YTpi", "Bearer id.token.of-a-proxy", "Bearer", ""])
async def test_session_counts_beside_a_proxys_header_and_needs_its_csrf_token(
    browser: httpx.AsyncClient, header: str
) -> None:
    browser.headers["authorization"] = header
    assert (await browser.get("/api/session")).status_code == 401
    await log_in(browser)
    assert (await browser.get("/rules")).status_code == 200
    own = await signed(browser)
    for reason, headers in ("csrf", PAGE), ("foreign", own | {"Sec-Fetch-Site": "cross-site"}):
        refused = await browser.post("/api/batch-ops", json=MOVE, headers=headers)
        assert error_of(refused, 403, "forbidden")["details"]["reason"] == reason
    response = await browser.post("/api/batch-ops", json=MOVE, headers=own)
    assert response.json()["submitted_by"] == "deploy"


async def test_login_link_and_logout_need_no_stored_session(
    api: httpx.AsyncClient, pool: Pool
) -> None:
    del api.headers["authorization"]
    assert (await api.get("/login?token=wrong")).status_code == 401
    assert (await api.get(f"/login?token={LOCAL_TOKEN}")).headers["location"] == "/"
    async with pool.connection() as conn:
        assert (await conn.execute("SELECT FROM awa.http_sessions")).rowcount == 0
    copied = {"Cookie": f"awa_session={api.cookies['awa_session']}"}
    assert (await api.delete("/api/session", headers=await signed(api))).status_code == 204
    assert (await api.get("/api/session", headers=copied)).status_code == 401


async def test_permanent_token_is_refused_in_a_login_link(browser: httpx.AsyncClient) -> None:
    response = await browser.get(f"/login?token={OPERATOR}")
    assert (response.status_code, dict(browser.cookies)) == (401, {})
    assert OPERATOR not in response.text


CHANGES: list[tuple[str, str, Any]] = [
    ("POST", "/api/batch-ops", MOVE),
    ("POST", "/api/batch-ops/preview", MOVE),
    ("DELETE", "/api/session", None),
]


@pytest.mark.parametrize(("method", "path", "body"), CHANGES)
async def test_changes_need_the_csrf_token_of_the_session(
    new_api: NewApi, pool: Pool, method: str, path: str, body: Any
) -> None:
    app = create_app(pool, tokens=TOKENS)
    browser, other = new_api(app=app), new_api(app=app)
    await log_in(browser)
    await log_in(other, "admin-token-0123456789")
    for headers in (
        {},
        PAGE,
        {**PAGE, "X-CSRF-Token": ""},
        {**PAGE, "X-CSRF-Token": "made-up"},
        {**PAGE, "X-CSRF-Token": browser.cookies["awa_session"]},
        await signed(other),
    ):
        response = await browser.request(method, path, json=body, headers=headers)
        assert error_of(response, 403, "forbidden")["details"] == {"reason": "csrf"}
    right = await browser.request(method, path, json=body, headers=await signed(browser))
    assert right.is_success


FOREIGN = [
    {"Origin": "https://evil.example"},
    {"Origin": "null"},
    {"Origin": "http://localhost:3000"},
    {"Sec-Fetch-Site": "cross-site"},
    {"Sec-Fetch-Site": "same-site", "Origin": "http://localhost:8080"},
]


@pytest.mark.parametrize("foreign", FOREIGN)
async def test_other_websites_cannot_use_a_session(
    browser: httpx.AsyncClient, foreign: dict[str, str]
) -> None:
    await log_in(browser)
    token = (await signed(browser))["X-CSRF-Token"]
    for method, path, body in (*CHANGES, ("GET", "/api/batch-ops", None)):
        headers = {**foreign, "X-CSRF-Token": token}
        response = await browser.request(method, path, json=body, headers=headers)
        assert error_of(response, 403, "forbidden")["details"] == {"reason": "foreign"}


@pytest.mark.parametrize("foreign", FOREIGN)
async def test_other_websites_cannot_log_in(
    browser: httpx.AsyncClient, foreign: dict[str, str]
) -> None:
    response = await browser.post("/api/session", json={"token": OPERATOR}, headers=foreign)
    assert error_of(response, 403, "forbidden")["details"] == {"reason": "foreign"}
    assert "set-cookie" not in response.headers


async def test_many_unknown_tokens_block_further_logins_from_the_same_address(
    new_api: NewApi, pool: Pool
) -> None:
    app = create_app(pool, tokens=TOKENS)
    guesser, other = new_api(app=app, peer=REMOTE), new_api(app=app, peer=("192.0.2.8", 1))
    for _ in range(FAILURES_AT_ONCE):
        assert (await log_in(guesser, "a-wrong-token-0123456789")).status_code == 401
    response = await log_in(guesser)
    wait_s = error_of(response, 429, "too_many")["details"]["retry_after_s"]
    assert 0 < wait_s <= int(response.headers["retry-after"]) <= 30
    assert (await log_in(other)).status_code == 204
    bearer = {"Authorization": f"Bearer {OPERATOR}"}
    assert (await guesser.get("/api/batch-ops", headers=bearer)).status_code == 200


async def test_rate_limit_tells_clients_of_a_local_proxy_apart(new_api: NewApi, pool: Pool) -> None:
    app = create_app(pool, tokens=TOKENS)
    proxied = new_api(app=app)
    for _ in range(FAILURES_AT_ONCE):
        await proxied.post(
            "/api/session",
            json={"token": "a-wrong-token-0123456789"},
            headers={"X-Forwarded-For": "10.0.0.1, 198.51.100.1"},
        )
    for last, status in (("198.51.100.1", 429), ("198.51.100.2", 204)):
        response = await proxied.post(
            "/api/session", json={"token": OPERATOR}, headers={"X-Forwarded-For": last}
        )
        assert response.status_code == status
    direct = new_api(app=app, peer=REMOTE)
    for number in range(FAILURES_AT_ONCE):
        await direct.post(
            "/api/session",
            json={"token": "a-wrong-token-0123456789"},
            headers={"X-Forwarded-For": f"10.0.0.{number}"},
        )
    assert (await log_in(direct)).status_code == 429


async def test_tokens_appear_in_no_response_and_no_log(
    browser: httpx.AsyncClient, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.DEBUG)
    wrong = "a-wrong-token-0123456789"
    logging.getLogger("httpx").disabled = True  # the client's own log is not tested
    responses = [
        await log_in(browser, wrong),
        await log_in(browser),
        await browser.post("/api/session", json={"token": wrong, "tokne": wrong}),
        await browser.post("/api/session", json={"token": [wrong]}),
        await browser.post("/api/session", content=f'{{"token": "{wrong}'),
        await browser.get("/api/batch-ops", params={"token": wrong}),
        await browser.get("/api/batch-ops", headers={"Authorization": f"Bearer {wrong}"}),
        await browser.get("/api/batch-ops", headers={"Authorization": f"Basic {wrong}"}),
    ]
    logging.getLogger("httpx").disabled = False
    texts = [one.text + str(one.headers) for one in responses]
    texts += [one.getMessage() for one in caplog.records if one.name.startswith("awa")]
    cookie = browser.cookies["awa_session"]
    assert [one for one in texts if wrong in one or OPERATOR in one] == []
    assert [one for one in texts if cookie in one and "set-cookie" not in one] == []
    logins = [one for one in texts if "192.0.2.7" in one and "/api/" not in one]
    assert ["deploy" in one for one in logins] == [False, True]
    assert "rejected" in logins[0]


async def test_sessions_respect_roles_and_read_only(new_api: NewApi) -> None:
    for token, options, code in (
        ("admin-token-0123456789", {"read_only": True}, "read_only"),
        ("viewer-token-0123456789", {}, "forbidden"),
    ):
        browser = new_api(tokens=TOKENS, **options)
        await log_in(browser, token)
        headers = await signed(browser)
        response = await browser.post("/api/batch-ops", json=MOVE, headers=headers)
        error_of(response, 403, code)
        preview = await browser.post("/api/batch-ops/preview", json=MOVE, headers=headers)
        assert preview.status_code == 200


async def test_mounted_app_reads_the_tokens_of_the_environment(
    new_api: NewApi, pool: Pool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("AWA_API_TOKENS", f"deploy:operator:{OPERATOR}")
    assert (await log_in(new_api(app=create_app(pool)))).status_code == 204
