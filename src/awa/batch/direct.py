"""Submit an operation and wait for its result, as draining a queue does.

The maintenance leader runs it like any other. Without a leader, the caller runs its steps. Steps
lock the operation's row, so a leader may start at any time.
"""

import asyncio
import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from time import monotonic
from typing import Any, Final
from uuid import UUID, uuid4

from awa.batch.operation import FINAL_OPERATION_STATES, operation_from_row
from awa.batch.report.outages import outlasting
from awa.batch.request import approval
from awa.batch.request.plan import ParsedOperation
from awa.batch.request.records import read
from awa.batch.rows import Operation
from awa.batch.run.runner import Runner
from awa.batch.submit import control
from awa.batch.submit.submission import Submission, submission_of
from awa.core.command import Command
from awa.core.db import run
from awa.core.db.pool import Pool, connection
from awa.core.engine.maintaining.leases import LeaseGuard
from awa.core.engine.working import runtimes
from awa.core.errors import AwaError, Conflict, DatabaseError
from awa.core.fleet.gather import (
    Borrow,
    Databases,
    Gathered,
    as_only,
    for_each,
    is_fleet,
    only,
    responsive,
)
from awa.core.logs import Log
from awa.core.query.advising import remarks
from awa.core.settings import Settings
from awa.core.support.waiting import Backoff
from awa.toolkit import merge
from awa.toolkit.fleet import each, log_gaps

log = Log("awa.operations")

POLL_FIRST_S: Final = 0.02
POLL_MAX_S: Final = 0.25
STALLED_POLLS: Final = 40
CANCEL_MAX_S: Final = 2.0


@dataclass(frozen=True, slots=True)
class Result:
    """The operation, and the number of jobs that were changed during the call."""

    operation: Operation
    changed: int
    warnings: Sequence[str] = ()
    ids: Mapping[str, UUID] = field(default_factory=dict)
    """The operation of each database. In a fleet, `operation` is the first database's."""

    @property
    def more(self) -> bool:
        """True if the time limit was reached before the operation ended."""
        return self.operation["state"] not in FINAL_OPERATION_STATES


@dataclass(frozen=True, slots=True)
class Bulk:
    """Runs operations for one caller, who waits for up to `max_s` seconds."""

    target: Pool | Databases
    settings: Settings
    actor: str | None = None
    max_s: float = math.inf

    async def run(self, op_kind: str, filter: Any, spec: Any, reason: str | None = None) -> Result:
        """Change the matching jobs, with an operation in each database. Cancelling the call cancels
        them.

        An operation that an earlier call left unfinished is continued first. Raises
        `ValidationError`, `Conflict` if the operation needs an approval or somebody cancels it, and
        `DatabaseError` if it fails.
        """
        options = {"actor": self.actor, "reason": reason}
        request = ParsedOperation.parse(op_kind, filter, spec).with_options(options)
        target = self.target
        databases = target if isinstance(target, Mapping) else as_only(partial(connection, target))
        fleet = databases if is_fleet(databases) else {}

        async def run_in(name: str) -> Result:
            if is_fleet(databases):
                async with responsive(databases[name]):
                    pass
            part = _Part(databases[name], fleet, self.settings, self.actor, self.max_s)
            return await part.run(request)

        outcome = await for_each(databases, run_in)
        log_gaps(databases, outcome)
        ids = {name: part.operation["id"] for name, part in outcome.results.items()}
        return replace(outcome.check().merged(_added_up), ids=ids)


def _added_up(outcome: Gathered[Result]) -> Result:
    changed = {name: part.changed for name, part in outcome.results.items()}
    warnings = dict.fromkeys(text for part in outcome.results.values() for text in part.warnings)
    total = merge.total(Gathered(changed, outcome.errors))
    return Result(merge.first(outcome).operation, total, list(warnings))


@dataclass(frozen=True, slots=True)
class _Part:
    """Runs the operation of one database."""

    borrow: Borrow
    fleet: Databases
    settings: Settings
    actor: str | None
    max_s: float

    async def run(self, request: ParsedOperation) -> Result:
        async with self.borrow() as conn:
            submission = await submission_of(conn, request)
            warnings = await remarks.about(conn, request.filter, request.spec.to_json())
        return replace(await self._run(submission), warnings=warnings)

    async def _run(self, request: Submission) -> Result:
        until_s = monotonic() + self.max_s
        changed = 0
        async with self.borrow() as conn:
            earlier = await run.row(conn, "batch/same_active", request.params)
        if earlier is not None:
            row = await outlasting(
                partial(self._follow, earlier["id"], until_s, is_earlier=True), until_s
            )
            changed = row["processed"] - earlier["processed"]
            if row["state"] != "completed":
                return _result(row, changed)
        row = await self._submit(request, until_s)
        return _result(row, changed + row["processed"])

    async def _submit(self, request: Submission, until_s: float) -> Operation:
        why = await self._approval_reason(request)
        async with self.borrow() as conn:
            operation_id = await request.record(conn, None, why)
        assert operation_id is not None, "it has no idempotency key"
        try:
            return await outlasting(partial(self._follow, operation_id, until_s), until_s)
        except asyncio.CancelledError:
            await self._cancel(operation_id)
            raise

    async def _approval_reason(self, request: Submission) -> str | None:
        """Return why this database's jobs need an approval, counted with the jobs of its fleet."""
        fleet = self.fleet
        if not fleet or not any((policies := await each(fleet, approval.policy)).values()):
            return None
        async with self.borrow() as conn:
            if not any(await request.count(conn)):
                return None
        counts = await each(only(fleet, policies), request.count)
        jobs = sum(selected + descendants for selected, descendants in counts.values())
        uncounted = fleet.keys() - counts.keys()
        return await approval.reason_for(only(fleet, counts), request.for_policy, jobs, uncounted)

    async def _follow(
        self, operation_id: UUID, until_s: float, *, is_earlier: bool = False
    ) -> Operation:
        """Return the operation when it has ended, or at the time limit."""
        runner = self._runner(operation_id)
        pause = Backoff(POLL_FIRST_S, POLL_MAX_S)
        polls = 0
        updated_at = None
        while True:
            async with self.borrow() as conn:
                row = await read.get(conn, operation_id)
                is_led = row["not_before"] is None and await runtimes.leader(conn) is not None
            if row["approval"] and approval.is_requested(row["approval"]):
                approve = Command.of("bulk", "approve", operation_id)
                hint = f"somebody else can start it with: {approve}"
                if len(self.fleet) > 1:
                    hint = f"each database with matching jobs has its own request; {hint}"
                if is_earlier:
                    stop = Command.of("bulk", "stop", operation_id)
                    hint += (
                        ". It is your earlier request, and covers only the jobs that it selected "
                        f"then. To replace it, first run: {stop}"
                    )
                raise Conflict(
                    f"operation {operation_id} waits for an approval, because "
                    f"{row['approval']['why']}; nothing has been changed yet",
                    hint=hint,
                    details={"id": str(operation_id), "state": row["state"]},
                )
            if row["state"] in FINAL_OPERATION_STATES:
                async with self.borrow() as conn:
                    await control.release_parked(conn, operation_from_row(row))
                return row
            if monotonic() >= until_s:
                return row
            if is_led or not await runner.guarded_step(asyncio.Event()):
                await asyncio.sleep(pause.advance())
            polls = polls + 1 if row["updated_at"] == updated_at else 0
            updated_at = row["updated_at"]
            if polls == STALLED_POLLS:
                log.warning("the operation is waiting; see why: awa bulk show %s", row["id"])

    async def _cancel(self, operation_id: UUID) -> None:
        """Cancel the operation, so that a later leader doesn't continue it unexpectedly."""
        try:
            async with asyncio.timeout(CANCEL_MAX_S):
                async with self.borrow() as conn:
                    await control.cancel(conn, operation_id, actor=self.actor, reason="interrupted")
                await self._runner(operation_id).step()
        except (AwaError, TimeoutError) as error:
            log.warning("operation %s could not be cancelled: %r", operation_id, error)

    def _runner(self, operation_id: UUID) -> Runner:
        return Runner(self.borrow, LeaseGuard(uuid4(), None), self.settings, only=operation_id)


def _result(row: Operation, changed: int) -> Result:
    after = f"after changing {row['processed']:,} of its jobs"
    hint = f"for details, run: awa bulk show {row['id']}"
    if row["state"] == "cancelled":
        raise Conflict(f"the operation was cancelled {after}", hint=hint)
    if row["state"] == "failed":
        raise DatabaseError(f"the operation failed {after}: {row['last_error']}", hint=hint)
    return Result(row, changed)
