"""Count the jobs that an ending operation was meant to change, and that its search still finds.

Workers keep running during an operation. So a job can be running when the scan or a chunk looks
for it, and wait again a moment later. The operation's `remaining` counts such jobs by state.
`remaining_detail` has their first `ids`. If the count has failed, it has only the code of the
`error`. A continuation counts what is left of its first operation.

A scan that has only looked up the confirmed jobs hasn't seen the jobs that are left out. Their
counts, `arrived_later` and `unchecked`, then come from the same pass over the backlog.
"""

from collections.abc import Sequence
from dataclasses import replace
from typing import Final
from uuid import UUID

from psycopg import sql
from psycopg.types.json import Jsonb

from awa.batch.kinds import KINDS, Kind
from awa.batch.kinds.base import Verb
from awa.batch.kinds.cancel import Cancel
from awa.batch.operation import BatchOperation, operation_from_row
from awa.batch.request import unchecked
from awa.batch.request.candidates import Candidates, candidates, named_states, unless_skipped
from awa.batch.request.consequences.change import Change
from awa.batch.request.plan import ParsedOperation
from awa.batch.rows import Operation
from awa.core.checks import JOB_ID_MAX
from awa.core.db import run
from awa.core.db.errors import is_lost_connection
from awa.core.db.run import Connection, Row
from awa.core.errors import AwaError, Conflict
from awa.core.query.filter import JobFilter
from awa.core.query.operations import check_kept
from awa.core.query.sql import compile_filter
from awa.core.states import TERMINAL_STATES, JobState, state_in_words
from awa.core.units.formatting import quantity

COUNT_MAX_MS: Final = 5_000
LIST_MAX_MS: Final = 60_000
# The submission had as long for the same search.
LEFT_OUT_MAX_MS: Final = 60_000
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
    parsed = ParsedOperation.of(operation)
    among = None
    if await _was_listed_by_id(conn, operation):
        matching_ids = await _store_left_out(conn, operation, parsed)
        among = None if operation.continues else matching_ids  # its first search may differ
    if among == [] or _has_changed_all(operation, parsed):
        return {"by_state": {}, "ids": []}
    counted = await _read(conn, operation, COUNT_MAX_MS, whole=False, among=among)
    return {"by_state": counted["by_state"], "ids": counted["ids"]}


async def _was_listed_by_id(conn: Connection, operation: BatchOperation) -> bool:
    """Return whether the scan has ended and kept the confirmed jobs, as only a lookup does."""
    if not operation.confirmed or "phase" in operation.cursor:
        return False
    return bool(await run.value(conn, "records/has_confirmed", {"id": operation.id}))


async def _store_left_out(
    conn: Connection, operation: BatchOperation, parsed: ParsedOperation
) -> list[int] | None:
    """Store `arrived_later` and `unchecked`. Returns the jobs that may remain, if they are few."""
    job_filter = parsed.filter
    jobs = _in_any_attempt(parsed) if parsed.follows_attempts else candidates(parsed)
    lanes = compile_filter(job_filter.only({"queue", "queues", "priority"}))
    holes: dict[str, sql.Composable] = {"lanes": lanes.sql, "unchecked": sql.SQL("false")}
    if job_filter.compares_args:
        is_unchecked = unchecked.condition(job_filter)
        holes["unchecked"] = is_unchecked.sql
        jobs = replace(jobs, params={**is_unchecked.params, **jobs.params})
    async with jobs.reading(conn, LEFT_OUT_MAX_MS, "they weren't counted"):
        await _choose_plans(conn, job_filter)
        (counted,) = await jobs.read(
            conn,
            "records/count_left_out",
            holes,
            id=operation.id,
            bound=operation.scan_bound,
            selected_states=sorted(parsed.spec.states & named_states(job_filter)),
            ids_max=LOOKED_UP_MAX_JOBS,
        )
        counts = {
            "id": operation.id,
            "later": 0 if operation.continues else counted["later"],  # as in `steps.scan`
            "unchecked": counted["unchecked"] if job_filter.compares_args else None,
        }
        await run.count(conn, "records/store_left_out", counts)
    ids: list[int] | None = counted["ids"]
    return ids


async def _read(
    conn: Connection,
    operation: BatchOperation,
    max_ms: int,
    *,
    whole: bool,
    among: list[int] | None = None,
) -> Row:
    """Find the jobs that the first operation meant, and that no continuation has settled.

    With `among`, only these jobs are looked up.
    """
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
    if among is not None:
        parsed = replace(parsed, filter=parsed.filter.model_copy(update={"ids": among}))
    jobs = candidates(parsed)
    async with jobs.reading(conn, max_ms, "they weren't counted"):
        await _choose_plans(conn, parsed.filter)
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


async def _choose_plans(conn: Connection, job_filter: JobFilter) -> None:
    # With outdated statistics, the planner would read all queues to count the jobs of one.
    if not (job_filter.queue or job_filter.queues):
        await run.row(conn, "run/by_any_plan")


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
        named = named_states(job_filter)
        wide = _in_any_attempt(parsed)
        jobs = replace(
            wide,
            where=run.statement("records/in_or_between_states").format(filter=wide.where),
            params={**wide.params, "named": sorted(named)},
            since=None if JobState.AVAILABLE in named else jobs.since,
        )
    return replace(jobs, where=unless_skipped(Change(spec, job_filter), jobs.where))


def _in_any_attempt(parsed: ParsedOperation) -> Candidates:
    """Return the eligible and the running jobs that match the search without its states."""
    stateless = parsed.filter.model_copy(update={"state": None, "states": None})
    jobs = candidates(replace(parsed, filter=stateless))
    if JobState.RUNNING in parsed.spec.states:
        return jobs
    with_running = run.statement("kinds/or_running").format(jobs=jobs.jobs)
    return replace(jobs, jobs=sql.SQL("({})").format(with_running))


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
    return f"{verb_of(operation)} the remaining jobs"


def verb_of(operation: Operation) -> str:
    """Return the verb for more of the same change, such as "Retry"."""
    verb = Verb(*KINDS[operation["op_kind"]].verb).imperative
    return "Change" if verb == "Give" else verb  # which would need a second object
