"""Check an operation and record it in one database.

Everything that can be wrong is checked before anything is written, because an operation may change
millions of jobs.

A plan token carries the bound of its preview. The transaction that records the operation stores
the ids of the jobs within that bound, and is rolled back if they differ too much from the preview.
A request for an approval stores its jobs, too. However long the operation then waits, its scan
leaves out every other job, and counts it in `arrived_later`.
"""

from collections.abc import Mapping
from contextlib import AbstractAsyncContextManager
from dataclasses import asdict, dataclass, field, replace
from functools import cached_property, partial
from typing import Any
from uuid import UUID

from psycopg import sql
from psycopg.types.json import Jsonb

from awa.batch.kinds.base import UNDO
from awa.batch.kinds.cancel import Cancel
from awa.batch.request import (
    approval,
    compared_keys,
    indirect_stops,
    ordering_keys,
    plan,
    prefetched,
    queue_limits,
    rivals,
)
from awa.batch.request.candidates import Candidates, candidates, count_of
from awa.batch.request.descendants import count_descendants
from awa.batch.request.options import OPTIONS, Options
from awa.batch.request.plan import Bound, Count, ParsedOperation, Plan, PlanSubject
from awa.batch.request.records import read
from awa.batch.request.time_limits import PREVIEW_MAX_MS
from awa.batch.request.trial import new_trial
from awa.batch.submit import holding, skips
from awa.batch.submit.drift import PlanDrifted, drift_between
from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.errors import Conflict, invalid_field
from awa.core.settings import PlanLimits


async def submission_of(conn: Connection, request: ParsedOperation) -> Submission:
    """Make the checks of a request that need the database. Raises `ValidationError`."""
    for predicate in request.filter.predicates:
        await run.value(conn, "awa.json_predicate", {"text": predicate})
    await queue_limits.check(conn, request.spec, request.filter)
    await compared_keys.check(conn, request.spec, request.filter)
    return Submission(request, candidates(request))


@dataclass(frozen=True)
class Submission:
    """A request in one database, with the jobs that it selects there."""

    request: ParsedOperation
    candidates: Candidates
    columns: Mapping[str, Any] = field(default_factory=dict)
    """The `params` that make it an undo, a continuation, or a part of a fleet's operation."""
    why: str | None = None
    """The reason for an approval that a continuation has inherited."""

    @cached_property
    def subject(self) -> PlanSubject:
        """The kind, the filter and the spec as they are stored."""
        return self.request.subject

    @cached_property
    def params(self) -> Mapping[str, Any]:
        """The parameters of the statements that record the operation."""
        return {**submit_params(self.subject, self.request.options), **self.columns}

    async def count(self, conn: Connection, recorded: Recorded | None = None) -> tuple[int, int]:
        """Return the number of jobs, and of the descendants that change with them.

        These are the jobs that match now, unless `recorded` has confirmed ones.
        """
        stored = recorded and recorded.counts
        jobs = self.candidates
        confirmed_by = (
            recorded.id if recorded and stored and self.params["undo_of"] is None else None
        )
        async with self._reading(conn):
            jobs = await jobs.narrowed(conn)
            count, _ = count_of(stored or await jobs.count(conn))
            return count.jobs, await count_descendants(conn, self.subject, jobs.read, confirmed_by)

    @property
    def for_policy(self) -> approval.PolicySubject:
        """The subject of `approval.reason_for`."""
        return approval.PolicySubject(
            op_kind=self.subject.op_kind,
            filter=self.subject.filter.to_json(),
            spec=self.subject.spec,
            undo_of=self.params["undo_of"],
            max_jobs=self.params["max_jobs"],
        )

    @property
    def _max_ms(self) -> int:
        return self.request.options.get("plan_max_ms", PREVIEW_MAX_MS)

    def _reading(self, conn: Connection) -> AbstractAsyncContextManager[None]:
        return self.candidates.reading(conn, self._max_ms, "nothing was submitted")

    async def refuse_harm(self, conn: Connection) -> None:
        """Refuse a new operation that would lose its jobs to another one, or reorder them.

        A repeated request isn't checked, because it returns the first operation.
        """
        params = self.params
        if (key := params["idempotency_key"]) and await read.submitted_with(conn, key):
            return
        if params["op_kind"] == Cancel.name:
            await self._refuse_rivals(conn)
        elif params["hold_jobs"] is None and params["max_jobs"] is None:
            await ordering_keys.check(conn, self.request, self.candidates)

    async def _refuse_rivals(self, conn: Connection) -> None:
        """Raise `Conflict` for a cancellation whose jobs another operation is taking away."""
        params = self.params
        if (start := params["not_before"]) and start > await run.value(conn, "db/now"):
            return  # the start time decides its turn
        decided = [*params["overtakes"], *self.request.options.get("follows", ())]
        await rivals.refuse(
            conn, self.request, self.candidates, params["priority"], decided=decided
        )

    async def record(
        self,
        conn: Connection,
        plan_token: str | None,
        why: str | None = None,
        *,
        is_checked: bool = False,
    ) -> UUID | None:
        """Record the operation and return its id, or None if its idempotency key was used before.

        Under an approval policy, its jobs are counted in the same transaction. With `why`, it needs
        an approval anyway. `is_checked` is for a fleet, whose first round has made the checks.
        """
        if not is_checked:
            await self.refuse_harm(conn)
        why = why or self.why
        async with conn.transaction():
            recorded = await self.insert(conn, plan_token, is_checked=is_checked)
            if recorded is None:
                return None
            if why or recorded.has_policy:
                async with self._reading(conn):
                    await self._apply_policy(conn, recorded, why)
            if recorded.holds_jobs:
                await self._complete_hold(conn, recorded, may_wait=bool(why or recorded.has_policy))
        return recorded.id

    async def _apply_policy(self, conn: Connection, recorded: Recorded, why: str | None) -> None:
        jobs = await self.candidates.narrowed(conn)
        why = why or await self._reason_with_others(conn, recorded)
        await apply_policy(conn, recorded.id, self.subject, jobs, stored=recorded.counts, why=why)

    async def _complete_hold(self, conn: Connection, recorded: Recorded, *, may_wait: bool) -> None:
        """Confirm the jobs that workers may have prefetched, and give a hold by ids its jobs."""
        stored = recorded.counts[0] if recorded.counts else {}
        if claimed := stored.get("claimed"):
            params = {"operation": recorded.id, "ids": claimed}
            await run.count(conn, "submit/confirm_claimed", params)
        if may_wait or stored.get("has_provisional_hold", True):
            await holding.at_submission(conn, recorded.id, self.subject.filter, self._max_ms)

    async def _reason_with_others(self, conn: Connection, recorded: Recorded) -> str | None:
        """Return why it needs an approval, if its command submits other operations, too."""
        if not approval.other_jobs.get():
            return None
        jobs, descendants = await self.count(conn, recorded)
        jobs = min(jobs, self.params["max_jobs"] or jobs)
        return await approval.reason_for(conn, self.for_policy, jobs + descendants)

    async def _insert_without_plan(self, conn: Connection) -> Recorded | None:
        """Insert the operation. Its jobs are stored only if it selects among given ids."""
        recorded = await self._insert_row(conn)
        if recorded is None or self.candidates.among is None:
            return recorded
        async with self._reading(conn):
            jobs = await self.candidates.narrowed(conn)
            return replace(recorded, counts=await self._confirm(conn, recorded, jobs))

    async def insert(
        self, conn: Connection, plan_token: str | None, *, is_checked: bool = False
    ) -> Recorded | None:
        """Insert the operation with the jobs of its plan, unless that has expired or drifted."""
        if plan_token is None:
            return await self._insert_without_plan(conn)
        planned, now = await plan.unsealed(conn, plan_token, self.subject)
        async with self._reading(conn):
            # A repeated request returns the first operation, however much has changed since.
            if (recorded := await self._insert_row(conn, planned)) is None:
                return None
            if not is_checked:
                planned.check_fresh(now)
            counts, count = await self._bind(conn, recorded, planned)
            if not is_checked:
                await self._check_drift(conn, planned, counts, count)
        return replace(recorded, counts=counts)

    async def _insert_row(self, conn: Connection, planned: Plan | None = None) -> Recorded | None:
        """Return the new operation, or None if its idempotency key was used before."""
        preview = {
            "previewed": planned and planned.count.jobs,
            "unchecked": planned and planned.count.unchecked,
            "previewed_at": planned and (planned.bound.counted_at or planned.made_at),
        }
        row = await run.row(conn, "submit/submit", {**self.params, **preview})
        return None if row is None else Recorded(row["id"], row["hold_jobs"], row["has_policy"])

    async def _check_drift(
        self, conn: Connection, planned: Plan, counts: list[Row], count: Count
    ) -> None:
        """Raise PlanDrifted if the stored jobs differ too much from the preview."""
        if self.subject.spec.get("also_ran"):  # every job of the undone operation is meant
            return
        limits = self.request.options.get("plan_limits") or PlanLimits()
        tolerance = limits.tolerance(planned.count.jobs)
        returned = 0
        if announced := planned.count.prefetched:
            returned = await prefetched.handed_back(conn, announced, counts[0]["claimed"])
        # Neither the announced jobs nor those that have run are drift. A job can be both, so the
        # two allowances don't add up.
        drift = drift_between(planned.count, count, tolerance + returned)
        if drift and drift_between(planned.count, _not_run(counts, count), tolerance):
            raise PlanDrifted.of(drift)

    async def _bind(
        self, conn: Connection, recorded: Recorded, planned: Plan
    ) -> tuple[list[Row], Count]:
        """Store which jobs of its plan an operation may change, and return their counts."""
        jobs = await self.candidates.narrowed(conn)
        counts = await self._confirm(conn, recorded, jobs, planned.bound)
        skipped = await skips.store(
            conn,
            recorded.id,
            self.request,
            jobs,
            planned=planned.count,
            counts=counts,
            max_ms=self._max_ms,
        )
        return counts, replace(count_of(counts)[0], skipped=skipped)

    async def _confirm(
        self, conn: Connection, recorded: Recorded, jobs: Candidates, bound: Bound | None = None
    ) -> list[Row]:
        subject = self.subject
        claimed = None
        if recorded.holds_jobs and subject.op_kind != UNDO:
            claimed = prefetched.candidates(self.request, jobs)
        return await _confirm_jobs(conn, recorded.id, subject, jobs, bound, claimed=claimed)


@dataclass(frozen=True, slots=True)
class Recorded:
    """A new operation, and the counts of its confirmed jobs if it had a plan token."""

    id: UUID
    holds_jobs: bool
    has_policy: bool
    counts: list[Row] | None = None


async def _confirm_jobs(
    conn: Connection,
    operation_id: UUID,
    subject: PlanSubject,
    jobs: Candidates,
    bound: Bound | None = None,
    *,
    claimed: Candidates | None = None,
) -> list[Row]:
    """Store the matching jobs within the bound, and return their counts.

    Each row also has the ids of the `claimed` jobs, which are neither stored nor counted.
    """
    params = {"operation": operation_id, "needs_failure": _needs_failure(subject)}
    fragments: dict[str, sql.Composable] = {"claimed": sql.NULL}
    if claimed is not None:
        ids = run.statement("request/ids_of_jobs")
        fragments["claimed"] = ids.format(jobs=claimed.jobs, filter=claimed.where)
        params |= claimed.params
    store = partial(Candidates.read, **params, **asdict(bound or Bound()))
    if subject.op_kind != UNDO:
        fragments["has_run"] = run.statement("submit/has_run")
        return await store(jobs, conn, "submit/confirm_jobs", fragments)
    # No job can join the items of an ended operation, so only the items of a search are stored.
    # That includes the jobs that can't be restored, which the undo reports as skipped.
    if jobs.among is not None:
        all_jobs = replace(jobs, where=sql.SQL("true"))
        fragments["has_run"] = sql.SQL("false")
        await store(all_jobs, conn, "submit/confirm_jobs", fragments)
    return await jobs.count(conn)


def _needs_failure(subject: PlanSubject) -> bool:
    """Return whether a job begins to match with its first failure, and so is a new arrival."""
    job_filter = subject.filter
    by_error = (
        job_filter.error_contains
        or job_filter.error_fingerprint
        or job_filter.failed_at_gte
        or job_filter.errored_at_gte
    )
    return bool(by_error or (job_filter.attempt_gte and not subject.spec.get("running")))


def _not_run(counts: list[Row], count: Count) -> Count:
    """Return a count without the jobs that have run since, which the preview may have missed."""
    rows = [
        row | {name: row[name] - row.get(f"{name}_run", 0) for name in ("jobs", "noop")}
        for row in counts
    ]
    return replace(count_of(rows)[0], skipped=count.skipped)


async def apply_policy(
    conn: Connection,
    operation_id: UUID,
    subject: PlanSubject,
    jobs: Candidates,
    *,
    stored: list[Row] | None = None,
    why: str | None = None,
) -> bool:
    """Count the jobs of a pending operation for the approval policy. Returns whether it waits for
    an approval, which then covers exactly these jobs.

    `stored` is the result of `_confirm_jobs`, if it was called. With `why`, it waits in any case.
    """
    counts = stored or await jobs.count(conn)
    confirmed_by = operation_id if stored and subject.op_kind != UNDO else None
    descendants = await count_descendants(conn, subject, jobs.read, confirmed_by)
    why = why or await indirect_stops.reason(conn, subject, jobs, descendants)
    if not await approval.is_needed(conn, operation_id, count_of(counts)[0].jobs, descendants, why):
        await approval.note_preview(conn, operation_id, counts, descendants)
        return False
    counts = stored or await _confirm_jobs(conn, operation_id, subject, jobs)
    await approval.note_preview(conn, operation_id, counts, descendants, why)
    return True


def submit_params(subject: PlanSubject, options: Options) -> dict[str, Any]:
    """Return the parameters of the statements that record an operation with checked options."""
    trial = new_trial(subject.op_kind, options["trial"])
    return {
        **{name: value for name, value in options.items() if name in OPTIONS},
        "op_kind": subject.op_kind,
        "filter": Jsonb(subject.filter.to_json()),
        "spec": Jsonb(subject.spec),
        "trial": None if trial is None else Jsonb(trial),
        "actor": options.get("actor"),
        "overtakes": list(options.get("overtakes", ())),
        **dict.fromkeys(("undo_of", "continues", "first_operation", "new_id", "submitted_at")),
    }


def refuse_empty_filter(request: ParsedOperation) -> None:
    """Raise `ValidationError` for an operation that would change every job by mistake."""
    if request.filter.is_empty() and not request.options.get("allow_all"):
        problem = "has an empty list of ids" if request.filter.matches_nothing() else "is empty"
        raise invalid_field(
            "filter",
            f"{problem}; an operation without a filter changes every job",
            hint="pass a filter, or confirm with allow_all=True (--all) that you mean every job",
        )


async def existing(conn: Connection, params: Mapping[str, Any]) -> UUID:
    """Return the operation with this idempotency key. Raises `Conflict` if it isn't the same."""
    row = await run.row(conn, "submit/by_idempotency_key", params)
    key = params["idempotency_key"]
    if row is None:
        raise Conflict(
            f"the operation with idempotency key {key!r} has just been deleted",
            hint="submit it again",
        )
    if not row["same"]:
        raise Conflict(
            f"idempotency key {key!r} belongs to another request",
            hint="use a new key for a new request; to repeat a request, replace relative times "
            "such as age:>1h with fixed ones",
            details={"id": str(row["id"])},
        )
    operation_id: UUID = row["id"]
    return operation_id
