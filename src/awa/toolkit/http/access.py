"""Access rules: the right that a route requires, and who has it.

Each endpoint declares its right with `@needs(Right.…)`; a route without one can't be added.
`admission.py` applies these rules to a request.
"""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from datetime import datetime
from enum import Enum
from typing import Final

from fastapi import Request

from awa.core.callback import Signer
from awa.core.errors import Forbidden, ReadOnly
from awa.toolkit.http.tokens import Actor, Role, TokenTable

# Returns the name and role of the application's user, or None.
Authenticate = Callable[[Request], tuple[str, str] | Awaitable[tuple[str, str] | None] | None]


class Right(Enum):
    """The right that a route requires. PREVIEW only reads, so viewers may use it, even on read-only
    servers.
    """

    OPEN = "open"  # health checks and static files, under any host name
    LOG_IN = "log_in"
    READ = "read"
    PREVIEW = "preview"
    CHANGE = "change"
    RESPOND = "respond"  # to a callback; needs its signature or the CHANGE right
    ADMIN = "admin"


_NEEDED_ROLE: Final = {
    Right.READ: Role.VIEWER,
    Right.PREVIEW: Role.VIEWER,
    Right.CHANGE: Role.OPERATOR,
    Right.RESPOND: Role.OPERATOR,
    Right.ADMIN: Role.ADMIN,
}
_CHANGING: Final = frozenset({Right.CHANGE, Right.RESPOND, Right.ADMIN})


def role_for(right: Right) -> Role | None:
    """Return the lowest role with this right, or None if everybody has it."""
    return _NEEDED_ROLE.get(right)


def needs[Endpoint: Callable[..., object]](right: Right) -> Callable[[Endpoint], Endpoint]:
    """Declare the right that an endpoint requires."""

    def mark(endpoint: Endpoint) -> Endpoint:
        setattr(endpoint, "__awa_right__", right)  # noqa: B010 -- an undeclared attribute
        return endpoint

    return mark


def right_of(endpoint: Callable[..., object]) -> Right:
    """Return the right that `needs` declared. Raises TypeError for an endpoint without one."""
    right = getattr(endpoint, "__awa_right__", None)
    if not isinstance(right, Right):
        raise TypeError(f"{endpoint!r} must declare the right it requires: @needs(Right.…)")
    return right


@dataclass(frozen=True, slots=True)
class Caller:
    """The sender of a request.

    A browser repeats `csrf_token` in every request that isn't a GET. It is empty for callers that
    don't need one. `session_ends_at` is None without a session.
    """

    actor: Actor
    csrf_token: str = ""
    session_ends_at: datetime | None = None


ANONYMOUS: Final = Caller(Actor("anonymous", Role.VIEWER))


@dataclass(frozen=True, slots=True)
class Access:
    """The access rules of one server.

    `allowed_hosts` are its host names in lower case, besides localhost and IP addresses.
    """

    tokens: TokenTable = field(default_factory=TokenTable)
    read_only: bool = False
    allowed_hosts: frozenset[str] = frozenset()
    signer: Signer | None = None
    authenticate: Authenticate | None = None

    def check_right(self, actor: Actor, right: Right) -> None:
        """Raise ReadOnly or Forbidden unless the actor has the right."""
        if right in _CHANGING and self.read_only:
            raise ReadOnly("this server is read-only", hint="it was started with --read-only")
        if actor.role < _NEEDED_ROLE[right]:
            raise Forbidden(
                f"{actor.name!r} has the role {actor.role.label}",
                hint=f"this requires the role {_NEEDED_ROLE[right].label}",
                details={"reason": "role"},
            )
