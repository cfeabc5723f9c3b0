"""Single sign-on: `awa serve --authenticate awa.contrib.oidc:authenticate`.

A proxy such as oauth2-proxy signs the user in, and passes on the provider's ID token. Anybody who
reaches the console's port can send headers, so only the signed content of that token counts.

`verifier.py` checks the token with a key from `keys.py`, which keeps what `discovery.py` has
fetched. `users.py` turns its claims into a name and a role. See docs/reference/sign-on.md.
"""

from __future__ import annotations

from functools import lru_cache
from importlib.util import find_spec
from typing import TYPE_CHECKING

from fastapi import Request

from awa.apps.server.startup_check import checked_by
from awa.contrib.oidc.settings import Variables, parse_settings, read_variables
from awa.core.errors import AwaError, install_hint

if TYPE_CHECKING:
    from awa.contrib.oidc.verifier import Verifier

__all__ = ["authenticate"]


@lru_cache(maxsize=1)
def _verifier_for(variables: Variables) -> Verifier:
    """Return the verifier without contacting the provider, which may be down at the start."""
    if not (find_spec("jwt") and find_spec("cryptography")):
        raise AwaError("single sign-on needs PyJWT and cryptography", hint=install_hint("oidc"))
    from awa.contrib.oidc.verifier import Verifier

    return Verifier(parse_settings(variables))


def _verifier() -> Verifier:
    return _verifier_for(read_variables())


@checked_by(_verifier)
async def authenticate(request: Request) -> tuple[str, str] | None:
    """Identify a user by the OpenID Connect ID token in `Authorization: Bearer`.

    Pass this function to `awa serve --authenticate` or `create_app`, which check its settings:
    `AWA_OIDC_ISSUER`, `AWA_OIDC_CLIENT_ID`, `AWA_OIDC_ROLES` and `AWA_OIDC_NAME_CLAIM`.

    Args:
        request: The request to the console or the HTTP API.

    Returns:
        The user's name and role, or None without a valid ID token.

    Raises:
        Forbidden: If the token is valid, but gives the user no name or no role.
        HTTPException: With status 503, if the provider's keys aren't available.
    """
    scheme, _, token = request.headers.get("authorization", "").partition(" ")
    if scheme.lower() != "bearer":
        return None
    return await _verifier().identify(token.strip())
