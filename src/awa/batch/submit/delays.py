"""Warn if a submitted operation has to wait, or if its jobs will wait in their new queues."""

from collections.abc import Iterable
from typing import Final, NamedTuple

from awa.batch.kinds.cancel import Cancel
from awa.batch.preview.advice import taken_jobs
from awa.batch.preview.advice.general import about_queues
from awa.batch.request.records.parts import parts_of
from awa.batch.rows import Operation
from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.engine.working import runtimes
from awa.core.errors import ValidationError
from awa.core.fleet.gather import Databases, as_databases, gather, only
from awa.core.query.advising import remarks
from awa.core.query.filter import JobFilter
from awa.toolkit.fleet import Target

NO_LEADER: Final = (
    "No maintenance leader is running, so the operation waits. Start a worker, or run: "
    "awa maintenance run"
)
EXAMINED_MAX_ITEMS: Final = 20_000


class _Delays(NamedTuple):
    """What delays an operation or its jobs in one database."""

    of_queues: list[str]
    of_operations: list[str]
    has_leader: bool


async def added_to(target: Target, operation: Operation) -> Operation:
    """Return an operation with these warnings. A fleet's unreachable databases add none."""
    if not (databases := _with_active_part(target, operation)):
        return operation
    delays = (await gather(databases, lambda _, conn: _delays(conn, operation))).results
    of_queues = remarks.by_database({name: part.of_queues for name, part in delays.items()})
    of_others = remarks.by_database({name: part.of_operations for name, part in delays.items()})
    of_leaders = _no_leader_in(name for name, part in delays.items() if not part.has_leader)
    # Programs may show only the first warning, which should be about their request.
    warnings = [*of_queues, *operation.get("warnings", ()), *of_others, *of_leaders]
    return remarks.added(operation, warnings)


async def about_leader(target: Target, operation: Operation) -> list[str]:
    """Return only the warnings about a missing leader, which previews don't show."""
    if not (databases := _with_active_part(target, operation)):
        return []
    leaders = (await gather(databases, lambda _, conn: runtimes.leader(conn))).results
    return _no_leader_in(name for name, leader in leaders.items() if leader is None)


def _with_active_part(target: Target, operation: Operation) -> Databases:
    active = [name for name, part in parts_of(operation).items() if not part["finalized_at"]]
    return only(as_databases(target), active)


def _no_leader_in(databases: Iterable[str]) -> list[str]:
    return remarks.by_database({name: [NO_LEADER] for name in databases})


async def _delays(conn: Connection, operation: Operation) -> _Delays:
    params = {"id": operation["id"], "items_max": EXAMINED_MAX_ITEMS}
    queues = await run.value(conn, "submit/new_queues", params)
    kinds = _named_kinds(operation) if any(queues) else []
    of_queues = await about_queues(conn, queues, kinds)
    of_operations = []
    holds_by_search = operation["hold_jobs"] and operation["undo_of"] is None
    if holds_by_search or operation["op_kind"] == Cancel.name:
        of_operations = await taken_jobs.from_operation(conn, operation["id"])
    return _Delays(of_queues, of_operations, has_leader=await runtimes.leader(conn) is not None)


def _named_kinds(operation: Operation) -> list[str]:
    try:
        return remarks.named_kinds(JobFilter.parse(operation["filter"]))
    except ValidationError:  # it was submitted with SQL, and the leader will report the error
        return []
