"""The approval policy, and the answers to requests. `830_approvals.sql` enforces them."""

from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from typing import Any, Final
from uuid import UUID

from psycopg.types.json import Jsonb

from awa.batch import kinds, metrics, read, wording
from awa.batch.operation import APPROVAL_EXPIRY_S, BatchOperation, operation_from_row
from awa.batch.preview import BREAKDOWN_MAX_VALUES, PREVIEW_MAX_MS, candidates, count_of
from awa.batch.runner.chunk import ParsedOperation
from awa.core.checks import JOB_ID_MAX, check_actor, check_reason, check_whole_number
from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.errors import Conflict, Forbidden, invalid_field
from awa.core.formatting import quantity
from awa.core.query.sql import compile_filter
from awa.core.settings import Settings
from awa.toolkit.fleet import Target, each

EXPIRY_MAX_S: Final = 366 * 86_400


async def policy(conn: Connection) -> Row | None:
    """Return the policy, or None if it is off."""
    return await run.row(conn, "batch/approval_policy")


async def set_policy(
    conn: Connection,
    *,
    irreversible: bool = False,
    kinds: Sequence[str] = (),
    more_than: int | None = None,
    expiry_seconds: float = APPROVAL_EXPIRY_S,
    trusted_roles: Sequence[str] = (),
    reason: str | None = None,
) -> Row | None:
    """Replace the policy, and return it. Raises `ValidationError`, and `Forbidden` unless the role
    owns the schema.
    """
    if not isinstance(irreversible, bool):
        raise invalid_field("irreversible", f"expected true or false, got {irreversible!r}")
    is_number = type(expiry_seconds) in (int, float)
    if not is_number or not 1 <= expiry_seconds <= EXPIRY_MAX_S:
        raise invalid_field("expiry_seconds", f"expected 1 s to 366 days, got {expiry_seconds!r}")
    if more_than is not None:
        check_whole_number(more_than, "more_than", 0, JOB_ID_MAX - 1)
    params = {
        "irreversible": irreversible,
        "kinds": [_kind(name) for name in _names(kinds, "kinds")],
        "more_than": more_than,
        "expiry_seconds": expiry_seconds,
        "trusted_roles": _names(trusted_roles, "trusted_roles"),
        "reason": check_reason(reason),
    }
    if not await run.value(conn, "awa.is_owner", {}):
        raise Forbidden("only the owner of the schema awa can change the approval policy")
    if unknown := await run.value(conn, "batch/unknown_role", params):
        raise invalid_field("trusted_roles", f"there is no database role {unknown!r}")
    await run.count(conn, "batch/set_policy", params)
    return await policy(conn)


def _kind(name: str) -> str:
    return name if name == kinds.UNDO else kinds.get(name).name


def _names(given: object, field: str) -> list[str]:
    if isinstance(given, list | tuple | set) and all(isinstance(name, str) for name in given):
        return sorted(set(given))
    raise invalid_field(field, f"expected a list of names, got {given!r:.100}")


async def reason_for(target: Target, subject: Mapping[str, Any], jobs: int) -> str | None:
    """Return why one of the databases requires an approval of an operation, or None."""
    params = {
        "op_kind": subject["op_kind"],
        "spec": Jsonb(subject["spec"]),
        "undo_of": subject.get("undo_of"),
        "jobs": jobs,
    }
    found = await each(target, lambda conn: run.value(conn, "awa.approval_reason", params))
    return next(filter(None, found.values()), None)


async def note_preview(conn: Connection, operation: BatchOperation, why: str | None = None) -> None:
    """Count the jobs of a pending operation, which then waits for an approval if it needs one.

    With `why`, it waits in any case. Raises `TooSlow`.
    """
    jobs, breakdown = await _count(conn, operation)
    params = {"id": operation.id, "jobs": jobs, "breakdown": Jsonb(breakdown), "why": why}
    await run.value(conn, "awa.note_preview", params)


async def _count(conn: Connection, operation: BatchOperation) -> tuple[int, Row]:
    if operation.undo_of is None:
        parsed = ParsedOperation.of(operation)
        found = candidates(parsed, compile_filter(parsed.filter))
    else:
        from awa.batch.undo import UndoTarget

        undos = await run.rows(conn, "batch/undos", {"id": operation.undo_of})
        found = UndoTarget(await read.get(conn, operation.undo_of), undos).candidates
    async with found.reading(conn, PREVIEW_MAX_MS, "nothing was changed"):
        count, by = count_of(await found.read(conn, found.counts))
    breakdown = {
        name: dict(list(by[name].items())[:BREAKDOWN_MAX_VALUES])
        for name in ("queue", "kind", "state")
    }
    return min(count.jobs, operation.max_jobs or count.jobs), breakdown


async def counted(conn: Connection, operation_id: UUID) -> Row:
    """Return an operation, after counting the jobs of a request that SQL has submitted."""
    async with conn.transaction():
        operation = operation_from_row(await read.hold(conn, operation_id))
        if is_requested(operation.approval) and operation.approval["jobs"] is None:
            await note_preview(conn, operation)
    return await read.get(conn, operation_id)


async def approve(
    conn: Connection, operation_id: UUID, *, actor: str | None = None, reason: str | None = None
) -> Row:
    """Approve the request of somebody else, and return the operation.

    Raises `NotFound`, and `Conflict` if there is no request, it is the caller's own, it has
    expired, or its jobs have outgrown its preview.
    """
    params = {"id": operation_id, "jobs": None, **_who(actor, reason)}
    async with conn.transaction():
        await counted(conn, operation_id)
        await run.value(conn, "awa.approve_batch_operation", params)
        operation = operation_from_row(await read.hold(conn, operation_id))
        jobs, _ = await _count(conn, operation)
        if jobs > operation.approval["limit"]:
            raise Conflict(
                f"the request is for {quantity(operation.approval['jobs'])}, "
                f"but {jobs:,} match now",
                hint="reject it, and submit it again with created_at_lt in its filter",
            )
    return await read.get(conn, operation_id)


async def reject(
    conn: Connection,
    operation_id: UUID,
    *,
    actor: str | None = None,
    reason: str | None = None,
    retention_days: float | None = None,
) -> Row:
    """Reject a request, and return the cancelled operation. Raises `NotFound`, `Conflict`."""
    if retention_days is None:
        retention_days = Settings.from_env().batch_op_retention_days
    params = {"id": operation_id, "retention_days": retention_days, **_who(actor, reason)}
    async with conn.transaction():
        row = await read.hold(conn, operation_id)
        await run.value(conn, "awa.reject_batch_operation", params)
    metrics.FINALIZED.add(1, row["op_kind"], "cancelled")
    return await read.get(conn, operation_id)


def _who(actor: str | None, reason: str | None) -> Row:
    return {"actor": None if actor is None else check_actor(actor), "reason": check_reason(reason)}


def is_requested(approval: Mapping[str, Any] | None) -> bool:
    """Return whether an operation with this `approval` waits for an answer."""
    return (approval or {}).get("state") == "requested"


def title(row: Mapping[str, Any]) -> str:
    """Return the headline of an operation. Before its scan, it has the number of its preview."""
    if row["started_at"] is None and row["approval"]:
        row = {**row, "state": "pending", "total_matched": row["approval"]["jobs"]}
    return wording.headline(row)


def in_words(approval: Mapping[str, Any] | None) -> str | None:
    """Describe a request and its answer. Returns None if the operation has needed none."""
    match approval:
        case {"state": "requested", "requested_by": who, "why": why, "expires_at": expires_at}:
            until = datetime.fromisoformat(expires_at).astimezone(UTC)
            return (
                f"Somebody other than {who} must approve it, because {why}. The request expires "
                f"at {until:%Y-%m-%d %H:%M} UTC."
            )
        case {"state": "approved" | "rejected" as state, "answered_by": who, "answer": answer}:
            return f"{state.capitalize()} by {who}" + (f": “{answer}”" if answer else ".")
        case {"state": "expired"}:
            return "Nobody approved it in time."
        case {"state": "withdrawn"}:
            return "It ended before anybody approved it."
    return None


def policy_in_words(found: Mapping[str, Any] | None) -> str:
    """Describe a policy."""
    if found is None:
        return "The approval policy is off."
    conditions = [
        *(["can't be undone"] if found["irreversible"] else []),
        *([f"have the kind {' or '.join(found['kinds'])}"] if found["kinds"] else []),
    ]
    if found["more_than"] is not None:
        conditions.append(f"select more than {quantity(found['more_than'])}")
    return f"Operations need an approval if they {', or '.join(conditions)}."
