"""Read and add up the parts of an operation. Each database runs its part by itself.

In a fleet, a result has the usual columns as totals, `databases` with each part, and `unreachable`
with the errors of the others. The part of a single database is the whole result.
"""

from collections.abc import Iterable, Mapping
from functools import partial
from itertools import chain
from typing import Any, Final, NotRequired, cast
from uuid import UUID

from awa.batch.operation import ACTIVE_OPERATION_STATES, FINAL_OPERATION_STATES
from awa.batch.request import remains, trial
from awa.batch.request.records import read, remaining
from awa.batch.rows import Operation
from awa.core.db import run
from awa.core.db.reading import grouped
from awa.core.db.run import Connection, Row
from awa.core.errors import AwaError, Conflict, NotFound, invalid_field
from awa.core.fleet.gather import Databases, Gathered, as_only, gather, is_fleet, is_member
from awa.core.fleet.nodes import node_of
from awa.core.query.filter import JobFilter
from awa.toolkit.merge import values

# An operation has the first of these states that one of its parts has.
STATE_ORDER: Final = (
    *("cancelling", "running", "scanning", "pending", "paused"),
    *("failed", "cancelled", "completed"),
)
_COUNTS: Final = (
    *("total_matched", "pending", "processed", "skipped", "errored", "totals"),
    *("confirmed", "arrived_later", "unchecked", "previewed", "left_before_scan", "remaining"),
    *("still_running", "reselected"),
)


async def get(databases: Databases, operation_id: UUID) -> Operation:
    """Return an operation. `missing` lists the databases whose parts haven't been submitted."""
    return whole(await gather(databases, partial(read_part, operation_id)), operation_id)


async def read_part(operation_id: UUID, name: str, conn: Connection) -> Row | None:
    """Return a database's part of an operation. A member of a fleet may have none."""
    if not is_member(name):
        return dict(await read.get(conn, operation_id))
    noted = await run.row(conn, "records/parts", {"ids": [operation_id]})
    return noted and {**await read.get(conn, operation_id), "fleet": noted["fleet"]}


def whole(gathered: Gathered[Row | None], operation_id: UUID) -> Operation:
    """Return the operation with these parts."""
    parts = {name: part for name, part in gathered.check().results.items() if part is not None}
    if not parts:
        gathered.check_all(outage_hint(operation_id))
        raise read.no_such_operation(operation_id)
    return operation_of(parts, gathered.unreachable, {*gathered.results, *gathered.errors})


def outage_hint(operation_id: object) -> str:
    """Return the hint for an operation that no reachable database has."""
    return f"operation {operation_id} may be there; try again later"


def operation_of(
    parts: Mapping[str, Row], unreachable: Mapping[str, str], names: set[str]
) -> Operation:
    """Return the whole operation. Each part has its row of awa.fleet_operations as `fleet`.

    `names` are the databases of the fleet. An operation doesn't wait for one that was removed, or
    for one that lacks its part. But it counts as failed until that part is submitted.
    """
    if not is_fleet(parts):
        (row,) = parts.values()
        return cast("Operation", row)
    notes = [note for part in parts.values() if (note := part.pop("fleet"))]
    absent = (_in_all(notes, "databases") & names) - parts.keys()
    # These databases may be running their parts.
    unknown = (absent & unreachable.keys()) - _in_all(notes, "left_out")
    rows = list(parts.values())
    missing = sorted(absent - unknown)
    operation = _combined(rows) | {"state": _state(rows, missing)}
    if unknown and operation["state"] in FINAL_OPERATION_STATES:
        operation["state"] = "cancelling" if operation["state"] == "cancelled" else "running"
    ended = operation["state"] in FINAL_OPERATION_STATES
    for column in ("finalized_at", "retention_until"):
        operation[column] = max(values(rows, column), default=None) if ended else None
    operation["undo_until"] = min(values(rows, "undo_until"), default=None) if ended else None
    if "undos" in operation:
        undos = [undo for row in rows for undo in row["undos"]]
        operation["undos"] = [
            _combined(same) | {"without": sorted(unknown | _not_undone(parts, same[0]["id"]))}
            for same in grouped(undos, "id").values()
        ]
        points = [point for row in rows for point in row["chunk_times"]]
        operation["chunk_times"] = sorted(points, key=lambda point: point["at_s"])
    errors = [f"{name}: {row['last_error']}" for name, row in parts.items() if row["last_error"]]
    if missing and operation["state"] == "failed":
        errors.append(f"it wasn't submitted to {', '.join(missing)}")
    operation |= {
        "submitted_at": min(values(rows, "submitted_at")),
        "started_at": min(values(rows, "started_at"), default=None),
        "updated_at": max(values(rows, "updated_at")),
        "last_error": "; ".join(errors) or None,
        "trial": trial.combined(trials) if (trials := values(rows, "trial")) else None,
        "approval": _approval(values(rows, "approval")),
        "remains": remains.merged(values(rows, "remains")),
        "remaining": operation.get("remaining") if ended else None,
        "remaining_detail": remaining.merged(values(rows, "remaining_detail")) if ended else None,
        "throttle": next(iter(values(rows, "throttle")), None),
        "waits_for": next(iter(values(rows, "waits_for")), None),
        "max_jobs": (notes[0] if notes else operation)["max_jobs"],
        "databases": dict(parts),
        "unreachable": {name: error for name, error in unreachable.items() if name in absent},
        "missing": missing,
    }
    return cast("Operation", operation)


def parts_of(operation: Operation) -> Mapping[str, Operation]:
    """Return the parts by database. Outside a fleet, the operation is its own only part."""
    return operation.get("databases", as_only(operation))


def _approval(parts: list[Row]) -> Row | None:
    """Return the sum of the parts that wait for an answer, or else of all parts."""
    parts = [part for part in parts if part["state"] == "requested"] or parts
    if not parts:
        return None
    parts = [{"descendants": 0} | part for part in parts]
    sums = ("jobs", "descendants", "breakdown", "limit")
    return parts[0] | {name: total(parts, name) for name in sums}


class MergedOperation(Operation):
    """An operation as people see it. The parts in the `unknown` databases can't be reached."""

    unknown: NotRequired[list[str]]


def as_known(operation: Operation) -> MergedOperation:
    """Return an operation with the state of its reachable parts, and the `unknown` databases.

    Programs wait for unreachable parts. But people would see every past operation as running.
    """
    away = operation.get("unreachable", ())
    unknown = [name for name in away if name not in operation["missing"]]
    if not unknown:
        return cast("MergedOperation", dict(operation))
    state = _state(operation["databases"].values(), operation["missing"])
    return {**operation, "state": state, "unknown": unknown}


def stopped(operation: Operation) -> str | None:
    """Return "undone", "cancelled" or "paused" if that applies to a part of an operation."""
    states = {part["state"] for part in operation["databases"].values()}
    if operation["undos"]:
        return "undone"
    if states & {"cancelling", "cancelled"}:
        return "cancelled"
    return "paused" if "paused" in states else None


def jobs_left(operation: Operation) -> int | None:
    """Return how much of `max_jobs` the reachable parts have left, or None without a limit."""
    limit = operation["max_jobs"]
    parts = operation["databases"].values()
    used = sum(part["total_matched" if part["finalized_at"] else "max_jobs"] or 0 for part in parts)
    return None if limit is None else limit - int(used)


def undoable[T](gathered: Gathered[T]) -> Gathered[T]:
    """Leave out the databases that have nothing to undo, unless that is true of all."""
    errors = {
        name: error for name, error in gathered.errors.items() if not has_nothing_to_undo(error)
    }
    if not errors and not gathered.results:
        # An error that names an earlier undo explains more than the others.
        raise max(gathered.errors.values(), key=lambda error: "undo" in (error.details or {}))
    return Gathered(gathered.results, errors)


def has_nothing_to_undo(error: AwaError) -> bool:
    """Return whether an undo was refused for a reason that waiting doesn't change."""
    details = error.details or {}
    states = {details[name] for name in ("state", "undo_state") if name in details}
    ended = bool(states) and states.isdisjoint(ACTIVE_OPERATION_STATES)
    return isinstance(error, NotFound) or (isinstance(error, Conflict) and ended)


def refuse_old_ids(databases: Databases, filter: Any) -> None:
    """Raise ValidationError for an id that may select a different job in each database."""
    old = [job for job in JobFilter.parse(filter).ids or () if node_of(job) is None]
    if old and len(databases) > 1:
        raise invalid_field(
            "ids",
            f"job {old[0]} is older than the fleet, so each database may have a job with this id",
            hint="select the job's database with fleet[name], --database or /db/NAME",
        )


def _not_undone(parts: Mapping[str, Row], undo_id: object) -> set[str]:
    """Return the databases that have no part of an undo, although they have changes left."""
    return {
        name
        for name, part in parts.items()
        if undo_id not in values(part["undos"], "id")
        and any(
            part[count] > sum(values(part["undos"], count)) for count in ("processed", "reselected")
        )
    }


def _in_all(notes: list[Row], column: str) -> set[str]:
    """Return the names that all notes list. The lists only shrink, and a note may be outdated."""
    return set.intersection(*(set(note[column]) for note in notes)) if notes else set()


def _state(parts: Iterable[Mapping[str, Any]], missing: list[str]) -> Any:
    """Return the state of an operation with these parts."""
    state = min((part["state"] for part in parts), key=STATE_ORDER.index)
    return "failed" if missing and state == "completed" else state


def _combined(rows: list[Row]) -> Row:
    first = min(rows, key=lambda row: STATE_ORDER.index(row["state"]))
    counts = [column for column in _COUNTS if any(column in row for row in rows)]
    return first | {column: total(rows, column) for column in counts}


def total(rows: Iterable[Mapping[str, Any]], column: str) -> Any:
    """Return the sum of a column, or None if it has only nulls. Mappings are added by key."""
    addends = values(rows, column)
    if addends and isinstance(addends[0], dict):
        return {key: total(addends, key) for key in dict.fromkeys(chain(*addends))}
    return sum(addends) if addends else None
