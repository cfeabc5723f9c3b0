"""Send signals, and wake the workflows that can continue."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from datetime import datetime
from typing import TYPE_CHECKING, Any, Final
from uuid import UUID

from awa.core import context, lazy
from awa.core.arguments.changed_values import PASS_DUMP
from awa.core.checks import check_actor, check_kind
from awa.core.db import run
from awa.core.db.arrays import int8_array, json_array
from awa.core.db.run import Connection
from awa.core.engine.change import check_job_id
from awa.core.engine.working.results import UnstorableValue, encode_value
from awa.core.errors import Conflict, NotFound, invalid_field
from awa.core.job import Job
from awa.core.json import plain_value

if TYPE_CHECKING:
    from awa.workflows.values import payloads
else:
    payloads = lazy.module("awa.workflows.values.payloads")

ADVANCE_MAX_ROWS: Final = 1_000
KEY_MAX_CHARS: Final = 200
UNWANTED_MAX_JOBS: Final = 1_000
UNWANTED_MAX_PASSES: Final = 10


async def send_signal(
    conn: Connection,
    job: Job[Any] | int,
    name: str,
    payload: object = None,
    *,
    by: str | None = None,
    idempotency_key: str | None = None,
) -> int:
    """Store a signal in the caller's transaction, and return its id.

    Raises ValidationError, NotFound, and Conflict if the job has ended. None of them aborts the
    transaction.
    """
    if idempotency_key is None:
        context.refuse_in_workflow("send a signal", "pass an idempotency_key")
    elif (
        type(plain_value(idempotency_key)) is not str
        or not 0 < len(idempotency_key) <= KEY_MAX_CHARS
    ):
        raise invalid_field("idempotency_key", f"expected text of 1 to {KEY_MAX_CHARS} characters")
    elif not idempotency_key.isprintable():
        raise invalid_field("idempotency_key", "must not contain control characters")
    job_id = job.id if isinstance(job, Job) else check_job_id(job)
    try:
        text = encode_value(payload)
    except UnstorableValue as problem:
        raise invalid_field("payload", str(problem)) from None
    classes = payloads.payload_classes(payload, text)
    if classes is not None and (change := payloads.change_in_json(payload)):
        hint = "send plain values, or a class without secret, excluded or converted fields"
        raise invalid_field("payload", change, hint=f"{hint}; {PASS_DUMP}")
    params = {
        "job_id": job_id,
        "name": check_kind(name, field="name"),
        "payload": json_array([text]),
        "by": None if by is None else check_actor(by, field="by"),
        "idempotency_key": idempotency_key,
        "classes": classes,
    }
    ((signal_id, refused),) = await run.tuples(conn, "workflows/signal", params)
    if refused == "missing":
        raise NotFound(f"job {job_id} does not exist")
    if refused == "full":
        hint = "call awa.continue_as_new in the workflow"
        raise Conflict(f"job {job_id} has 10000 signals, which is the limit", hint=hint)
    if refused is not None:
        message = f"job {job_id} is {refused} and receives no signals"
        raise Conflict(message, details={"state": refused})
    return int(signal_id)


async def cancelled(conn: Connection, workflow_ids: Collection[int]) -> set[int]:
    """Return the given workflows that are cancelled."""
    params = {"ids": int8_array(list(workflow_ids))}
    return set(await run.value(conn, "workflows/cancelled", params))


async def losers(conn: Connection, parents: Mapping[int, int]) -> set[int]:
    """Return the children that have lost a race or timed out. `parents` has their workflows."""
    params = {"ids": int8_array(list(parents)), "workflows": int8_array(list(parents.values()))}
    return set(await run.value(conn, "workflows/losers", params))


async def cancel_unwanted(conn: Connection) -> None:
    """Cancel the waiting descendants of cancelled workflows, without waiting for the leader."""
    params = {"limit": UNWANTED_MAX_JOBS, "max_passes": UNWANTED_MAX_PASSES}
    await run.value(conn, "awa.cancel_unwanted_children", params)


async def note_handlers_ended(conn: Connection, runtime_id: UUID, job_ids: list[int]) -> None:
    """Report the end of handlers that kept running after a cancellation or a deadline."""
    params = {"ids": int8_array(job_ids), "runtime": runtime_id}
    await run.value(conn, "workflows/handlers_ended", params)


async def advance(conn: Connection, workflow_ids: Collection[int]) -> None:
    """Wake the given workflows if they can continue, in a separate transaction."""
    await run.frequent_tuples(conn, "workflows/advance", {"ids": int8_array(list(workflow_ids))})


async def advance_unread(conn: Connection, now: datetime | None = None) -> int:
    """Read the oldest inboxes that workers have left. Returns how many."""
    params = {"ids": None, "limit": ADVANCE_MAX_ROWS, "now": now}
    return int(await run.value(conn, "awa.advance_workflows", params))
