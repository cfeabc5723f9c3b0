"""Browser sessions as JSON: log in with an API token, show the caller, log out.

The console's login page does the same with a form. Programs don't need a session; they send their
API token as a bearer token.
"""

from datetime import datetime
from typing import Any

from fastapi import Request, Response
from pydantic import BaseModel, Field, StrictStr

from awa.batch.kinds.base import KINDS
from awa.core.settings import VERSION
from awa.toolkit.http import sessions
from awa.toolkit.http.access import Right, needs
from awa.toolkit.http.context import actor_of, caller_of, served
from awa.toolkit.http.openapi import example, problems, shown
from awa.toolkit.http.route import api_router

# What the caller may do here, so that a console can show only that.

capabilities_router = api_router("/api", "server")

_EXAMPLE = {
    "version": VERSION,
    "actor": "deploy",
    "role": "operator",
    "read_only": False,
    "op_kinds": sorted(KINDS),
}


@capabilities_router.get(
    "/capabilities",
    summary="What the caller may do",
    responses=example(_EXAMPLE),
)
@needs(Right.READ)
async def capabilities(request: Request) -> dict[str, Any]:
    """Return the caller, its permissions, and the operation kinds."""
    actor = actor_of(request)
    return {
        "version": VERSION,
        "actor": actor.name,
        "role": actor.role.label,
        "read_only": served(request).access.read_only,
        "op_kinds": sorted(KINDS),
    }


router = api_router("/api/session", "session")


class LogIn(BaseModel):
    """An API token. It is sent in the body so that it doesn't end up in logs or the history."""

    model_config = shown({"token": "a-random-token-of-16-characters-or-more"})

    token: StrictStr = Field(max_length=1_000)


class Caller(BaseModel):
    """The caller of this request."""

    model_config = shown(
        {
            "actor": "deploy",
            "role": "operator",
            "read_only": False,
            "csrf_token": "5f0c2b…",
            "expires_at": "2026-06-01T21:30:00Z",
        }
    )

    actor: str
    role: str
    read_only: bool = Field(
        description="whether the server rejects all changes, regardless of the role"
    )
    csrf_token: str = Field(
        description="required in the header X-CSRF-Token of all requests except GET; empty for a "
        "bearer token"
    )
    expires_at: datetime | None = Field(description="when the session ends; null without a session")


@router.get("", summary="Who am I?", response_model=Caller)
@needs(Right.READ)
async def show_session(request: Request) -> dict[str, Any]:
    """Return the caller and its CSRF token."""
    caller = caller_of(request)
    return {
        "actor": caller.actor.name,
        "role": caller.actor.role.label,
        "read_only": served(request).access.read_only,
        "csrf_token": caller.csrf_token,
        "expires_at": caller.session_ends_at,
    }


@router.post(
    "", summary="Log in", status_code=204, response_class=Response, responses=problems(429)
)
@needs(Right.LOG_IN)
async def log_in(request: Request, body: LogIn) -> Response:
    """Create a session and set its cookie.

    Returns 429 after many unknown tokens.
    """
    response = Response(status_code=204)
    await sessions.log_in(request, response, body.token)
    return response


@router.delete(
    "",
    summary="Log out",
    status_code=204,
    response_class=Response,
)
@needs(Right.READ)
async def log_out(request: Request) -> Response:
    """End the session on all servers of this database."""
    response = Response(status_code=204)
    await sessions.log_out(request, response)
    return response


ROUTERS = (router, capabilities_router)
