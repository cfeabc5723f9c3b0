"""Count the jobs that an ending operation was meant to change, and that its search still finds.

Workers keep running during an operation. So a job can be running when the scan or a chunk looks
for it, and wait again a moment later. The operation's `remaining` counts such jobs by state.
`remaining_detail` has their first `ids`. If the count has failed, it has only the code of the
`error`. A continuation counts what is left of its first operation.
"""

from collections.abc import Sequence
from dataclasses import replace
from typing import Final
from uuid import UUID

from psycopg import sql
from psycopg.types.json import Jsonb

from awa.batch.consequences.change import Change
from awa.batch.kinds import KINDS, Kind
from awa.batch.kinds.base import Verb
from awa.batch.kinds.cancel import Cancel
from awa.batch.operation import BatchOperation, operation_from_row
from awa.batch.rows import Operation
from awa.batch.selecting.candidates import Candidates, candidates, unless_skipped
from awa.batch.selecting.plan import ParsedOperation
from awa.core.checks import JOB_ID_MAX
from awa.core.db import run
from awa.core.db.errors import is_lost_connection
from awa.core.db.run import Connection, Row
from awa.core.errors import AwaError, Conflict
from awa.core.query.operations import check_kept
from awa.core.states import TERMINAL_STATES, JobState, state_in_words
from awa.core.units.formatting import quantity

COUNT_MAX_MS: Final = 5_000
LIST_MAX_MS: Final = 60_000
IDS_MAX_COUNT: Final = 200
# For more jobs, reading all items once is faster than looking up each.
LOOKED_UP_MAX_JOBS: Final = 20_000


def is_counted(operation: BatchOperation) -> bool:
    """Return whether its remaining jobs are counted. An erasure reports its `remains` instead."""
    is_erasure = KINDS.get(operation.op_kind, Kind).erases_records
    return operation.started_at is not None and operation.undo_of is None and not is_erasure


async def store(conn: Connection, operation: BatchOperation) -> None:
    """Count the remaining jobs of a locked operation. It can end even if that fails."""
    by_state = None
    detail = None
    if is_counted(operation):
        try:
            detail = await _count(conn, operation.id)
            by_state = Jsonb(detail.pop("by_state"))
        except AwaError as error:
            if is_lost_connection(error):
                raise
            detail = {"error": error.code}
    params = {"id": operation.id, "remaining": by_state, "detail": detail and Jsonb(detail)}
    await run.count(conn, "records/store_remaining", params)


async def job_ids(conn: Connection, operation: BatchOperation) -> str:
    """Return the ids of the jobs that remain now, as a multirange. Raises Conflict, TooSlow."""
    ids: str = (await _read(conn, operation, LIST_MAX_MS, whole=True))["all_ids"]
    return ids


async def _count(conn: Connection, operation_id: UUID) -> Row:
    (row,) = await run.rows(conn, "records/hold", {"id": operation_id})  # with the whole filter
    operation = operation_from_row(row)
    if _has_changed_all(operation, ParsedOperation.of(operation)):
        return {"by_state": {}, "ids": [], "finds_changed": True}
    counted = await _read(conn, operation, COUNT_MAX_MS, whole=False)
    # Older releases offer the search again unless it `finds_changed` jobs.
    return {"by_state": counted["by_state"], "ids": counted["ids"], "finds_changed": True}


async def _read(conn: Connection, operation: BatchOperation, max_ms: int, *, whole: bool) -> Row:
    """Find the jobs that the first operation meant, and that no continuation has settled."""
    first_id = operation.first_operation or operation.id
    first = await run.row(conn, "records/parts", {"ids": [first_id]})
    if first is None or first["purge_began_at"]:
        raise Conflict(
            f"the record of operation {first_id} was purged, so its remaining jobs are unknown",
            hint="submit a new operation",
        )
    is_later_step = whole or operation.continues
    repeats = await run.rows(conn, "records/repeats", {"id": first_id}) if is_later_step else []
    parsed = ParsedOperation.parse(operation.op_kind, first["filter"], operation.spec)
    await check_kept(conn, parsed.filter)
    jobs = candidates(parsed.spec, parsed.filter)
    async with jobs.reading(conn, max_ms, "they weren't counted"):
        # With outdated statistics, the planner would read all queues to count the jobs of one.
        if not (parsed.filter.queue or parsed.filter.queues):
            await run.row(conn, "running/by_any_plan")
        (counted,) = await _meant(parsed, await jobs.narrowed(conn)).read(
            conn,
            "records/remaining",
            id=operation.id,
            operations=[first_id, *(repeat["id"] for repeat in repeats)],
            bound=first["scan_bound"] or JOB_ID_MAX,
            selected_at=first["previewed_at"] or first["started_at"] or first["submitted_at"],
            ids_max=IDS_MAX_COUNT,
            whole=whole,
            looked_up_max=LOOKED_UP_MAX_JOBS,
        )
    return counted


def _has_changed_all(operation: BatchOperation, parsed: ParsedOperation) -> bool:
    """Return whether the counters prove that no job remains. Ended jobs can't evade a scan."""
    if parsed.filter.ids is not None and operation.processed >= len(parsed.filter.ids):
        return True
    is_whole = 0 < operation.processed == operation.total_matched != operation.max_jobs
    return is_whole and parsed.spec.states <= TERMINAL_STATES


def _meant(parsed: ParsedOperation, jobs: Candidates) -> Candidates:
    """Return the jobs of the search, with those that have only left it for an attempt."""
    spec = parsed.spec
    job_filter = parsed.filter
    if jobs.before_comparison:
        return jobs
    if parsed.follows_attempts:
        named = set(job_filter.states or JobState) & (
            {job_filter.state} if job_filter.state else set(JobState)
        )
        wide = candidates(spec, job_filter.model_copy(update={"state": None, "states": None}))
        running = run.statement("kinds/unended_or_running").format(jobs=wide.jobs)
        jobs = replace(
            wide,
            jobs=wide.jobs if JobState.RUNNING in spec.states else sql.SQL("({})").format(running),
            where=run.statement("records/in_or_between_states").format(filter=wide.where),
            params={**wide.params, "named": sorted(named)},
            since=None if JobState.AVAILABLE in named else jobs.since,
        )
    return replace(jobs, where=unless_skipped(Change(spec, job_filter), jobs.where))


def merged(details: Sequence[Row]) -> Row | None:
    """Return the `remaining_detail` of all parts of an operation."""
    combined = {name: value for detail in details for name, value in detail.items()}
    if "ids" in combined:
        combined["ids"] = [job for detail in details for job in detail.get("ids", ())][
            :IDS_MAX_COUNT
        ]
    return combined or None


def sentences(operation: Operation) -> list[str]:
    """Describe the remaining jobs of an operation, or report that they couldn't be counted."""
    by_state = operation.get("remaining")
    facts = []
    if by_state:
        jobs = sum(by_state.values())
        states = ", ".join(f"{n:,} {state_in_words(name)}" for name, n in sorted(by_state.items()))
        facts.append(f"{quantity(jobs)} still matched when the operation ended: {states}.")
        if JobState.RUNNING in by_state and operation["op_kind"] != Cancel.name:
            facts.append("A running job can be changed only if it waits again.")
    if error := (operation.get("remaining_detail") or {}).get("error"):
        facts.append(
            f"The jobs that still match couldn't be counted ({error.replace('_', ' ')}). Repeat "
            "the preview to see them."
        )
    return facts


def offer(operation: Operation) -> str | None:
    """Return the title of a continuation, such as "Retry the remaining jobs", if any remain."""
    kind = KINDS.get(operation["op_kind"])
    never_began = operation.get("continues") and operation["started_at"] is None
    has_remaining = operation.get("remaining") or (never_began and operation["finalized_at"])
    if kind is None or not has_remaining or operation.get("undos"):
        return None
    verb = Verb(*kind.verb).imperative
    if verb == "Give":  # which would need a second object, such as the priority
        verb = "Change"
    return f"{verb} the remaining jobs"
