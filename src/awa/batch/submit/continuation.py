"""Continue an ended operation with a new one that changes its remaining jobs.

A continuation stores the filter and the spec of the operation again. Its submission confirms the
jobs that `records/remaining.py` finds, so it changes no job twice, and none that arrived later.
Recording it locks the first operation, so there is one continuation at a time.
"""

from dataclasses import dataclass, replace
from functools import partial
from typing import Any, Unpack, cast
from uuid import UUID

from awa.batch.kinds import KINDS
from awa.batch.operation import operation_from_row
from awa.batch.preview.advice.approvals import with_approval
from awa.batch.preview.advice.part import Part
from awa.batch.preview.counting import estimate
from awa.batch.preview.preview import preview_part, whole_preview
from awa.batch.request import approval, wording
from awa.batch.request.candidates import candidates
from awa.batch.request.options import Options, checked, inherited
from awa.batch.request.plan import ParsedOperation, PlanSubject
from awa.batch.request.records import arrivals, chains, parts, read, remaining
from awa.batch.request.records.short_ids import resolve
from awa.batch.request.records.undo_advice import UndoScope
from awa.batch.request.time_limits import PREVIEW_MAX_MS
from awa.batch.rows import Operation, Preview
from awa.batch.submit.submission import Submission
from awa.batch.submit.submit import submit_to
from awa.batch.submit.undo import located
from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.errors import Conflict
from awa.core.fleet.gather import as_databases, gather
from awa.core.query.advising import remarks
from awa.core.query.redaction.stored_filters import mask_filters
from awa.core.warning_codes import Code, Coded, coded, worst_first
from awa.toolkit.fleet import Target


@dataclass(frozen=True, slots=True)
class Continuation:
    """The continuation of an operation. In a fleet, `operation` is the sum of all parts."""

    operation: Operation

    @classmethod
    async def of(cls, target: Target, id_or_prefix: UUID | str) -> Continuation:
        """Read the operation. Raises `NotFound`, and `Conflict` if it can't be continued."""
        operation = await parts.get(as_databases(target), await resolve(target, id_or_prefix))
        kind = KINDS.get(operation["op_kind"])
        undone = operation["undo_of"]
        if kind is None or kind.erases_records:
            again = undone and f"undo it again: {UndoScope.of(operation).command(undone)}"
            raise Conflict(
                f"operation {operation['id']} has no record of remaining jobs",
                hint=again or "submit a new one",
            )
        return cls(operation)

    @property
    def first_id(self) -> UUID:
        """The ID of the first operation in the chain."""
        return self.operation["first_operation"] or self.operation["id"]

    async def subject(self, target: Target) -> PlanSubject:
        """Return what a plan token is bound to."""
        async with located(target, self.first_id) as (_, databases):
            gathered = await gather(databases, lambda _, conn: self._parsed(conn))
        return next(iter(gathered.check().results.values())).subject

    async def preview(
        self,
        target: Target,
        *,
        is_subset: bool = False,
        max_jobs: int | None = None,
        with_rivals: bool = False,
        max_ms: int = PREVIEW_MAX_MS,
        **options: Any,
    ) -> Preview:
        """Preview the continuation. The approval policy isn't applied to a subset."""

        async def of_database(name: str, conn: Connection) -> Part:
            parsed, ids = await self._remaining(conn)
            request = parsed.with_options(options)
            counted, advice = await preview_part(request, name, conn, among=ids, max_ms=max_ms)
            counted = counted.having(continues=self.operation["id"], requires_allow_all=False)
            mask_filters([cast("dict[str, Any]", counted.summary)])
            why = counted.why or await self._approval_reason(conn)
            return Part(replace(counted, why=why), advice)

        async with located(target, self.first_id) as (_, databases):
            gathered = parts.undoable(await gather(databases, of_database))
        preview = await whole_preview(
            target, gathered, None, is_subset=is_subset, max_jobs=max_jobs, with_rivals=with_rivals
        )
        return await with_approval(target, preview, gathered, with_policy=not is_subset)

    async def warnings(self, target: Target) -> list[str]:
        """Say who has stopped the change and why, and which matching jobs it leaves out."""
        operation = self.operation
        chain = await chains.of(target, operation)
        warnings = coded(Code.CONTINUATION, map(str, chain.stops_to_overrule(operation["id"])))
        if (arrived := await arrivals.waiting(target, operation)) != 0:
            warnings.append(
                Coded(Code.LATER_ARRIVALS, wording.not_continued(arrived), jobs=arrived)
            )
        return warnings

    async def submission(self, conn: Connection, options: Options) -> Submission:
        """Check the request, and lock the first operation until the transaction ends."""
        await run.row(conn, "records/hold", {"id": self.first_id})
        key = options.get("idempotency_key")
        # A repeated request returns the existing continuation instead of conflicting with it.
        repeated = key is not None and await read.submitted_with(conn, key)
        parsed, ids = await self._remaining(conn, check=not repeated)
        request = replace(parsed, options=options)
        jobs = candidates(parsed).only(ids)
        chain = {"continues": self.operation["id"], "first_operation": self.first_id}
        return Submission(request, jobs, chain, await self._approval_reason(conn))

    async def _first(self, conn: Connection) -> dict[str, Any]:
        """Return this database's part of the first operation."""
        first = await run.row(conn, "records/parts", {"ids": [self.first_id]})
        if first is None:
            raise read.no_such_operation(self.first_id)
        return first

    async def _parsed(self, conn: Connection) -> ParsedOperation:
        return ParsedOperation.of(operation_from_row(await self._first(conn))).continued()

    async def _remaining(
        self, conn: Connection, *, check: bool = True
    ) -> tuple[ParsedOperation, str]:
        first = await self._first(conn)
        repeats = await run.rows(conn, "records/repeats", {"id": self.first_id})
        active = [row["id"] for row in (first, *repeats) if row["finalized_at"] is None]
        if active and check:
            raise Conflict(
                f"operation {active[0]} makes this change, and hasn't ended",
                hint=f"wait for it: awa bulk watch {active[0]}",
            )
        return await self._parsed(conn), await remaining.job_ids(conn, operation_from_row(first))

    async def _approval_reason(self, conn: Connection) -> str | None:
        """Require an approval if the earlier operation needed one, however few jobs remain."""
        request = self.operation["approval"]
        if request and request["state"] != "not_needed" and await approval.policy(conn):
            return "it continues an operation that needed an approval"
        return None


async def preview_continuation(
    target: Target, id_or_prefix: UUID | str, options: Options | None = None, **limits: Any
) -> Preview:
    """Count and sample the jobs that a continuation with these options would change now."""
    continuation = await Continuation.of(target, id_or_prefix)
    options = inherited(continuation.operation) | (options or {})
    if priority := options.get("priority"):
        limits["priority"] = priority
    preview = await continuation.preview(target, max_jobs=options.get("max_jobs"), **limits)
    description = wording.continuation(
        continuation.operation["id"], options, in_fleet="databases" in preview
    )
    preview = estimate.within_limits(preview, options)
    warnings = [*await continuation.warnings(target), description, *preview["warnings"]]
    return preview | {"warnings": worst_first(warnings)}


async def submit_continuation(
    target: Target, id_or_prefix: UUID | str, **options: Unpack[Options]
) -> Operation:
    """Submit the continuation of an operation, and return it. `options` override the old ones.

    Raises `NotFound`, `Conflict` if the change hasn't ended, and the errors of `submit`.
    """
    continuation = await Continuation.of(target, id_or_prefix)
    options = checked(inherited(continuation.operation) | options)
    prepare = partial(continuation.submission, options=options)
    # A caller with a plan token has seen them in the preview.
    warnings = [] if options.get("plan_token") else await continuation.warnings(target)
    async with located(target, continuation.first_id) as (_, databases):
        submitted = await submit_to(target, databases, prepare, options)
    return remarks.added(submitted, [*submitted.get("warnings", ()), *map(str, warnings)])
