"""Operation chains: an operation with its continuations, and the changes not yet undone."""

from dataclasses import dataclass
from datetime import UTC, datetime
from itertools import dropwhile, takewhile
from uuid import UUID

from awa.batch.operation import ACTIVE_OPERATION_STATES
from awa.batch.request.records import parts, remaining
from awa.batch.request.records.short_ids import short
from awa.batch.request.records.undo_advice import Advice, Offer, UndoScope
from awa.batch.rows import Operation
from awa.core.db import run
from awa.core.db.reading import grouped
from awa.core.db.run import Row
from awa.core.errors import NotFound
from awa.core.fleet.gather import as_databases, gather
from awa.core.units.formatting import quantity
from awa.core.warning_codes import Code
from awa.toolkit.fleet import Target


@dataclass(frozen=True, slots=True)
class StepPart:
    """One database's part of a step."""

    state: str
    processed: int
    restored: int
    whole_undos: list[UndoScope]
    """The scopes of the undos that no limit, stop or error has cut short."""

    def needs_undo(self, scope: UndoScope) -> bool:
        """Return whether it has such jobs to restore, or may still change some."""
        if self.state in ACTIVE_OPERATION_STATES:
            return True
        is_covered = any(undo.covers(scope) for undo in self.whole_undos)
        return self.processed > self.restored and not is_covered


@dataclass(frozen=True, slots=True)
class Stop:
    """The actor, time and reason of an operation's stop."""

    operation_id: UUID
    actor: str
    at: datetime
    reason: str | None

    def __str__(self) -> str:
        at = f"{self.at.astimezone(UTC):%Y-%m-%d %H:%M:%S} UTC"
        why = f": “{self.reason}”" if self.reason else ", without a reason."
        return f"Operation {short(self.operation_id)} was stopped by {self.actor} at {at}{why}"


@dataclass(frozen=True, slots=True)
class ChainStep:
    """An operation of a chain, with the jobs that it has changed and that undos have restored."""

    id: UUID
    state: str
    submitted_at: datetime
    processed: int
    restored: int
    parts: list[StepPart]
    stop: Stop | None = None
    finalized_at: datetime | None = None
    is_purged: bool = False
    undos: tuple[UUID, ...] = ()
    """The undos whose jobs are still restored."""


@dataclass(frozen=True, slots=True)
class OperationChain:
    """The steps of one change, oldest first."""

    steps: list[ChainStep]

    def summary(self) -> str | None:
        """Describe the steps, if there are several."""
        if len(self.steps) < 2:
            return None
        shares = ", ".join(f"{step.processed:,} by {short(step.id)}" for step in self.steps)
        jobs = quantity(sum(step.processed for step in self.steps))
        return f"The operations of this chain have changed {jobs}: {shares}."

    def offer(self, operation: Operation) -> str | None:
        """Return the title of a continuation, unless the operation has one or was undone."""
        return remaining.offer(operation) if self._ends_with(operation) else None

    def stop_of(self, operation_id: UUID) -> Stop | None:
        """Return the stop of a step, if it was stopped."""
        return next((step.stop for step in self.steps if step.id == operation_id), None)

    def stops_to_overrule(self, continued: UUID) -> list[Stop]:
        """Return the stops that a continuation goes against: of that step, and of later ones."""
        steps = dropwhile(lambda step: step.id != continued, self.steps)
        return [step.stop for step in steps if step.stop]

    def left(self, operation: Operation) -> list[str]:
        """Return the `advice` as sentences with commands."""
        return [str(advice) for advice in self.advice(operation)]

    def advice(self, operation: Operation) -> list[Advice]:
        """Describe what an operation has left, unless a continuation has taken that over."""
        if operation["undo_of"]:
            return self._left_by(operation)
        facts = remaining.sentences(operation) if self._ends_with(operation) else []
        return [Advice(fact) for fact in facts]

    def _ends_with(self, operation: Operation) -> bool:
        return bool(self.steps) and self.steps[-1].id == operation["id"]

    def position(self, operation_id: UUID) -> int:
        """Return the number of a step. The oldest is 1."""
        return [step.id for step in self.steps].index(operation_id) + 1

    def to_undo(self, scope: UndoScope) -> list[ChainStep]:
        """Return the steps that such an undo hasn't covered, oldest first.

        That is the order in which sequential jobs have to be restored.
        """
        return [step for step in self.steps if any(part.needs_undo(scope) for part in step.parts)]

    def to_undo_before(self, undone: UUID, scope: UndoScope) -> list[ChainStep]:
        """Return the steps that should be undone before this one."""
        earlier = takewhile(lambda step: step.id != undone, self.steps)
        return OperationChain(list(earlier)).to_undo(scope)

    def undo_offer(self, operation_id: UUID) -> Offer:
        """Return the first undo that is needed to take back an operation."""
        if earlier := self.to_undo_before(operation_id, UndoScope()):
            oldest = short(earlier[0].id)
            return Offer("undo the change, begin with its oldest part", oldest, UndoScope())
        return Offer("undo it", short(operation_id), UndoScope())

    def before_undo(self, undone: UUID, scope: UndoScope, *, is_whole: bool) -> list[str]:
        """Return the warnings about the other steps for the preview of an undo."""
        warnings = self.other_undos(undone, scope, is_whole=is_whole)
        if earlier := self.to_undo_before(undone, scope):
            order = (
                f"Undo the older operation {short(earlier[0].id)} first. Otherwise, these jobs "
                "can run before older ones, even those with the same sequential key."
            )
            warnings.insert(0, order)
        return warnings

    def other_undos(self, undone: UUID, scope: UndoScope, *, is_whole: bool) -> list[str]:
        """Return the advice about the `other_steps` as sentences with commands."""
        others = self.other_steps(undone, scope, is_whole=is_whole)
        return [advice.warning(Code.OTHER_STEPS) for advice in others]

    def other_steps(self, undone: UUID, scope: UndoScope, *, is_whole: bool) -> list[Advice]:
        """Name the steps that the undo of one of them leaves, with their commands.

        Unless that undo `is_whole`, the later steps must wait until it is, and get no command.
        """
        earlier = self.to_undo_before(undone, scope)
        return [
            _other_undo(step, scope, after=None if is_whole or step in earlier else undone)
            for step in self.to_undo(scope)
            if step.id != undone
        ]

    def _left_by(self, undo: Operation) -> list[Advice]:
        """Describe what an ended undo hasn't restored: jobs of its step, and other steps."""
        undone = undo["undo_of"]
        scope = UndoScope.of(undo)
        if undone is None or undo["finalized_at"] is None:
            return []
        is_whole = undo["state"] == "completed" and all(
            part["total_matched"] != part["max_jobs"] for part in parts.parts_of(undo).values()
        )
        skipped = undo.get("totals", {}).get("skipped")
        advice = scope.move_back_advice(undo["spec"], skipped, is_whole=is_whole)
        jobs = sum(step.processed - step.restored for step in self.steps if step.id == undone)
        jobs -= undo["skipped"] + undo["errored"]
        if jobs > 0:
            unrestored = f"{quantity(jobs, 'other job')} of operation {short(undone)}"
            text = f"The undo didn't restore {unrestored}."
            if not is_whole:  # the later steps have to wait for the rest of this one
                again = Offer("see which can be restored", undone, scope, is_preview=True)
                return [*advice, Advice(text, again)]
            advice.append(Advice(text))
        return advice + self.other_steps(undone, scope, is_whole=True)


def _other_undo(step: ChainStep, scope: UndoScope, *, after: UUID | None) -> Advice:
    same = f"Operation {short(step.id)} belongs to the same change, and"
    if step.state in ACTIVE_OPERATION_STATES:
        return Advice(f"{same} is {step.state}.", Offer("undo it too, stop it", step.id, None))
    jobs = quantity(step.processed - step.restored, "more job")
    if scope.filter:
        jobs += ", some of which may match the search"
    if after:
        return Advice(
            f"{same} has changed {jobs}. Finish undoing {short(after)} first. Otherwise, newer "
            "jobs can run before the ones that the limit leaves."
        )
    return Advice(f"{same} has changed {jobs}.", Offer("undo it too", step.id, scope))


async def of(target: Target, operation: Operation) -> OperationChain:
    """Return the chain of an operation. For an undo, return the undone operation's chain."""
    if (undone := operation["undo_of"]) is not None:
        try:
            operation = await parts.get(as_databases(target), undone)
        except NotFound:  # it was purged
            return OperationChain([])
    params = {"first": operation.get("first_operation") or operation["id"]}
    gathered = await gather(target, lambda _, conn: run.rows(conn, "records/chain", params))
    rows = [row for part in gathered.check().results.values() for row in part]
    steps = map(_step, grouped(rows, "id").values())
    return OperationChain(sorted(steps, key=lambda step: step.submitted_at))


def _step(rows: list[Row]) -> ChainStep:
    """Combine the rows that the databases have for one operation."""
    deciding_row = min(rows, key=lambda row: parts.STATE_ORDER.index(row["state"]))
    return ChainStep(
        id=deciding_row["id"],
        state=deciding_row["state"],
        submitted_at=deciding_row["submitted_at"],
        processed=parts.total(rows, "processed"),
        restored=parts.total(rows, "restored"),
        parts=[_step_part(row) for row in rows],
        stop=_first_stop(rows),
        finalized_at=max(filter(None, (row["finalized_at"] for row in rows)), default=None),
        is_purged=any(row["purge_began_at"] for row in rows),
        undos=tuple(sorted({undo for row in rows for undo in row["undos"]})),
    )


def _first_stop(rows: list[Row]) -> Stop | None:
    stops = [
        Stop(row["id"], row["stopped_by"], row["stopped_at"], row["stop_reason"])
        for row in rows
        if row["stopped_at"]
    ]
    return min(stops, key=lambda stop: stop.at, default=None)


def _step_part(row: Row) -> StepPart:
    whole_undos = [UndoScope.of(undo) for undo in row["whole_undos"]]
    return StepPart(row["state"], row["processed"], row["restored"], whole_undos)
