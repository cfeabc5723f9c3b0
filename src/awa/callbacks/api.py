"""The HTTP API of callbacks.

A signed URL permits one response to one callback until it expires. The signature is in the query,
or in the header X-Awa-Signature. The recorded actor is then `signed`.
"""

from typing import Annotated, Any

from fastapi import Body, Header, Path, Query, Request, Response
from pydantic import BaseModel, Field

from awa.callbacks import service
from awa.core.callback import Action, check_action, check_callback_id
from awa.core.errors import NotFound, ValidationError, invalid_field
from awa.toolkit.fleet import holder_of
from awa.toolkit.http.access import Right, needs
from awa.toolkit.http.context import actor_of, changing, reading, with_etag
from awa.toolkit.http.fleet import select_database
from awa.toolkit.http.openapi import fields_of, problems, shown
from awa.toolkit.http.route import api_router

router = api_router("/api/callbacks", "callbacks")
# The only routes of a server that serves callbacks only.
response_router = api_router("/api/callbacks", "callbacks")

_ID = "0d8f2f8e-4a39-4a7c-9a53-0a4e7b1c9f10"
CallbackId = Annotated[
    str, Path(examples=[_ID], json_schema_extra={"format": "uuid"}, max_length=100)
]
ActionName = Annotated[
    str, Path(examples=["complete"], json_schema_extra={"enum": [str(choice) for choice in Action]})
]
_FIELDS = {
    Action.COMPLETE: {"payload"},
    Action.RESUME: {"payload"},
    Action.FAIL: {"error"},
    Action.RETRY: {"error"},
    Action.HEARTBEAT: {"timeout_seconds"},
}


class CallbackResponse(BaseModel):
    """The data of a response. All fields are optional."""

    model_config = shown({"payload": {"charged": 700}}, {"error": "the card has expired"}, {})

    payload: Any = Field(default=None, description="any JSON, for complete and resume")
    error: str | dict[str, Any] | None = Field(
        default=None,
        description="a string, or an object with `error`, for fail and retry",
    )
    timeout_seconds: float | None = Field(
        default=None,
        description="for heartbeat: the new timeout in seconds from now; the "
        "previous timeout by default",
    )


class CallbackResult(fields_of(service.CallbackResult)):  # type: ignore[misc]
    """The effect of a response."""

    model_config = shown(
        {
            "callback_id": _ID,
            "action": "complete",
            "outcome": "applied",
            "job_id": 41007,
            "state": "completed",
            "expires_at": "2026-06-01T10:30:00Z",
        }
    )


_UNLISTED = "timeout_s waiting_since payload error resolved_at resolved_by applied_at led_to"


class Callback(fields_of(service.Callback, _UNLISTED.split())):  # type: ignore[misc]
    """A callback and its state."""

    model_config = shown(
        {
            "callback_id": _ID,
            "job_id": 41007,
            "attempt": 1,
            "queue": "payments",
            "kind": "charge",
            "registered_at": "2026-06-01T09:30:00Z",
            "timeout_s": 3600,
            "expires_at": "2026-06-01T10:30:00Z",
            "waiting_since": "2026-06-01T09:30:01Z",
            "resolution": None,
            "payload": None,
            "error": None,
            "resolved_at": None,
            "resolved_by": None,
            "applied_at": None,
            "led_to": None,
            "follows_completion": 1,
            "follows_failure": 0,
            "job_state": "waiting_external",
            "waits": True,
        },
        extra="allow",
    )


_NOTHING = CallbackResponse()


@router.get("/{callback_id}", summary="Show", response_model=Callback, responses=problems(404))
@needs(Right.READ)
async def show(request: Request, callback_id: CallbackId) -> Response:
    """Return a callback. Secrets in its payload are hidden."""
    await _select(request, callback_id)
    async with reading(request) as conn:
        callback = await service.get(conn, callback_id)
    return with_etag(request, callback)


@response_router.post(
    "/{callback_id}/{action}",
    summary="Respond",
    response_model=CallbackResult,
    responses=problems(404, 409),
)
@needs(Right.RESPOND)
async def respond(  # noqa: PLR0917 -- each is a parameter of the request
    request: Request,
    callback_id: CallbackId,
    action: ActionName,
    body: Annotated[CallbackResponse, Body()] = _NOTHING,
    expires: Annotated[str | None, Query(description="of a signed URL")] = None,
    signature: Annotated[str | None, Query(description="of a signed URL")] = None,
    x_awa_signature: Annotated[
        str | None, Header(description="alternative to both: expiry, a dot, and the signature")
    ] = None,
) -> service.CallbackResult:
    """Respond to a callback: complete, fail, retry, resume or heartbeat.

    The first response counts. Later ones return 409 with the first.
    """
    checked_action = _action(action)
    await _select(request, callback_id)
    fields = body.model_dump(exclude_unset=True)
    for name in fields.keys() - _FIELDS[checked_action]:
        raise invalid_field(name, f"is not for {checked_action}")
    async with changing(request) as conn:
        return await service.respond(
            conn, callback_id, checked_action, by=actor_of(request).name, **fields
        )


def _action(name: str) -> Action:
    try:
        return check_action(name)
    except ValidationError as problem:
        raise NotFound(f"there is no such action: {problem.message}") from None


async def _select(request: Request, callback_id: str) -> None:
    """Select the callback's database. Raises NotFound if this can't be the id of a callback."""
    try:
        check_callback_id(callback_id)
    except ValidationError:
        raise NotFound(f"there is no callback {callback_id[:40]!r}") from None
    await select_database(request, holder_of(lambda conn: service.get(conn, callback_id)))
