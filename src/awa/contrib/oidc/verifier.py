"""Check that an ID token is current, and that the provider has issued it for this console."""

from typing import Final

import jwt

from awa.contrib.oidc.discovery import ALGORITHMS
from awa.contrib.oidc.keys import KeyCache
from awa.contrib.oidc.settings import OidcSettings
from awa.contrib.oidc.users import Claims, describe_claims, user_of
from awa.core.logs import Log

CLOCK_SKEW_S: Final = 10
# PyJWT lets Python's own errors through for some malformed tokens, such as a list in `exp`.
_TOKEN_ERRORS: Final = (jwt.PyJWTError, OverflowError, RecursionError, TypeError, ValueError)

log = Log("awa.api")


class UnknownKeyError(jwt.InvalidTokenError):
    """The provider publishes no usable key with the token's key ID."""


class Verifier:
    """Verifies the ID tokens of one provider and client."""

    def __init__(self, settings: OidcSettings) -> None:
        self._settings = settings
        self._keys = KeyCache(settings.issuer)

    async def identify(self, token: str) -> tuple[str, str] | None:
        """Return the user's name and role, or None if the token is invalid."""
        try:
            claims = await self._verify(token)
        except _TOKEN_ERRORS as error:
            # The error's message may quote the token.
            cause = type(error).__name__
            log.warning("refused a bearer token with %s; %s", cause, self._describe(token))
            return None
        return user_of(claims, self._settings)

    async def _verify(self, token: str) -> Claims:
        header = jwt.get_unverified_header(token)
        if header.get("alg") not in ALGORITHMS:
            raise jwt.InvalidAlgorithmError
        key = await self._keys.find(header.get("kid"))
        if key is None:
            raise UnknownKeyError
        client_id = self._settings.client_id
        claims: Claims = jwt.decode(
            token,
            key,
            algorithms=[key.algorithm_name],
            issuer=self._settings.issuer,
            audience=client_id,
            leeway=CLOCK_SKEW_S,
            options={"require": ["exp"]},
        )
        # The token of another client may list this console as a further audience.
        if claims.get("azp", client_id) != client_id:
            raise jwt.InvalidAudienceError
        return claims

    def _describe(self, token: str) -> str:
        try:
            claims = jwt.decode(token, options={"verify_signature": False})
        except _TOKEN_ERRORS:
            return "it isn't an ID token"
        names = [self._settings.name_claim, "sub", "iss", "aud", "azp", "iat", "exp"]
        return f"its unverified claims are {describe_claims(claims, names)}"
