"""Undo an operation with a new one that restores what it changed.

The undo covers the jobs that the first operation changed and that no earlier undo has restored. A
search narrows them by their current values, and the submission confirms the jobs that it finds. The
undo skips jobs that have changed since. Everything else works as for any operation: preview, plan
tokens, chunks, pause, rate, cancellation, and undoing the undo.

Recording an undo locks the row of the first operation. So there is one undo at a time, and none of
an operation whose items are being deleted, because retention takes the same lock. Only an undo with
`also_ran` may follow an active one, to return the jobs that the earlier undo skips.
"""

import re
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any, Final, Unpack, cast
from uuid import UUID

from psycopg import sql

from awa.batch.kinds.base import UNDO, get
from awa.batch.kinds.calls import SAMPLE, Comparison
from awa.batch.kinds.set_kind import SetKind
from awa.batch.kinds.sources import EVERYTHING
from awa.batch.kinds.undo import Undo, undo_spec
from awa.batch.kinds.undo import check_undoable as check_kind
from awa.batch.operation import ACTIVE_OPERATION_STATES, OperationState
from awa.batch.preview import lists
from awa.batch.preview.advice import relatives
from awa.batch.preview.advice.advise import advise
from awa.batch.preview.advice.approvals import with_approval
from awa.batch.preview.advice.part import Part
from awa.batch.preview.counting.count import count
from awa.batch.preview.counting.groups import Groups
from awa.batch.preview.preview import whole_preview
from awa.batch.request.candidates import Candidates, Counts, matching
from awa.batch.request.consequences.change import Change
from awa.batch.request.options import Options, checked
from awa.batch.request.plan import ParsedOperation, PlanSubject, refuse_copied
from awa.batch.request.records import chains, parts, read
from awa.batch.request.records.read import hold, no_such_operation
from awa.batch.request.records.short_ids import resolve, short
from awa.batch.request.records.undo_advice import UndoScope
from awa.batch.request.time_limits import PREVIEW_MAX_MS, rows_if_quick
from awa.batch.rows import Operation, Preview, UndoSummary
from awa.batch.submit.submission import Submission
from awa.batch.submit.submit import submit_to
from awa.core.command import Command
from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.errors import Conflict, NotFound, ValidationError, invalid_field
from awa.core.fleet.gather import Databases, as_databases, gather, is_fleet, only
from awa.core.query.advising import remarks
from awa.core.query.filter import JobFilter
from awa.core.query.sql import compile_filter
from awa.core.settings import PlanLimits
from awa.core.units.formatting import quantity
from awa.core.warning_codes import Code, Coded, coded, worst_first
from awa.toolkit.fleet import Target


def check_undoable(operation: Operation, undos: Sequence[UndoSummary]) -> None:
    """Raise `Conflict` unless the operation has ended and has changes that can be undone."""
    state = OperationState(operation["state"])
    if state in ACTIVE_OPERATION_STATES:
        raise _refused(
            operation,
            f"an operation that is {state} can't be undone",
            "wait until it has ended, or stop it, then undo it",
        )
    _check_kept(operation)
    active = [undo for undo in undos if undo["state"] in ACTIVE_OPERATION_STATES]
    if active:
        raise _refused(
            operation,
            f"operation {operation['id']} is being undone: {active[-1]['id']} is "
            f"{active[-1]['state']}",
            "wait until that has ended",
            active[-1],
        )
    undone = sum(undo["processed"] + undo.get("reselected", 0) for undo in undos)
    if undos and undone >= operation["processed"] + operation["reselected"]:
        raise _refused(
            operation,
            f"operation {operation['id']} has already been undone by {undos[-1]['id']}",
            "to apply its changes again, undo that operation, or submit a new one",
            undos[-1],
        )


def why_not_undoable(operation: Operation, undos: Sequence[UndoSummary]) -> str | None:
    """Return why the operation can't be undone now, or None if it can."""
    try:
        check_undoable(operation, undos)
    except Conflict as refused:
        return refused.message
    return None


def _check_kept(operation: Operation) -> None:
    """Check that the operation changed jobs, and that their previous values are still stored."""
    try:
        check_kind(undo_spec(operation)["op_kind"])
    except ValidationError as error:
        raise _refused(operation, error.fields[0].message) from None
    if not (operation["processed"] or operation["reselected"]):
        raise _refused(
            operation, f"operation {operation['id']} changed nothing, so there is nothing to undo"
        )
    if operation["purge_began_at"] is not None:
        raise _refused(
            operation,
            f"operation {operation['id']} is being deleted, so the previous values are gone",
            "submit a new operation that puts the jobs where they should be",
        )
    if not operation["keeps_places"]:
        raise _refused(
            operation,
            f"operation {operation['id']} was run by an older version, which did not record what "
            "an undo needs",
            "submit a new operation that puts the jobs where they should be",
        )


def _refused(
    operation: Operation,
    message: str,
    hint: str | None = None,
    undo: UndoSummary | None = None,
) -> Conflict:
    details = {"state": operation["state"]}
    if undo is not None:
        details |= {"undo": str(undo["id"]), "undo_state": undo["state"]}
    return Conflict(message, hint=hint, details=details)


# Up to this many jobs are looked up one by one; for more, the backlog is read once.
BY_ID_MAX_JOBS: Final = 2_000
GONE_MAX_JOBS: Final = 10_000
EFFECTS_MAX_COUNT: Final = 3
NAMED_MAX_OPERATIONS: Final = 3
_NOT_WAITING: Final = "not_waiting"


@dataclass(frozen=True, slots=True)
class UndoTarget:
    """The operation to undo, with its earlier undos, and which of its jobs to restore."""

    operation: Operation
    filter: JobFilter = field(default_factory=JobFilter)
    also_ran: bool = False

    @property
    def subject(self) -> PlanSubject:
        """Return what a plan token of this undo is bound to."""
        return PlanSubject(UNDO, self.filter, undo_spec(self.operation, also_ran=self.also_ran))

    async def candidates(self, conn: Connection, max_ms: int = PREVIEW_MAX_MS) -> Candidates:
        """Return the matching jobs that are still as the operation left them."""
        is_large = self.operation["processed"] > BY_ID_MAX_JOBS
        kind = get(self.subject.spec["op_kind"])
        jobs = Candidates(
            jobs=kind.undo_source.by_walk if is_large else kind.undo_source.by_id,
            where=sql.SQL("j.why IS NULL"),
            why_not=sql.SQL("j.why"),
            gone_ids=run.statement("submit/gone_ids").format(limit=sql.Literal(GONE_MAX_JOBS)),
            ended_at=run.statement("submit/ended_at"),
            unchanged=sql.SQL("false"),
            params={
                "undo_of": self.operation["id"],
                "undos": [undo["id"] for undo in self.operation["undos"]],
                "also_ran": self.also_ran,
                "among": None,
            },
            sample="submit/undo_sample_edited" if kind.changes_args else "submit/undo_sample",
            renames=self.operation["spec"].get("rename"),
            by_hash_join=is_large,
            if_slow="undo it without a plan; each job is checked before it is changed",
        )
        if not self.filter.given():
            return jobs
        predicate = compile_filter(self.filter, whole_rows=True, reads_all=is_large)
        among = run.statement("submit/among_many" if is_large else "submit/among_few")
        is_changed = among.format(items=run.statement("kinds/undone_items"))
        stored = Candidates(
            EVERYTHING.by_walk if is_large else EVERYTHING.by_id,
            sql.SQL(" AND ").join([is_changed, predicate.sql]),
            jobs.unchanged,
            {**jobs.params, **predicate.params},
        )
        async with stored.reading(conn, max_ms):
            (matches,) = await stored.read(conn, "request/job_ids")
        return jobs.only(matches["ids"])


def search_of(filter: Any) -> JobFilter:
    """Check the filter of an undo. Raises `ValidationError`."""
    job_filter = JobFilter.parse(filter)
    refuse_copied(filter=job_filter.to_json())
    return job_filter


async def undo(
    target: Target,
    id_or_prefix: UUID | str,
    filter: Any = None,
    *,
    also_ran: bool = False,
    **options: Unpack[Options],
) -> Operation:
    """Submit an undo to the databases in which the operation has changed jobs, and return it.

    Raises `NotFound`, `Conflict` if the operation can't be undone, and the errors of `submit`.
    """
    options = checked(options)
    settled = await lists.filter_to_submit(target, JobFilter.parse(filter), options)
    filter, warnings = settled.filter, settled.remarks
    selection: dict[str, Any] = {"filter": search_of(filter), "also_ran": also_ran}
    async with located(target, id_or_prefix) as (operation_id, databases):
        parts.refuse_old_ids(databases, filter)
        prepare = partial(undo_submission, operation_id=operation_id, options=options, **selection)
        warnings += await remarks.about(databases, selection["filter"])
        if not (options.get("plan_token") or selection["filter"].given()):
            later = await gather(
                databases, lambda _, conn: _later_cancellations(conn, operation_id)
            )
            warnings += dict.fromkeys(text for part in later.results.values() for text in part)
        row = await submit_to(target, databases, prepare, options)
        chain = await chains.of(target, row)
    is_whole = options.get("max_jobs") is None
    chain_warnings = chain.other_undos(operation_id, UndoScope.of(row), is_whole=is_whole)
    return remarks.added(row, [*warnings, *row.get("warnings", ()), *chain_warnings])


@asynccontextmanager
async def located(
    target: Target, id_or_prefix: UUID | str
) -> AsyncIterator[tuple[UUID, Databases]]:
    """Yield the id of an operation, and the databases that have a part of it or may have one."""
    try:
        operation_id = await resolve(target, id_or_prefix)
        databases = as_databases(target)
        if is_fleet(databases):
            row = await parts.get(databases, operation_id)
            names = {*row["databases"], *row["unreachable"]}.difference(row["missing"])
            databases = only(databases, names)
        yield operation_id, databases
    except NotFound:
        await _refuse_active_rule(target, id_or_prefix)
        raise


async def _refuse_active_rule(target: Target, id_or_prefix: UUID | str) -> None:
    """Raise `NotFound` for the id of a rule, whose changes become an operation when it ends."""
    prefix = str(id_or_prefix).replace("-", "").lower()
    if not re.fullmatch(r"[0-9a-f]{4,32}", prefix):
        return
    params = {"prefix": prefix}
    rules = await gather(target, lambda _, conn: run.row(conn, "submit/active_rule", params))
    if rule := next(filter(None, rules.results.values()), None):
        advice = (
            "end the rule first, and then repeat the undo"
            if rule["changes_jobs"]
            else "it only holds jobs, so there is nothing to undo; end it to release them"
        )
        raise NotFound(
            f"{id_or_prefix} is an active rule, not a batch operation",
            hint=f"{advice}: {Command.of('rule', 'end', rule['id'])}",
        )


async def undo_submission(
    conn: Connection, operation_id: UUID | str, options: Options, **selection: Any
) -> Submission:
    """Check the request for an undo, and lock the operation until the transaction ends."""
    locked = await hold(conn, operation_id)
    key = options.get("idempotency_key")
    # A repeated request returns the existing undo instead of conflicting with it.
    repeated = key is not None and await read.submitted_with(conn, key)
    target = await _target(conn, locked["id"], check=not repeated, **selection)
    request = ParsedOperation(Undo.parse(target.subject.spec), target.filter, options=options)
    return Submission(request, await target.candidates(conn), {"undo_of": locked["id"]})


async def preview_undo(
    target: Target, id_or_prefix: UUID | str, filter: Any = None, **limits: Any
) -> Preview:
    """Count and sample the jobs that an undo would restore now, as `preview` does.

    `ineligible` counts the other jobs by reason. Raises the errors of `undo`, and `TooSlow`.
    """
    settled = await lists.filter_to_submit(target, JobFilter.parse(filter), {})
    preview = await preview_restored(target, id_or_prefix, settled.filter, **limits)
    warnings = [*coded(Code.LIST, settled.remarks), *preview["warnings"]]
    return preview | {"warnings": worst_first(warnings)}


async def preview_restored(
    target: Target,
    id_or_prefix: UUID | str,
    filter: Any = None,
    *,
    is_subset: bool = False,
    max_jobs: int | None = None,
    masked_filter: dict[str, Any] | None = None,
    **limits: Any,
) -> Preview:
    """As `preview_undo`. The approval policy isn't applied to a subset of the databases.

    `masked_filter` is as in `preview_jobs`.
    """
    search = search_of(filter)
    async with located(target, id_or_prefix) as (operation_id, databases):
        parts.refuse_old_ids(databases, search)
        chain = await chains.of(target, await parts.get(databases, operation_id))
        gathered = await gather(
            databases, lambda _, conn: _preview_part(conn, operation_id, search, **limits)
        )
    visible_search = search if masked_filter is None else None
    preview = await whole_preview(
        target, parts.undoable(gathered), visible_search, is_subset=is_subset, max_jobs=max_jobs
    )
    if masked_filter is not None:
        preview["filter"] = masked_filter
    scope = UndoScope.of(preview)
    is_whole = max_jobs is None
    advice = scope.move_back_advice(preview["spec"], preview["ineligible"], is_whole=is_whole)
    chain_warnings = chain.before_undo(operation_id, scope, is_whole=is_whole)
    preview["warnings"] = [
        *coded(Code.OTHER_STEPS, chain_warnings),
        *preview["warnings"],
        *(part.warning(Code.NOT_MOVED_BACK) for part in advice),
    ]
    return await with_approval(target, preview, gathered, with_policy=not is_subset)


async def _preview_part(
    conn: Connection,
    operation_id: UUID,
    filter: JobFilter,
    *,
    also_ran: bool = False,
    plan_limits: PlanLimits | None = None,
    max_ms: int = PREVIEW_MAX_MS,
) -> Part:
    target = await _target(conn, operation_id, filter=filter, also_ran=also_ran)
    spec = Undo.parse(target.subject.spec)
    jobs = await target.candidates(conn, max_ms)
    counted = await count(
        conn,
        target.subject,
        Change(spec),
        jobs,
        partial(_ineligible, conn),
        plan_limits=plan_limits,
        max_ms=max_ms,
    )
    advice = await advise(conn, counted, max_ms=max_ms)
    read = partial(run.rows, conn, "advice/undone_relatives", {"id": operation_id})
    family_warnings = await relatives.warnings(conn, get(spec.op_kind).undo_relatives, read)
    warnings = []
    if counted.summary["total_matched"] and get(spec.op_kind).undo_moves_jobs:
        ordered = partial(run.rows, conn, "submit/ordered_job", {"id": operation_id})
        if await rows_if_quick(conn, ordered) != []:
            warnings = ["Newer jobs with the same ordering key may run before the restored ones."]
    findings = [
        *await _later_cancellations(conn, operation_id, jobs.among),
        *advice.findings,
        *family_warnings,
        *await _of_same_effect(conn, spec, jobs, max_ms),
    ]
    advice = replace(advice, findings=findings, of_kind=coded(Code.EFFECT_OF_KIND, warnings))
    return Part(counted.having(undo_of=operation_id), advice)


async def _later_cancellations(
    conn: Connection, operation_id: UUID, among: str | None = None
) -> list[str]:
    """Name the operations that keep some of the jobs cancelled."""
    params = {"id": operation_id, "among": among, "limit": NAMED_MAX_OPERATIONS}
    return [
        Coded(
            Code.FINDING,
            f"This skips {quantity(row['jobs'])} that operation {short(row['id'])} by "
            f"{row['submitted_by']} has cancelled too. To restore such jobs, undo it first:",
            command=Command.of("bulk", "undo", row["id"]),
            jobs=row["jobs"],
        )
        for row in await run.rows(conn, "submit/later_cancellations", params)
    ]


async def _of_same_effect(conn: Connection, undo: Undo, jobs: Candidates, max_ms: int) -> list[str]:
    """Return the warnings of the kinds that would make the same changes as an undo."""
    if get(undo.op_kind).changes_args:
        holes = {"restored": sql.SQL("(j.before ->> 'args')")}
        async with jobs.reading(conn, max_ms):
            (sample,) = await jobs.read(conn, "kinds/changed_calls", holes, to_kind=None, **SAMPLE)
        return Comparison(sample).misfits()
    may_cancel = get(undo.op_kind).descendants and await run.value(conn, "request/any_workflows")
    if not (may_cancel or undo.op_kind == SetKind.name):
        return []
    warnings = []
    async with jobs.reading(conn, max_ms):
        for row in await jobs.read(conn, "submit/same_effect", limit=EFFECTS_MAX_COUNT):
            spec = get(row["op_kind"]).parse(row["spec"])
            read = partial(matching(spec, JobFilter()).only(row["ids"]).read, conn)
            count_relatives = partial(read, "advice/relatives")
            warnings += spec.warnings() + await spec.findings(read)
            warnings += await relatives.warnings(conn, spec.relatives, count_relatives)
    return list(dict.fromkeys(warnings))


async def _target(
    conn: Connection, operation_id: UUID, filter: JobFilter, *, also_ran: bool, check: bool = True
) -> UndoTarget:
    """Read the operation in a new statement, so that it has the undos committed before the lock."""
    operation = cast("Operation | None", await run.row(conn, "records/get", {"id": operation_id}))
    if operation is None:
        raise no_such_operation(operation_id)
    if not isinstance(also_ran, bool):
        raise invalid_field("also_ran", f"expected true or false, got {also_ran!r}")
    if also_ran and undo_spec(operation)["op_kind"] != "move_queue":
        raise Conflict(
            f"operation {operation['id']} isn't a move, so jobs that have run can't be restored",
            hint="undo it without also_ran (--also-ran)",
        )
    if check:
        undos = operation["undos"]
        ended = [undo for undo in undos if undo["state"] not in ACTIVE_OPERATION_STATES]
        check_undoable(operation, ended if also_ran else undos)
    return UndoTarget(operation, filter, also_ran)


async def _ineligible(conn: Connection, counted: Groups) -> Counts:
    """Add what has become of the jobs that no longer wait, if that can be found out quickly."""
    reasons = {
        "moved" if reason == "moved_away" else reason: jobs
        for reason, jobs in counted.ineligible.items()
    }
    if not 0 < reasons.get(_NOT_WAITING, 0) <= GONE_MAX_JOBS:
        return reasons
    explain = partial(run.rows, conn, "submit/undo_gone", {"ids": counted.gone_ids})
    rows = await rows_if_quick(conn, explain)
    if rows is None:
        return reasons
    del reasons[_NOT_WAITING]
    return reasons | {row["reason"]: row["jobs"] for row in rows}
