"""Submit a batch operation. The runner of the maintenance leader carries it out.

A single database records it at once. A fleet has no common transaction, so it takes two rounds.
First each database checks the request and its plan, so one refusal means that nothing is submitted.
Then each stores its part, with the names of the others. So any part shows which ones are missing,
even if the submitting process died in between.
"""

from collections.abc import Awaitable, Callable, Collection, Mapping
from dataclasses import dataclass, replace
from datetime import datetime
from functools import partial
from typing import Any, Final, TypeAlias, TypedDict, Unpack
from uuid import UUID, uuid4, uuid5

from psycopg.types.json import Jsonb

from awa.batch.preview import lists
from awa.batch.preview.advice import unpreviewed
from awa.batch.preview.counting import limit
from awa.batch.request import approval, indirect_stops, missing_step, wording
from awa.batch.request.options import Options
from awa.batch.request.plan import ParsedOperation, parse_request, tokens_in
from awa.batch.request.records import read
from awa.batch.request.records.parts import (
    get,
    has_nothing_to_undo,
    jobs_left,
    read_part,
    refuse_old_ids,
    stopped,
    undoable,
    whole,
)
from awa.batch.request.trial import JOBS_DEFAULT
from awa.batch.rows import Operation
from awa.batch.submit import delays, repeats
from awa.batch.submit.submission import Submission, existing, refuse_empty_filter, submission_of
from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.engine.confirm import confirm_rule, unconfirmed_warning
from awa.core.errors import Conflict, invalid_field
from awa.core.fleet.gather import (
    Databases,
    Gathered,
    as_databases,
    gather,
    is_fleet,
    only,
    sole,
)
from awa.core.query.advising import remarks
from awa.core.warning_codes import Code, without
from awa.toolkit.fleet import Target, each

Prepare: TypeAlias = Callable[[Connection], Awaitable[Submission]]

# The id is derived from the idempotency key, so that it is the same whichever databases respond.
_KEY_NAMESPACE: Final = UUID("6f1d0c0e-53c1-4b5e-9a57-7d0a3f1b2c46")


async def submit(
    target: Target, op_kind: str, filter: Any, spec: Any, **options: Unpack[Options]
) -> Operation:
    """Parse a request and submit it. Raises `ValidationError` with the invalid fields."""
    request = parse_request(target, op_kind, filter, spec, options)
    return await submit_request(target, request)


async def submit_request(
    target: Target, request: ParsedOperation, *, with_advice: bool = True
) -> Operation:
    """Submit an operation to the reachable databases, or to its plan's databases, and return it.

    Repeating a request with the same `idempotency_key` returns the existing operation. A caller
    that has just shown the preview's warnings, and shows no others, needs no advice.

    Raises `ValidationError`, and `Conflict` if another request has used the key. With a plan token
    it also raises `PlanDrifted`, `PlanExpired`, and `TooSlow` if counting the jobs takes longer
    than `plan_max_ms`.
    """
    databases = as_databases(target)
    options = request.options
    settled = await lists.filter_to_submit(target, request.filter, options)
    job_filter, warnings = settled.filter, settled.remarks
    if job_filter != request.filter:
        request = request.with_filter(job_filter)
    refuse_empty_filter(request)
    if options["plan_token"] is None:  # otherwise its preview has checked this
        warnings += await missing_step.check(target, request)
        warnings += await unpreviewed.of_request(target, request)
    check_names = partial(remarks.check, filter=job_filter, has_matches=settled.has_matches)
    if is_fleet(databases):
        refuse_old_ids(databases, job_filter)
        prepare = partial(submission_of, request=request)
        row = await FleetSubmission(databases, new_id(options), prepare).submit(databases, options)
        if with_advice:
            of_names = (await check_names(databases, without=row["unreachable"])).remarks
            row = await _reported(databases, row, warnings + _not_counted(of_names, options))
        return row
    async with sole(databases) as conn:
        submission = await submission_of(conn, request)
        of_names = (await check_names(conn)).remarks if with_advice else []
        submitted = await submission.record(conn, options["plan_token"])
        row = await read.get(conn, submitted or await existing(conn, submission.params))
        if with_advice:
            row = await _reported(conn, row, warnings + _not_counted(of_names, options))
        return row if run.in_transaction(conn) else await confirm_hold(conn, row)


def _not_counted(warnings: list[str], options: Options) -> list[str]:
    """Drop the general warning about large arguments if a preview has counted such jobs."""
    if options.get("plan_token") is None:
        return warnings
    return without(warnings, Code.LARGE_ARGS)


async def submit_to(
    target: Target, databases: Databases, prepare: Prepare, options: Options
) -> Operation:
    """Submit an undo or a continuation to the `databases` that have the earlier operation."""
    if is_fleet(databases):
        rounds = FleetSubmission(as_databases(target), new_id(options), prepare)
        return await _reported(target, await rounds.submit(databases, options), [])
    async with sole(databases) as conn:
        async with conn.transaction():  # `prepare` locks the earlier operation
            submission = await prepare(conn)
            submitted = await submission.record(conn, options.get("plan_token"))
            operation_id = submitted or await existing(conn, submission.params)
        row = await _reported(conn, await read.get(conn, operation_id), [])
        return row if run.in_transaction(conn) else await confirm_hold(conn, row)


async def repeated(target: Target, operation: Operation) -> Operation:
    """Return the result of a repeated submission, whose first call may not have returned yet."""
    if operation["finalized_at"] is not None:
        return operation
    return await confirm_hold(target, await _reported(target, operation, []))


async def _reported(target: Target, row: Operation, of_search: list[str]) -> Operation:
    """Return a new operation with all its warnings."""
    warnings = [*of_search, *wording.left_out(row), *row.get("warnings", ())]
    return await delays.added_to(target, remarks.added(row, warnings))


async def jobs_for_policy(target: Target, operation: ParsedOperation) -> int:
    """Return how many jobs of an operation count towards a policy's threshold: 0 without one."""
    policies = await each(target, approval.policy)
    if all(policy is None or policy["more_than"] is None for policy in policies.values()):
        return 0

    async def count(conn: Connection) -> int:
        submission = await submission_of(conn, operation)
        return sum(await submission.count(conn))

    return sum((await each(only(as_databases(target), policies), count)).values())


async def confirm_hold(target: Target, operation: Operation) -> Operation:
    """With hold_jobs, wait until no job of a committed operation can start before it is reached."""
    if not operation["hold_jobs"]:
        return operation
    by_database = await each(target, lambda conn: confirm_rule(conn, operation["id"]))
    unconfirmed = [worker for part in by_database.values() for worker in part]
    warnings = [*operation.get("warnings", ()), *unconfirmed_warning(unconfirmed)]
    return remarks.added(operation | {"unconfirmed": unconfirmed}, warnings)


def new_id(options: Options) -> UUID:
    """Return the id that the parts of a new operation share."""
    key = options.get("idempotency_key")
    return uuid4() if key is None else uuid5(_KEY_NAMESPACE, key)


@dataclass(frozen=True, slots=True)
class _Checked:
    """The result of the first round in one database. `jobs` is counted only if it is needed."""

    now: datetime
    exists: bool = False
    is_planned: bool = True
    jobs: int = 0
    descendants: int = 0
    plan_token: str | None = None
    subject: approval.PolicySubject | None = None
    why: str | None = None
    """Why it needs an approval, if the reason depends on the selected jobs."""


@dataclass(frozen=True, slots=True)
class _Parts:
    """Each part's share of max_jobs and of the trial, and why all parts wait for an approval."""

    shares: Mapping[str, int | None]
    samples: Mapping[str, int | None]
    why: str | None
    checked: Mapping[str, _Checked]


class _PartsNote(TypedDict):
    """Each part's record of the whole operation, so that any part shows the missing ones."""

    databases: list[str]
    left_out: list[str]  # the databases that weren't reached, or that the plan doesn't cover
    max_jobs: int | None


@dataclass(frozen=True, slots=True)
class FleetSubmission:
    """Submits the parts of a fleet's operation under one id."""

    databases: Databases
    id: UUID
    prepare: Prepare

    async def submit(self, targets: Databases, options: Options) -> Operation:
        """Submit a new operation. Repeating an idempotency key submits the missing parts."""
        checked = undoable(await self.check(targets, options.get("plan_token"))).check()
        if any(part.exists for part in checked.results.values()):
            operation = await get(self.databases, self.id)
            is_done = stopped(operation) or not operation["missing"]
            return operation if is_done else await self.complete(operation, checked)
        key = options.get("idempotency_key")
        # Every preview gets a key, which must not keep it from being submitted during an outage.
        has_own_key = key is not None and not key.startswith(repeats.KEY_PREFIX)
        if has_own_key and options.get("max_jobs") is not None:
            checked.check_all(
                "an earlier request with this idempotency key may have used max_jobs there, so "
                "nothing was submitted; try again later, or submit it without a key"
            )
        ready = {name: part.jobs for name, part in checked.results.items() if part.is_planned}
        if not ready:
            checked.check_all()
            raise invalid_field("plan_token", "covers other databases", hint="preview again")
        shares = limit.shares(options.get("max_jobs"), ready)
        left_out = sorted({*checked.results, *checked.errors} - ready.keys())
        note: _PartsNote = {
            "databases": [*shares, *left_out],
            "left_out": left_out,
            "max_jobs": options.get("max_jobs"),
        }
        now = min(part.now for part in checked.results.values())
        trial = options.get("trial")
        sample = None if trial is None else int(trial.get("jobs", JOBS_DEFAULT))
        jobs = {name: min(ready[name], share or ready[name]) for name, share in shares.items()}
        why = await self._approval_reason(checked, sum(jobs.values()), left_out)
        parts = _Parts(shares, limit.shares(sample, jobs), why, checked.results)
        store = partial(self._store, parts, note, now)
        stored = await gather(only(self.databases, checked.results), store)
        operation = whole(Gathered(stored.results, checked.errors | stored.errors), self.id)
        return await confirm_hold(only(self.databases, stored.results), operation)

    async def complete(self, operation: Operation, checked: Gathered[_Checked]) -> Operation:
        """Store the missing parts that have passed the first round."""
        missing = set(operation["missing"])
        for name, error in checked.errors.items():
            if has_nothing_to_undo(error):
                missing.discard(name)
            elif name not in checked.unreachable:
                raise error
        ready = {
            name: part.jobs
            for name, part in checked.results.items()
            if part.is_planned and name in missing
        }
        unknown = operation["unreachable"].keys() - operation["missing"]
        unused_limit = jobs_left(operation)
        if unused_limit is not None and unknown:
            raise Conflict(
                f"the share of max_jobs in {', '.join(sorted(unknown))} is unknown",
                hint="try again when all databases with a part are reachable",
            )
        shares = limit.shares(unused_limit, ready)
        left_out = sorted(missing - ready.keys())
        note: _PartsNote = {
            "databases": [*operation["databases"], *unknown, *shares, *left_out],
            "left_out": left_out,
            "max_jobs": operation["max_jobs"],
        }
        # The other parts have the sample, and nobody has approved these jobs.
        request = operation["approval"]
        jobs = ((request and request["jobs"]) or 0) + sum(ready.values())
        why = (request and request.get("why")) or await self._approval_reason(
            checked, jobs, {*unknown, *left_out}
        )
        parts = _Parts(shares, {}, why, checked.results)
        store = partial(self._store, parts, note, operation["submitted_at"])
        return whole(await gather(self.databases, store), self.id)

    async def _approval_reason(
        self, checked: Gathered[_Checked], jobs: int, uncounted: Collection[str]
    ) -> str | None:
        """Return why the policy of a database requires an approval of the whole operation."""
        subjects = [part.subject for part in checked.results.values() if part.subject]
        if not subjects:
            return None
        jobs += sum(part.descendants for part in checked.results.values())
        reachable = only(self.databases, checked.results)
        why = await approval.reason_for(reachable, subjects[0], jobs, uncounted)
        return why or next((part.why for part in checked.results.values() if part.why), None)

    async def check(self, targets: Databases, plan_token: str | None) -> Gathered[_Checked]:
        """Run the first round, which changes nothing."""
        tokens = {} if plan_token is None else tokens_in(plan_token, self.databases)
        policies = await gather(targets, lambda _, conn: approval.policy(conn))
        has_policy = any(policies.results.values())

        async def check_one(name: str, conn: Connection) -> _Checked:
            async with conn.transaction(force_rollback=True):
                submission = await self.prepare(conn)
                checked = _Checked(await run.value(conn, "db/now"), plan_token=tokens.get(name))
                key = submission.params["idempotency_key"]
                if key is not None and await read.submitted_with(conn, key):
                    if await existing(conn, submission.params) != self.id:
                        raise Conflict(
                            f"idempotency key {key!r} belongs to an operation of one database",
                            hint="use a new key for a new request",
                        )
                    return replace(checked, exists=True)
                if tokens and name not in tokens:
                    return replace(checked, is_planned=False)
                await submission.refuse_harm(conn)
                recorded = await submission.insert(conn, tokens[name]) if tokens else None
                params = submission.params
                if has_policy or params["max_jobs"] is not None or params["trial"]:
                    jobs, descendants = await submission.count(conn, recorded)
                    checked = replace(checked, jobs=jobs, descendants=descendants)
                if has_policy:
                    why = submission.why or await indirect_stops.reason(
                        conn, submission.subject, submission.candidates, checked.descendants
                    )
                    checked = replace(checked, subject=submission.for_policy, why=why)
            return checked

        gathered = await gather({name: targets[name] for name in policies.results}, check_one)
        return Gathered(gathered.results, policies.errors | gathered.errors)

    async def _store(
        self, parts: _Parts, note: _PartsNote, at: datetime, name: str, conn: Connection
    ) -> Row | None:
        async with conn.transaction():
            if name in parts.shares:
                submission = await self.prepare(conn)
                part: Row = {"new_id": self.id, "submitted_at": at, "max_jobs": parts.shares[name]}
                if trial := submission.params["trial"]:
                    share = {"jobs": parts.samples.get(name, 0), "shared": True}
                    part["trial"] = Jsonb(trial.obj | share)
                submission = replace(submission, columns={**submission.columns, **part})
                token = parts.checked[name].plan_token
                is_new = await submission.record(conn, token, parts.why, is_checked=True)
                if not is_new and submission.params["idempotency_key"]:
                    await existing(conn, submission.params)
            await run.count(conn, "submit/note_parts", {"id": self.id, **note})
        return await read_part(self.id, name, conn)
