"""An identity provider that only publishes its keys, and a console that trusts it."""

import json
import time
from contextlib import asynccontextmanager, contextmanager
from functools import cache
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Event, Thread

import httpx
import jwt
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

from awa.asgi import create_app
from awa.contrib import oidc

USER = "user@example.test"
DISCOVERY = "/.well-known/openid-configuration"


@cache
def private_key(owner, family):
    match family:
        case "RS" | "PS":
            return rsa.generate_private_key(public_exponent=65537, key_size=2048)
        case "ES":
            return ec.generate_private_key(ec.SECP256R1())
        case "Ed":
            return ed25519.Ed25519PrivateKey.generate()
        case "HS":
            return "x" * 32
    return None


def published_key(owner, algorithm="RS256", **fields):
    key = private_key(owner, algorithm[:2])
    public = key if algorithm == "HS256" else key.public_key()
    entry = jwt.get_algorithm_by_name(algorithm).to_jwk(public, as_dict=True)
    return entry | {"kid": owner} | fields


@cache
def signing_key(owner, algorithm):
    if (key := private_key(owner, algorithm[:2])) is None:
        return None
    return jwt.PyJWK(jwt.get_algorithm_by_name(algorithm).to_jwk(key, as_dict=True), algorithm)


def sign(claims, signer="first", algorithm="RS256", header=None):
    """Return a token. A claim that is None is left out."""
    payload = json.dumps({name: value for name, value in claims.items() if value is not None})
    header = {"kid": signer} if header is None else header
    return jwt.PyJWS().encode(payload.encode(), signing_key(signer, algorithm), algorithm, header)


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.server.requests.append(self.path)
        self.server.responding.wait()
        document = self.server.documents.get(self.path)
        if isinstance(document, str):
            self.send_response(302)
            self.send_header("Location", document)
        else:
            self.send_response(500 if document is None else 200)
        self.end_headers()
        if isinstance(document, bytes):
            self.wfile.write(document)
        elif isinstance(document, dict):
            self.wfile.write(json.dumps(document).encode())


class Provider(ThreadingHTTPServer):
    """Serves `documents` by path. A string is a redirect, and None an error."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.documents = {DISCOVERY: {"issuer": self.url, "jwks_uri": f"{self.url}/keys"}}
        self.requests = []
        self.responding = Event()
        self.responding.set()
        self.publish(published_key("first"))

    def publish(self, *keys):
        self.documents["/keys"] = {"keys": keys}

    def token(self, signer="first", algorithm="RS256", header=None, **changes):
        claims = {"iss": self.url, "aud": "console", "exp": time.time() + 3600, "sub": "u-17"}
        claims |= {"email": USER, "email_verified": True, "groups": ["awa-admins"]}
        return sign(claims | changes, signer, algorithm, header)


@contextmanager
def running_provider():
    with Provider() as provider:
        Thread(target=provider.serve_forever, args=[0.01]).start()
        try:
            yield provider
        finally:
            provider.responding.set()
            provider.shutdown()
            oidc._verifier_for.cache_clear()  # the next provider may get the same port


@asynccontextmanager
async def console(database_url, authenticate):
    """Yield a function that sends a token to a console."""
    app = create_app(database_url, authenticate=authenticate)

    async def send(token, path="/api/capabilities", **headers):
        return await http.get(path, headers={"authorization": f"Bearer {token}"} | headers)

    async with (
        app.router.lifespan_context(app),
        httpx.AsyncClient(transport=httpx.ASGITransport(app), base_url="http://localhost") as http,
    ):
        yield send
