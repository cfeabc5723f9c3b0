"""Recognize a preview that has been submitted before.

A preview and its options determine a series of idempotency keys. A submission has the key of the
latest operation, or the next key if that operation was given up. So simultaneous submissions choose
the same key, and its unique index lets only one of them create an operation.
"""

from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from psycopg.types.json import Jsonb

from awa.batch.kinds import KINDS
from awa.batch.operation import CHANGEABLE_OPERATION_STATES, OperationState
from awa.batch.request.options import checked
from awa.batch.request.plan import ParsedOperation, PlanSubject, digest, digest_of_filter
from awa.batch.request.records import parts
from awa.batch.rows import Operation
from awa.batch.submit.submission import submit_params
from awa.core.db import run
from awa.core.errors import Conflict
from awa.core.fleet.gather import Databases, gather
from awa.core.query.advising import remarks
from awa.core.query.filter import JobFilter
from awa.core.units.formatting import quantity

KEY_PREFIX: Final = "awa-preview:"
PREVIEW_MAX_OPERATIONS: Final = 100

_ENDED_EARLY: Final = frozenset(
    {OperationState.CANCELLING, OperationState.CANCELLED, OperationState.FAILED}
)


class PreviewKey(NamedTuple):
    """The idempotency key of a submission, and the operation that already has it, if any."""

    key: str
    operation: Operation | None = None


async def key_for(
    databases: Databases, preview: Mapping[str, Any], options: Mapping[str, Any]
) -> PreviewKey:
    """Return the key with which to submit a preview. Raises `ValidationError` and `Conflict`."""
    request = _digest_of_request(preview, options)
    keys = [KEY_PREFIX + digest({request: number}) for number in range(PREVIEW_MAX_OPERATIONS)]
    gathered = await gather(
        databases, lambda _, conn: run.rows(conn, "records/with_keys", {"keys": keys})
    )
    used = [row for rows in gathered.check().results.values() for row in rows]
    if not used:
        return PreviewKey(keys[0])
    # An unused key before the latest one belonged to an operation that has been purged.
    latest, operation_id = max((keys.index(row["idempotency_key"]), row["id"]) for row in used)
    operation = await parts.get(databases, operation_id)
    if not _is_given_up(operation):
        return PreviewKey(keys[latest], operation)
    if latest + 1 == len(keys):
        raise Conflict(
            f"this preview has already created {len(keys)} operations; nothing was submitted",
            hint="preview again, and submit the new preview",
        )
    return PreviewKey(keys[latest + 1])


def with_limit_warning(operation: Operation, preview: Mapping[str, Any]) -> Operation:
    """Return a repeated operation, with a warning if its `max_jobs` has left some jobs out."""
    limit = operation["max_jobs"]
    if operation["state"] != OperationState.COMPLETED or limit is None:
        return operation
    has_reached_limit = any(
        part["total_matched"] == part["max_jobs"] for part in parts.parts_of(operation).values()
    )
    if not has_reached_limit or preview.get("total_matched") == limit:
        return operation
    if operation["undo_of"] or KINDS[operation["op_kind"]].erases_records:
        call = f"bulk.{operation['op_kind']} again, and submit its new preview"
    else:
        call = f"continue_batch_operation('{operation['id']}', max_jobs={limit})"
    warning = (
        "This preview has already been submitted, so this call changes no more jobs. Its operation "
        f"ended at the limit of {quantity(limit)}. To continue with the next jobs, call {call}."
    )
    return remarks.added(operation, [*operation.get("warnings", ()), warning])


def _digest_of_request(preview: Mapping[str, Any], options: Mapping[str, Any]) -> str:
    """Return a digest of the checked values, which doesn't depend on how they are written.

    A modified preview has another digest, so its submission goes on to the check of its token.
    """
    subject = _subject_of(preview)
    given = {name: value for name, value in options.items() if value is not None}
    params: dict[str, Any] = {
        name: value.obj if isinstance(value, Jsonb) else str(value)
        for name, value in submit_params(subject, checked(given)).items()
        if value is not None
    }
    params["filter"] = digest_of_filter(subject.filter)
    params["plan_token"] = str(preview["plan_token"]).strip()  # unique to each preview
    if preview.get("continues"):
        params["given"] = sorted(given)  # it inherits the other options, whatever their defaults
    return digest(params)


def _subject_of(preview: Mapping[str, Any]) -> PlanSubject:
    """Return the parts of a preview from which its operation is made."""
    op_kind = preview["op_kind"]
    if undone := preview.get("undo_of"):
        spec = {"undo_of": str(undone), "also_ran": bool(preview["spec"].get("also_ran"))}
        return PlanSubject(op_kind, JobFilter.parse(preview["filter"]), spec)
    if continued := preview.get("continues"):
        return PlanSubject(op_kind, JobFilter(), {"continues": str(continued)})
    return ParsedOperation.parse(op_kind, preview["filter"], preview["spec"]).subject


def _is_given_up(operation: Operation) -> bool:
    """Return whether an operation was stopped, has failed or was undone.

    An undo counts if it has restored a job, or still may.
    """
    is_undone = any(
        undo["processed"] or undo["state"] in CHANGEABLE_OPERATION_STATES
        for undo in operation["undos"]
    )
    return is_undone or operation["state"] in _ENDED_EARLY
