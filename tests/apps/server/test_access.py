"""Access checks that happen before a request's body is read."""

from collections.abc import Mapping

import pytest
from fastapi import Request

from awa.apps.server.app import create_app
from awa.core.errors import Forbidden, ReadOnly, Unauthorized
from awa.core.settings import Settings
from awa.toolkit.http.access import Access, Right, needs, right_of
from awa.toolkit.http.admission import admit
from awa.toolkit.http.context import actor_of
from awa.toolkit.http.origin import is_loopback
from awa.toolkit.http.tokens import Actor
from tests.fixtures.api import LOCAL, REMOTE, TOKENS, local_app, local_cookies

APP = local_app("postgresql:///nowhere")
SESSION = f"awa_session={local_cookies(APP)['awa_session']}".encode()


def request(
    method: str = "POST",
    *,
    client: tuple[str, int] | None = LOCAL,
    token: str | None = None,
    host: str = "localhost:8080",
    headers: Mapping[str, str] | None = None,
    has_session: bool = True,
) -> Request:
    raw = [(b"host", host.encode())]
    if token is not None:
        raw.append((b"authorization", f"Bearer {token}-token-0123456789".encode()))
    elif headers and has_session:  # a browser
        raw.append((b"cookie", SESSION))
    raw += [(name.encode(), value.encode()) for name, value in (headers or {}).items()]
    scope = {
        "type": "http",
        "method": method,
        "path": "/",
        "query_string": b"",
        "client": client,
        "headers": raw,
    }
    return Request(scope)


async def admitted(access: Access, request: Request, right: Right) -> Actor:
    """Return the actor that a server with these rules admits."""
    APP.state.served.access = access
    request.scope["app"] = APP
    await admit(request, right)
    return actor_of(request)


async def refusal(access: Access, request: Request, right: Right) -> str:
    """Return the reason why a server with these rules refuses the request with Forbidden."""
    with pytest.raises(Forbidden) as refused:
        await admitted(access, request, right)
    assert refused.value.details is not None
    return str(refused.value.details["reason"])


@pytest.mark.parametrize("client", [LOCAL, ("::1", 1), REMOTE, None])
async def test_server_without_tokens_admits_nobody(client: tuple[str, int] | None) -> None:
    with pytest.raises(Unauthorized):
        await admitted(Access(), request("GET", client=client), Right.READ)


@pytest.mark.parametrize("client", [LOCAL, REMOTE])
@pytest.mark.parametrize(
    "host", ["evil.example", "localhost.evil.example:80", "10.0.0.1.example", "", "localhost:1@a"]
)
async def test_unknown_host_names_are_refused(host: str, client: tuple[str, int]) -> None:
    received = request("GET", host=host, client=client, token="admin")
    for right in set(Right) - {Right.OPEN}:
        assert await refusal(Access(TOKENS), received, right) == "host"


@pytest.mark.parametrize(
    "host", ["192.0.2.1:80", "[::1]:8080", "LOCALHOST:1", "a.example:443", "b.example."]
)
async def test_addresses_and_configured_host_names_are_accepted(host: str) -> None:
    settings = Settings(allowed_hosts="A.example, https://b.example:8443/ops")
    app = create_app("postgresql:///nowhere", tokens=TOKENS, settings=settings)
    await admitted(app.state.served.access, request(host=host, token="viewer"), Right.READ)


async def test_origin_may_differ_from_the_host_behind_a_proxy_but_not_by_its_port() -> None:
    access = Access(allowed_hosts=frozenset({"awa.example"}))
    headers = {"origin": "http://awa.example:81"}
    await admitted(access, request("GET", host="127.0.0.1:8080", headers=headers), Right.READ)
    other_port = request("GET", host="awa.example:82", headers=headers)
    assert await refusal(access, other_port, Right.READ) == "foreign"


@pytest.mark.parametrize(
    "headers",
    [
        {"origin": "https://evil.example"},
        {"origin": "http://localhost:3000"},
        {"origin": "null"},
        {"sec-fetch-site": "cross-site"},
        {"sec-fetch-site": "same-site"},
    ],
)
@pytest.mark.parametrize(
    ("method", "right"), [("GET", Right.READ), ("POST", Right.PREVIEW), ("POST", Right.CHANGE)]
)
async def test_other_websites_can_neither_read_nor_write(
    headers: dict[str, str], method: str, right: Right
) -> None:
    assert await refusal(Access(), request(method, headers=headers), right) == "foreign"


@pytest.mark.parametrize("site", ["cross-site", "same-site"])
async def test_links_on_other_websites_can_be_followed(site: str) -> None:
    link = {"sec-fetch-site": site, "sec-fetch-mode": "navigate", "sec-fetch-dest": "document"}
    await admitted(Access(), request("GET", headers=link), Right.READ)
    for frame in ({**link, "sec-fetch-dest": "iframe"}, {**link, "sec-fetch-mode": "no-cors"}):
        assert await refusal(Access(), request("GET", headers=frame), Right.READ) == "foreign"
    assert await refusal(Access(), request("POST", headers=link), Right.CHANGE) == "foreign"


async def test_own_page_with_a_hidden_origin_is_accepted() -> None:
    """A strict referrer policy sets Origin to null. Sec-Fetch-Site takes precedence."""
    headers = {"origin": "null", "sec-fetch-site": "same-origin"}
    await admitted(Access(), request("GET", headers=headers), Right.READ)


async def test_bearer_tokens_work_from_any_origin() -> None:
    foreign = request(token="operator", client=REMOTE, headers={"origin": "https://x.example"})
    assert (await admitted(Access(TOKENS), foreign, Right.CHANGE)).name == "deploy"


@pytest.mark.parametrize(
    "right", [Right.READ, Right.PREVIEW, Right.CHANGE, Right.RESPOND, Right.ADMIN]
)
async def test_server_with_tokens_requires_a_known_one(right: Right) -> None:
    basic = request(headers={"authorization": "Basic cm9vdDpyb290"}, has_session=False)
    for received in (request(), request(token="unknown"), basic):
        with pytest.raises(Unauthorized):
            await admitted(Access(TOKENS), received, right)


@pytest.mark.parametrize(
    ("token", "allowed"),
    [
        ("viewer", {Right.READ, Right.PREVIEW}),
        ("operator", {Right.READ, Right.PREVIEW, Right.CHANGE, Right.RESPOND}),
        ("admin", {Right.READ, Right.PREVIEW, Right.CHANGE, Right.RESPOND, Right.ADMIN}),
    ],
)
async def test_each_role_has_exactly_its_rights(token: str, allowed: set[Right]) -> None:
    for right in set(Right) - {Right.OPEN, Right.LOG_IN}:
        if right in allowed:
            await admitted(Access(TOKENS), request(token=token), right)
        else:
            assert await refusal(Access(TOKENS), request(token=token), right) == "role"


async def test_read_only_server_refuses_changes_by_admins_and_allows_previews() -> None:
    access = Access(TOKENS, read_only=True)
    for right in (Right.CHANGE, Right.ADMIN):
        with pytest.raises(ReadOnly):
            await admitted(access, request(token="admin"), right)
    await admitted(access, request(token="viewer"), Right.PREVIEW)


def test_endpoint_without_a_declared_right_raises() -> None:
    async def undeclared() -> None: ...

    with pytest.raises(TypeError, match="needs"):
        right_of(undeclared)

    assert right_of(needs(Right.CHANGE)(undeclared)) is Right.CHANGE


@pytest.mark.parametrize(
    "host", ["127.0.0.1.evil.example", "localhostx", "0.0.0.0", "10.0.0.1", "::"]
)
def test_names_and_addresses_that_resemble_loopback_are_not(host: str) -> None:
    assert not is_loopback(host)
