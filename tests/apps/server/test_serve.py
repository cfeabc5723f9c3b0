"""The server binds, prints its address, keeps secrets out of its log, and stops."""

import logging
import socket
import sys

import httpx
import pytest

from awa.core.errors import AwaError, ValidationError
from awa.toolkit.sockets import address_of, listen
from tests.fixtures.api import AS_LOCAL, MOVE, TOKENS, local_app
from tests.fixtures.serving import serving


async def test_server_opens_its_own_pool(database_url: str) -> None:
    async with (
        serving(local_app(database_url)) as address,
        httpx.AsyncClient(timeout=60) as client,
    ):
        assert (await client.get(f"{address}/readyz")).status_code == 200
        response = await client.post(f"{address}/api/batch-ops", json=MOVE, headers=AS_LOCAL)
        assert response.status_code == 201
        assert "server" not in response.headers


async def test_server_starts_without_the_database() -> None:
    app = local_app("postgresql://nobody@127.0.0.1:1/nowhere")
    async with serving(app) as address, httpx.AsyncClient(timeout=60) as client:
        assert (await client.get(f"{address}/healthz")).status_code == 200


async def test_foreign_host_name_is_refused(database_url: str) -> None:
    async with (
        serving(local_app(database_url)) as address,
        httpx.AsyncClient(timeout=60) as client,
    ):
        headers = {"Host": "evil.example"}
        response = await client.get(f"{address}/api/batch-ops", headers=headers)
        assert response.status_code == 403


async def test_tokens_are_not_logged(database_url: str, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.DEBUG)
    token = "operator-token-0123456789"
    app = local_app(database_url, tokens=TOKENS)
    async with serving(app) as address, httpx.AsyncClient(timeout=60) as client:
        logging.getLogger("httpx").disabled = True  # the client's own log is not tested
        headers = {"Authorization": f"Bearer {token}"}
        assert (await client.get(f"{address}/api/batch-ops", headers=headers)).status_code == 200
        await client.get(f"{address}/api/batch-ops?token={token}")
        logging.getLogger("httpx").disabled = False
    ours = [one for one in caplog.records if not one.name.startswith(("httpx", "httpcore"))]
    assert any("GET /api/batch-ops 200 deploy" in one.getMessage() for one in ours)
    assert [one for one in ours if token in one.getMessage()] == []


def test_port_in_use_is_reported_with_a_hint() -> None:
    with listen("127.0.0.1", 0) as taken:
        port = taken.getsockname()[1]
        with pytest.raises(AwaError, match=rf"127\.0\.0\.1\D+{port}: Address already in") as caught:
            listen("127.0.0.1", port)
        assert "another port" in str(caught.value.hint)


def test_invalid_host_is_reported() -> None:
    with pytest.raises(AwaError, match="no such host"):
        listen("no such host", 0)
    with pytest.raises(ValidationError, match="port"):
        listen("127.0.0.1", 70_000)


def test_printed_address_can_be_opened() -> None:
    with listen("0.0.0.0", 0) as listener:
        assert address_of(listener) == f"http://localhost:{listener.getsockname()[1]}"
    if socket.has_ipv6:
        with listen("::1", 0) as listener:
            assert address_of(listener) == f"http://[::1]:{listener.getsockname()[1]}"


@pytest.mark.parametrize("change", ["attribute", "module"])
async def test_server_runs_without_connection_limits_on_an_unknown_uvicorn(
    change: str, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    if change == "attribute":
        monkeypatch.setattr("awa.apps.server.connections.H11Protocol", lambda **_: object())
    else:
        monkeypatch.delattr("awa.apps.server.connections", raising=False)
        monkeypatch.setitem(sys.modules, "awa.apps.server.connections", None)
    app = local_app("postgresql://nobody@127.0.0.1:1/nowhere")
    async with serving(app) as address, httpx.AsyncClient(timeout=60) as client:
        assert (await client.get(f"{address}/healthz")).status_code == 200
    assert "can't limit the connections of uvicorn" in caplog.text
