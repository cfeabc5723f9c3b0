"""Single sign-on: `awa serve --authenticate sso:authenticate`.

oauth2-proxy signs the user in, and passes on the provider's ID token. Anybody who reaches the
console's port can send headers, so only the signed content of that token counts.
"""

import json
import logging
import os
from functools import cache
from typing import Any
from urllib.request import urlopen

import jwt
from fastapi import HTTPException, Request

ISSUER = os.environ["OIDC_ISSUER"]
CLIENT_ID = os.environ["OIDC_CLIENT_ID"]
# A member of several groups gets the first of their roles.
ROLES = {"awa-admins": "admin", "awa-operators": "operator", "awa-viewers": "viewer"}
PROVIDER_TIMEOUT_S = 5
CLOCK_SKEW_S = 10

log = logging.getLogger(__name__)


def authenticate(request: Request) -> tuple[str, str] | None:
    """Return the user's e-mail address and role, or None without a valid ID token."""
    scheme, _, token = request.headers.get("authorization", "").partition(" ")
    claims = verified_claims(token) if scheme.lower() == "bearer" else None
    if claims is None:
        return None
    # Users who could choose any address could approve their own requests.
    if claims.get("email_verified") is not True:
        raise HTTPException(403, "your identity provider hasn't verified your e-mail address")
    groups = claims.get("groups")
    for group, role in ROLES.items():
        if isinstance(groups, list) and group in groups:
            return claims["email"], role
    raise HTTPException(403, f"you need to be in one of these groups: {', '.join(ROLES)}")


def verified_claims(token: str) -> dict[str, Any] | None:
    """Return the claims of a current token that the provider has issued for this console."""
    try:
        key_id = jwt.get_unverified_header(token).get("kid", "")
        return jwt.decode(
            token,
            provider_keys().get_signing_key(key_id).key,
            algorithms=["RS256"],
            issuer=ISSUER,
            audience=CLIENT_ID,
            leeway=CLOCK_SKEW_S,
            options={"require": ["exp", "email"]},
        )
    except jwt.PyJWKClientConnectionError:
        raise  # an outage, which Awa logs before it refuses the request
    except jwt.PyJWTError as error:
        # The error's message may quote the token.
        log.warning("Refused a bearer token: %s", type(error).__name__)
        return None


@cache
def provider_keys() -> jwt.PyJWKClient:
    """Find the provider's keys on first use, so that the console starts while it is down."""
    address = f"{ISSUER.rstrip('/')}/.well-known/openid-configuration"
    with urlopen(address, timeout=PROVIDER_TIMEOUT_S) as response:
        return jwt.PyJWKClient(json.load(response)["jwks_uri"], timeout=PROVIDER_TIMEOUT_S)
