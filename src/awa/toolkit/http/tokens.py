"""API tokens: their holders and roles.

The server reads tokens from the environment variable `AWA_API_TOKENS` or from the file that
`AWA_API_TOKENS_FILE` names, one per line (commas separate them in the variable, too):

    grafana:viewer:q7Wz…
    deploy:operator:sha256:9f86d081884c…

The first line contains the token itself, the second one its SHA-256 digest, as printed by `printf
%s "$TOKEN" | sha256sum`.

Only the SHA-256 digests are kept in memory. Look-ups compare all of them in constant time, so that
response times reveal nothing. Error messages give the line number and never part of a token.
"""

import hashlib
import hmac
import os
import re
import secrets
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from enum import IntEnum
from pathlib import Path

from awa.core.errors import FieldProblem, Unauthorized, ValidationError
from awa.core.formats.files import File
from awa.core.logs import NAME, Log, warn_if_exposed

TOKEN_MIN_CHARS = 16
TOKEN_MAX_CHARS = 1_000
ACTOR_MAX_CHARS = 100
TOKENS_MAX = 1_000
TOKENS_FILE_MAX_CHARS = 1_000_000

_ACTOR = re.compile(r"[A-Za-z0-9][A-Za-z0-9._@/+-]*")
_DIGEST = re.compile(r"[0-9a-fA-F]{64}")
_SHAPE = "name:role:token or name:role:sha256:<64 hex digits>"


class Role(IntEnum):
    """The rights of a token. Each role includes the ones before it."""

    VIEWER = 1
    OPERATOR = 2
    ADMIN = 3

    @property
    def label(self) -> str:
        """The role as it is written everywhere outside Python."""
        return self.name.lower()


@dataclass(frozen=True, slots=True)
class Actor:
    """The sender of a request. Operations record `name` as `submitted_by`."""

    name: str
    role: Role


LOCAL_ACTOR = Actor("local", Role.ADMIN)


@dataclass(frozen=True, slots=True)
class Token:
    """An API token's holder, and the SHA-256 digest of the token.

    A `temporary` token ends with its server. Only such a token is accepted in a login link.
    """

    actor: Actor
    digest: bytes
    temporary: bool = False


@dataclass(frozen=True, slots=True)
class TokenTable:
    """The API tokens that a server accepts."""

    tokens: tuple[Token, ...] = ()

    def __bool__(self) -> bool:
        return bool(self.tokens)

    def find(self, presented: str) -> Token:
        """Return the entry for a token, or raise Unauthorized."""
        digest = hash_token(presented.strip()[: TOKEN_MAX_CHARS + 1])
        matching: Token | None = None
        for token in self.tokens:
            if hmac.compare_digest(token.digest, digest):
                matching = token
        # A listed hash may be the hash of a short token, or of an unset variable.
        if matching is None or len(presented.strip()) < TOKEN_MIN_CHARS:
            raise Unauthorized(
                "the API token is unknown",
                hint="ask the administrator of this server for a token",
            )
        return matching


def hash_token(token: str) -> bytes:
    """Return the SHA-256 digest under which a token is stored."""
    return hashlib.sha256(token.encode("utf-8", "surrogatepass")).digest()


def temporary_token() -> tuple[str, TokenTable]:
    """Create the admin token of a server without configured ones. Returns it and its table."""
    secret = secrets.token_hex(24)
    return secret, TokenTable((Token(LOCAL_ACTOR, hash_token(secret), temporary=True),))


def parse_tokens(lines: Iterable[str], *, source: str = "tokens") -> TokenTable:
    """Parse token lines. Blank lines and lines that begin with `#` are ignored.

    Raises a ValidationError that gives `source` and the line number, but no part of the token.
    """
    tokens: list[Token] = []
    for number, line in enumerate(lines, start=1):
        text = line.strip()
        if text and not text.startswith("#"):
            tokens.append(_parse_line(text, f"{source}, line {number}"))
    _check_together(tokens, source)
    return TokenTable(tuple(tokens))


def tokens_from_environment(environ: Mapping[str, str] | None = None) -> TokenTable:
    """Read the tokens of `AWA_API_TOKENS_FILE` and `AWA_API_TOKENS` together."""
    environ = os.environ if environ is None else environ
    tokens: list[Token] = []
    if file := environ.get("AWA_API_TOKENS_FILE"):
        tokens += _read_file(file).tokens
    if text := environ.get("AWA_API_TOKENS"):
        lines = text.replace(",", "\n").splitlines()
        tokens += parse_tokens(lines, source="AWA_API_TOKENS").tokens
    _check_together(tokens, "AWA_API_TOKENS and AWA_API_TOKENS_FILE")
    return TokenTable(tuple(tokens))


def _read_file(path: str) -> TokenTable:
    # The variable may hold a token by mistake, which must not be shown.
    is_path = os.path.exists(path) or ":" not in path  # noqa: PTH110 -- Path raises for a long text
    name = f"{path} (AWA_API_TOKENS_FILE)" if is_path else "AWA_API_TOKENS_FILE"
    text = File(path, "AWA_API_TOKENS_FILE", name=name).text(TOKENS_FILE_MAX_CHARS)
    warn_if_exposed(Path(path), "the API tokens")
    table = parse_tokens(text.rstrip("\x1a").split("\n"), source=name)
    if not table:
        Log(NAME).warning("there are no tokens in %s", name)
    return table


def _parse_line(text: str, where: str) -> Token:
    name, role_name, secret, *_ = (part.strip() for part in [*text.split(":", 2), "", ""])
    role = Role.__members__.get(role_name.upper())
    if not secret:
        raise _refuse(where, f"must have the form {_SHAPE}")
    if not _ACTOR.fullmatch(name) or len(name) > ACTOR_MAX_CHARS:
        raise _refuse(
            where,
            f"the name must be 1 to {ACTOR_MAX_CHARS} letters, digits or . _ @ / + -, and begin "
            "with a letter or digit",
        )
    if role is None:
        raise _refuse(where, "the role must be one of viewer, operator, admin")
    return Token(Actor(name, role), _digest_of(secret, where))


def _digest_of(secret: str, where: str) -> bytes:
    marker, _, digest = secret.partition(":")
    if marker == "sha256" or (marker.lower() == "sha256" and _DIGEST.fullmatch(digest)):
        if not _DIGEST.fullmatch(digest):
            raise _refuse(where, "sha256: must be followed by 64 hex digits")
        return bytes.fromhex(digest)
    if not TOKEN_MIN_CHARS <= len(secret) <= TOKEN_MAX_CHARS:
        raise _refuse(
            where,
            f"the token must have {TOKEN_MIN_CHARS} to {TOKEN_MAX_CHARS} characters; generate a "
            "random one",
        )
    if not secret.isascii() or not secret.isprintable() or " " in secret:
        raise _refuse(where, "a token consists of printable ASCII characters without spaces")
    return hash_token(secret)


def _check_together(tokens: list[Token], source: str) -> None:
    """Refuse a token with two holders, and a name with two roles.

    A name may have several tokens.
    """
    if len(tokens) > TOKENS_MAX:
        raise _refuse(source, f"contains more than {TOKENS_MAX} tokens")
    roles: dict[str, Role] = {}
    holders: dict[bytes, str] = {}
    for token in tokens:
        name = token.actor.name
        role = token.actor.role
        if roles.setdefault(name, role) is not role:
            raise _refuse(source, f"{name!r} appears with two roles")
        if holders.setdefault(token.digest, name) != name:
            raise _refuse(source, f"{holders[token.digest]!r} and {name!r} share one token")


def _refuse(where: str, reason: str) -> ValidationError:
    return ValidationError(f"{where}: {reason}", fields=(FieldProblem(where, reason),))
