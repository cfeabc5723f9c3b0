"""The HTTP API of workflows."""

from typing import Any

from fastapi import APIRouter, Request, Response
from pydantic import BaseModel, Field, StrictStr

from awa.toolkit.http.access import Right, needs
from awa.toolkit.http.context import actor_of, changing, reading, with_etag
from awa.toolkit.http.openapi import AUTHORIZED, fields_of, problems, shown
from awa.toolkit.http.route import Cursor, GuardedRoute, JobId, Limit, job_number, mask_of
from awa.workflows import read, signals

router = APIRouter(
    prefix="/api/workflows", route_class=GuardedRoute, tags=["workflows"], responses=AUTHORIZED
)

_WAIT = {"description": "Waiting for the signal approved", "signals": ["approved"], "until": None}
_STEP = {"key": "receive:approved#1", "name": "approved", "type": "signal", "state": "waiting"}


class Workflow(fields_of(read.WorkflowDetail)):  # type: ignore[misc]
    """A workflow with its latest steps."""

    model_config = shown(
        {
            "id": 41007,
            "kind": "fulfil",
            "state": "scheduled",
            "waits_for": _WAIT | {"children": 0, "open_children": 0},
            "blocked_by": [],
            "dead_letters": [],
            "continued": 0,
            "total_steps": 1,
            "steps": [
                _STEP
                | {
                    "branches": [],
                    "recorded_at": "2026-06-01T09:30:00Z",
                    "ended_at": None,
                    "child_events": [],
                }
                | dict.fromkeys(("until", "value", "error", "sent_by", "children", "note"))
            ],
            "next_cursor": None,
            "unreceived_signals": [],
            "copies": [],
        }
    )


class NewSignal(BaseModel):
    """A signal for `awa.receive`."""

    model_config = shown({"name": "approved", "payload": {"by": "ada"}})

    name: StrictStr
    payload: Any = Field(default=None, description="any JSON")
    idempotency_key: StrictStr | None = Field(
        default=None, description="later signals with the same name and key are ignored"
    )


class SentSignal(fields_of(signals.SentSignal)):  # type: ignore[misc]
    """A signal that has been stored."""

    model_config = shown({"id": 88, "job_id": 41007, "name": "approved", "warnings": []})

    warnings: list[str] = Field(description="not empty if the job isn't waiting for this signal")


@router.get("/{id}", summary="Show", response_model=Workflow, responses=problems(404))
@needs(Right.READ)
async def show_workflow(
    request: Request, id: JobId, limit: Limit = read.PAGE_STEPS, cursor: Cursor = None
) -> Response:
    """Return the steps of a workflow and what it waits for.

    Secrets are hidden, and values above 4 KiB are left out.
    """
    async with reading(request) as conn:
        mask = mask_of(request)
        workflow = await read.get(conn, job_number(id), limit=limit, cursor=cursor, mask=mask)
    return with_etag(request, workflow)


@router.post(
    "/{id}/signals",
    summary="Send a signal",
    status_code=201,
    response_model=SentSignal,
    responses=problems(404, 409, 413, 415),
)
@needs(Right.CHANGE)
async def send_signal(request: Request, id: JobId, body: NewSignal) -> signals.SentSignal:
    """Send a signal, which is kept until the workflow receives it. 409 if it has ended."""
    async with changing(request) as conn:
        actor = actor_of(request).name
        return await signals.send_as_operator(
            conn,
            job_number(id),
            body.name,
            body.payload,
            actor=actor,
            idempotency_key=body.idempotency_key,
        )
