"""Fetch a provider's signing keys from the address in its discovery document."""

from http.client import HTTPException
from typing import Any, Final
from urllib.error import HTTPError
from urllib.parse import urlsplit
from urllib.request import HTTPRedirectHandler, ProxyHandler, Request, build_opener

import jwt
import orjson

from awa.contrib.oidc.settings import DISCOVERY_PATH, is_secure
from awa.core.settings import VERSION
from awa.toolkit.http.origin import is_loopback

SOCKET_TIMEOUT_S: Final = 5
DOCUMENT_MAX_BYTES: Final = 1_000_000
# Only public-key algorithms: anybody could sign with a published secret.
ALGORITHMS: Final = (
    *("RS256", "RS384", "RS512", "PS256", "PS384", "PS512"),
    *("ES256", "ES384", "ES512", "EdDSA"),
)

Keys = dict[str | None, jwt.PyJWK]


class ProviderError(Exception):
    """The provider's keys couldn't be fetched. The message is safe to log."""


class _NoRedirects(HTTPRedirectHandler):
    """Turns redirects into errors, because urllib would follow them from HTTPS to HTTP."""

    def redirect_request(self, *_args: object, **_options: object) -> None:
        return None


def fetch_keys(issuer: str) -> Keys:
    """Return the signing keys by their ID. Blocks, and raises ProviderError."""
    url = _find_keys_url(issuer)
    entries = _fetch_object(url).get("keys")
    if not isinstance(entries, list):
        raise ProviderError(f"{url} has no list of keys")
    signing_keys = [key for entry in entries if (key := _signing_key(entry))]
    keys = {key.key_id: key for key in signing_keys}
    if len(signing_keys) == 1:  # then tokens needn't name it
        keys[None] = signing_keys[0]
    return keys


def _find_keys_url(issuer: str) -> str:
    document = _fetch_object(issuer.rstrip("/") + DISCOVERY_PATH)
    if document.get("issuer", issuer) != issuer:
        raise ProviderError(f"AWA_OIDC_ISSUER must equal its issuer, {document['issuer']!r:.200}")
    url = document.get("jwks_uri")
    if not isinstance(url, str) or not is_secure(url, allow_loopback=_is_local(issuer)):
        raise ProviderError(f"jwks_uri must be an HTTPS URL, got {url!r:.200}")
    return url


def _fetch_object(url: str) -> dict[str, Any]:
    # Through a proxy, a request for the loopback interface would cross the network unprotected.
    opener = build_opener(_NoRedirects, ProxyHandler({} if _is_local(url) else None))
    request = Request(url, headers={"Accept": "application/json", "User-Agent": f"awa/{VERSION}"})
    try:
        with opener.open(request, timeout=SOCKET_TIMEOUT_S) as response:
            document = orjson.loads(response.read(DOCUMENT_MAX_BYTES))
    except HTTPError as error:
        error.close()
        raise ProviderError(f"{url} returned status {error.code}") from None
    except (OSError, HTTPException, ValueError) as error:
        raise ProviderError(f"reading {url} failed with {error!r:.300}") from None
    if not isinstance(document, dict):
        raise ProviderError(f"{url} didn't return a JSON object")
    return document


def _is_local(url: str) -> bool:
    return is_loopback(urlsplit(url).hostname or "")


def _signing_key(entry: object) -> jwt.PyJWK | None:
    """Return the key, or None for an unusable one, which RFC 7517 says to ignore."""
    if not isinstance(entry, dict) or entry.get("use", "sig") != "sig":
        return None
    if not isinstance(entry.get("kid", ""), str):
        return None
    try:
        key = jwt.PyJWK(entry)
    except jwt.PyJWTError, KeyError, NotImplementedError, TypeError, ValueError:
        return None
    return key if key.algorithm_name in ALGORITHMS else None
