"""The console with the deployment's function admits only valid ID tokens of known groups."""

import json
import runpy
import time
from functools import cache, partial
from http.server import HTTPServer, SimpleHTTPRequestHandler
from threading import Thread

import httpx
import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import rsa

from awa.asgi import create_app
from tests.deployment.variants import DEPLOY

USER = "user@example.test"


@cache
def key_of(owner):
    return rsa.generate_private_key(public_exponent=65537, key_size=2048)


@pytest.fixture
def issuer(tmp_path):
    """A provider that only publishes its key."""
    handler = partial(SimpleHTTPRequestHandler, directory=tmp_path)
    with HTTPServer(("127.0.0.1", 0), handler) as server:
        url = f"http://127.0.0.1:{server.server_port}"
        key = jwt.algorithms.RSAAlgorithm.to_jwk(key_of("provider").public_key(), as_dict=True)
        (tmp_path / "keys").write_text(json.dumps({"keys": [key | {"kid": "current"}]}))
        discovery = tmp_path / ".well-known/openid-configuration"
        discovery.parent.mkdir()
        discovery.write_text(json.dumps({"jwks_uri": f"{url}/keys"}))
        Thread(target=server.serve_forever, args=[0.01]).start()
        yield url
        server.shutdown()


@pytest.fixture
async def present(issuer, database_url, monkeypatch, caplog):
    """Send a token with changed claims to the console. A claim that is None is left out."""
    monkeypatch.setenv("OIDC_ISSUER", issuer)
    monkeypatch.setenv("OIDC_CLIENT_ID", "console")
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    authenticate = runpy.run_path(str(DEPLOY / "app/sso.py"))["authenticate"]
    app = create_app(database_url, authenticate=authenticate)
    valid = {"iss": issuer, "aud": "console", "exp": time.time() + 3600, "email": USER}
    valid |= {"email_verified": True, "groups": ["awa-admins"]}

    async def send(signer="provider", algorithm="RS256", key_id="current", **changes):
        claims = {name: value for name, value in (valid | changes).items() if value is not None}
        key = {"RS256": key_of(signer), "HS256": "x" * 32, "none": None}[algorithm]
        token = jwt.encode(claims, key, algorithm, headers={"kid": key_id})
        response = await http.get("/api/capabilities", headers={"Authorization": f"Bearer {token}"})
        assert token not in caplog.text + response.text
        return response

    transport = httpx.ASGITransport(app, raise_app_exceptions=False)
    async with (
        app.router.lifespan_context(app),
        httpx.AsyncClient(transport=transport, base_url="http://localhost") as http,
    ):
        yield send


async def test_user_gets_the_highest_role_of_their_groups(present):
    groups = ["sales"]
    for role in ("viewer", "operator", "admin"):
        groups.append(f"awa-{role}s")
        caller = (await present(groups=groups)).json()
        assert (caller["actor"], caller["role"]) == (USER, role)


async def test_invalid_tokens_are_refused(present):
    for change in (
        {"exp": time.time() - 60},
        {"exp": None},
        {"nbf": time.time() + 3600},
        {"aud": "another-client"},
        {"aud": None},
        {"iss": "https://another.example.test"},
        {"iss": None},
        {"email": None},
        {"signer": "somebody else"},
        {"key_id": "unknown"},
        {"algorithm": "none"},
        {"algorithm": "HS256"},
    ):
        assert (await present(**change)).status_code == 401, change


async def test_user_without_a_known_group_learns_which_are_needed(present):
    for groups in (None, [], ["sales"], "former-awa-admins"):
        response = await present(groups=groups)
        assert (response.status_code, "awa-viewers" in response.text) == (403, True), groups


async def test_unverified_address_is_refused(present):
    for verified in (None, False, "false"):
        assert (await present(email_verified=verified)).status_code == 403, verified


async def test_requests_fail_until_the_provider_has_its_keys_again(present, tmp_path):
    moved = (tmp_path / "keys").rename(tmp_path / "moved")
    assert (await present()).is_server_error
    moved.rename(tmp_path / "keys")
    assert (await present()).status_code == 200
