"""The approval policy and its requests. `sql/approvals.sql` enforces them."""

import json
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, Final, TypedDict, cast
from uuid import UUID

from psycopg.types.json import Jsonb

from awa.batch import kinds
from awa.batch.kinds import coverage
from awa.batch.kinds.base import NO_UNDO
from awa.batch.operation import APPROVAL_EXPIRY_S
from awa.batch.request import wording
from awa.batch.rows import Approval, Operation
from awa.core.checks import JOB_ID_MAX, check_reason, check_whole_number
from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.errors import Forbidden, ValidationError, invalid_field
from awa.core.units.formatting import quantity
from awa.toolkit.fleet import Target, each

BREAKDOWN_MAX_VALUES: Final = 20
EXPIRY_MAX_S: Final = 366 * 86_400

other_jobs: Final = ContextVar("awa_other_jobs", default=0)
"""The jobs of the other operations that the current command submits."""


class Policy(TypedDict):
    """The conditions under which an operation needs an approval, and who has set them."""

    irreversible: bool
    kinds: list[str]
    more_than: int | None
    expiry_seconds: float
    trusted_roles: list[str]
    at: datetime
    login: str
    reason: str | None


@dataclass(frozen=True, slots=True)
class PolicySubject:
    """The facts about an operation that a policy checks, besides the number of its jobs."""

    op_kind: str
    filter: Mapping[str, Any]
    spec: Mapping[str, Any]
    undo_of: UUID | None
    max_jobs: int | None = None


async def policy(conn: Connection) -> Policy | None:
    """Return the policy, or None if it is off."""
    return cast("Policy | None", await run.row(conn, "request/approval_policy"))


async def set_policy(
    conn: Connection,
    *,
    irreversible: bool = False,
    kinds: Sequence[str] = (),
    more_than: int | None = None,
    expiry_seconds: float = APPROVAL_EXPIRY_S,
    trusted_roles: Sequence[str] = (),
    reason: str | None = None,
) -> Policy | None:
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
        "kinds": sorted({_kind(name) for name in _names(kinds, "kinds")}),
        "more_than": more_than,
        "expiry_seconds": expiry_seconds,
        "trusted_roles": _names(trusted_roles, "trusted_roles"),
        "reason": check_reason(reason),
    }
    if not await run.value(conn, "awa.is_owner", {}):
        raise Forbidden("only the owner of the schema awa can change the approval policy")
    if unknown := await run.value(conn, "request/unknown_role", params):
        raise invalid_field("trusted_roles", f"there is no database role {unknown!r}")
    await run.count(conn, "request/set_policy", params)
    return await policy(conn)


def _kind(kind_or_command: str) -> str:
    name = coverage.kind_named(kind_or_command)
    return name if name == kinds.UNDO else kinds.get(name).name


def _names(names: object, field: str) -> list[str]:
    if isinstance(names, list | tuple | set) and all(isinstance(name, str) for name in names):
        return sorted(set(names))
    raise invalid_field(field, f"expected a list of names, got {names!r:.100}")


@contextmanager
def counted_with(jobs: int) -> Iterator[None]:
    """Add the jobs of a command's other operations to the previews and submissions of the block."""
    token = other_jobs.set(jobs)
    try:
        yield
    finally:
        other_jobs.reset(token)


async def reason_for(
    target: Target, subject: PolicySubject, jobs: int, uncounted: Collection[str] = ()
) -> str | None:
    """Return why one of the databases requires an approval of an operation, or None.

    `uncounted` names the databases whose jobs are missing in `jobs`. They may have any number,
    unless `max_jobs` or a list of ids limits it.
    """
    others = other_jobs.get()
    if why := await _reason(target, subject, jobs):
        return why
    if others and (why := await _reason(target, subject, jobs + others)):
        return f"{why}, counting {quantity(others, 'other job')} of the same command"
    if names := sorted(uncounted):
        limits = (subject.max_jobs, len(subject.filter.get("ids") or ()))
        most = min(filter(None, limits), default=JOB_ID_MAX)
        if await _reason(target, subject, min(most + others, JOB_ID_MAX)):
            return f"its jobs in {', '.join(names)} could not be counted"
    return None


async def _reason(target: Target, subject: PolicySubject, jobs: int) -> str | None:
    params = {
        "op_kind": subject.op_kind,
        "spec": Jsonb(subject.spec),
        "undo_of": subject.undo_of,
        "jobs": jobs,
    }
    reasons = await each(target, lambda conn: run.value(conn, "awa.approval_reason", params))
    return next(filter(None, reasons.values()), None)


async def is_needed(
    conn: Connection, operation_id: UUID, jobs: int, descendants: int, why: str | None
) -> bool:
    """Return whether a pending operation needs an approval if it has this many jobs."""
    params = {"id": operation_id, "jobs": jobs, "descendants": descendants}
    return why is not None or await run.value(conn, "request/approval_needed", params) is True


async def note_preview(
    conn: Connection,
    operation_id: UUID,
    counts: Sequence[Row],
    descendants: int,
    why: str | None = None,
) -> None:
    """Store the counts of a pending operation, which then waits for an approval if it needs one.

    `counts` are the rows of `request/preview_counts`. With `why`, it waits in any case.
    """
    jobs = sum(row["jobs"] for row in counts if row["dimension"] == "all")
    breakdown: dict[str, dict[str, int]] = {"queue": {}, "kind": {}, "state": {}}
    for row in counts:
        values = breakdown.get(row["dimension"])
        if values is not None and len(values) < BREAKDOWN_MAX_VALUES:
            values[row["value"]] = row["jobs"]
    params = {"id": operation_id, "jobs": jobs, "breakdown": Jsonb(breakdown), "why": why}
    await run.value(conn, "awa.note_preview", params | {"descendants": descendants})


def counts_of(approval: Approval) -> list[Row]:
    """Return the `counts` that `note_preview` has stored."""
    jobs = (approval["jobs"] or 0) - approval.get("descendants", 0)
    return [{"dimension": "all", "jobs": jobs, "noop": 0}] + [
        {"dimension": dimension, "value": value, "jobs": jobs}
        for dimension, values in (approval["breakdown"] or {}).items()
        for value, jobs in values.items()
    ]


def is_requested(approval: Approval | None) -> bool:
    """Return whether an operation with this `approval` waits for an answer."""
    return approval is not None and approval.get("state") == "requested"


def title(operation: Operation) -> str:
    """Return the headline of an operation. Before its scan, it has the number of its preview."""
    if operation["started_at"] is None and (request := operation["approval"]):
        jobs = request["jobs"]
        descendants = request.get("descendants")
        selected = jobs and jobs - (descendants or 0)
        headline = wording.headline({**operation, "state": "pending", "total_matched": selected})
        return (
            f"{headline}, with {quantity(descendants, 'descendant')}" if descendants else headline
        )
    return wording.headline(operation)


def new_values(operation: Operation) -> dict[str, str]:
    """Return each value of an operation's spec by its label, for the approver."""
    properties = kinds.KINDS.get(operation["op_kind"], kinds.Kind).model_json_schema()["properties"]
    values = {}
    for name, value in operation["spec"].items():
        schema = properties.get(name, {})
        chosen = (choice["title"] for choice in schema.get("oneOf", ()) if choice["const"] == value)
        text = next(chosen, None) or json.dumps(value, ensure_ascii=False, default=str)
        values[schema.get("title", name)] = text
    return values


def warnings(operation: Operation) -> list[str]:
    """Return what the submitter was told about the change itself, such as that it is final."""
    try:
        return kinds.parse(operation["op_kind"], operation["spec"]).warnings()
    except ValidationError:  # it has hidden values, or is from another version
        is_undoable = kinds.KINDS.get(operation["op_kind"], kinds.Kind).undoable
        return [] if is_undoable else [NO_UNDO]


def in_words(approval: Approval | None) -> str | None:
    """Describe a request and its answer. Returns None if the operation has needed none."""
    match approval:
        case {
            "state": "requested",
            "requested_by": actor,
            "why": why,
            "expires_at": str(expires_at),
        }:
            until = datetime.fromisoformat(expires_at).astimezone(UTC)
            return (
                f"Somebody other than {actor} must approve it, because {why}. The request expires "
                f"at {until:%Y-%m-%d %H:%M} UTC."
            )
        case {"state": "approved" | "rejected" as state, "answered_by": actor, "answer": answer}:
            return f"{str(state).capitalize()} by {actor}" + (f": “{answer}”" if answer else ".")
        case {"state": "expired"}:
            return "Nobody approved it in time."
        case {"state": "withdrawn"}:
            return "It ended before anybody approved it."
    return None


def policy_in_words(stored: Policy | None) -> str:
    """Describe a policy."""
    if stored is None:
        return "The approval policy is off."
    conditions = [
        *(["can't be undone"] if stored["irreversible"] else []),
        *([f"have the kind {' or '.join(stored['kinds'])}"] if stored["kinds"] else []),
    ]
    if stored["more_than"] is not None:
        conditions.append(f"select more than {quantity(stored['more_than'])}")
    sentences = [f"Operations need an approval if they {', or '.join(conditions)}."]
    for name in stored["kinds"]:
        kind = kinds.KINDS.get(coverage.kind_named(name))
        if covered := list(coverage.covered_by(kind)) if kind else []:
            sentences.append(f"The kind {name} also covers {', '.join(map(str, covered))}.")
    return "\n".join(sentences)
