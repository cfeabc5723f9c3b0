"""Compute the progress, rate and remaining time of an operation, and what it waits for.

The rate is measured over the last ten seconds.
"""

import time
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any, Final, NamedTuple
from uuid import UUID

from awa.batch import service
from awa.batch.kinds import KINDS, Kind, number_of_jobs
from awa.batch.kinds.base import EditingKind
from awa.batch.kinds.cancel import Cancel
from awa.batch.kinds.effects import Effect
from awa.batch.operation import (
    FINAL_OPERATION_STATES,
    OperationState,
    throttle_in_words,
)
from awa.batch.request import approval, trial, wording
from awa.batch.request.records import read
from awa.batch.request.records.parts import parts_of
from awa.batch.request.records.short_ids import short
from awa.batch.rows import Event, Hold, Operation
from awa.batch.run.order import WENT_FIRST
from awa.core.errors import NotFound
from awa.core.query.advising import remarks
from awa.core.units.formatting import known_sum
from awa.core.units.rates import per_second, with_sample
from awa.toolkit.fleet import Target

RATE_WINDOW_S: Final = 10.0
AHEAD_COUNTED_MAX: Final = 19


class Watched(Operation):
    """An operation, and whether all operations are frozen."""

    held: bool


@dataclass(frozen=True, slots=True)
class Progress:
    """The state of a watched operation, or None after its deletion. `samples` are times with the
    number of finished items.
    """

    operation: Watched | None
    events: list[Event]
    rate_per_s: float | None = None
    samples: tuple[tuple[float, int], ...] = field(default=(), compare=False)

    @property
    def is_over(self) -> bool:
        """Return whether the operation has ended."""
        return self.operation is None or self.operation["state"] in FINAL_OPERATION_STATES

    def as_document(self) -> dict[str, Any] | None:
        """Return the operation with its rate (items per second) and remaining seconds."""
        if self.operation is None:
            return None
        rate = self.rate_per_s
        pending = self.operation["pending"]
        left_s = round(pending / rate, 1) if rate and pending is not None else None
        return {**self.operation, "rate_per_s": rate, "seconds_left": left_s}


async def read_progress(
    target: Target,
    operation_id: UUID | str,
    before: Progress | None,
    *,
    now_s: float | None = None,
) -> Progress:
    """Read the operation again. The first call raises `NotFound`."""
    try:
        operation: Watched = {
            **await service.get(target, operation_id),
            "held": (await service.present_hold(target))["held"],
        }
        # The ids of events have no order across databases, so a stream couldn't be resumed.
        events = [] if isinstance(target, Mapping) else await read.events(target, operation_id)
    except NotFound:
        if before is None:
            raise
        return Progress(None, before.events)
    now_s = time.monotonic() if now_s is None else now_s
    accounted = wording.accounted(operation)
    samples = with_sample(before.samples if before else (), (now_s, accounted), RATE_WINDOW_S)
    is_held = operation["held"] or _is_held_by_guard(operation)
    is_moving = operation["state"] == OperationState.RUNNING and not is_held
    rate = _within_limit(per_second(*samples), operation) if is_moving else None
    return Progress(operation, events, rate and round(rate, 1), samples)


def _within_limit(rate: float | None, operation: Operation) -> float | None:
    """Return a measured rate, or the limit if that is lower, as it is just after a change."""
    limit = operation["max_rows_per_second"]
    if rate is None or limit is None:
        return rate
    return min(rate, limit * len(parts_of(operation)))


SILENT_AFTER_S: Final = 10.0
NO_LEADER_TEXT: Final = (
    "No maintenance leader is running, so the operation doesn't proceed. Start a worker, or run: "
    "awa maintenance run"
)
OLDER_LEADER_TEXT: Final = (
    "The maintenance leader runs an earlier release, so the operation doesn't proceed. Finish the "
    "upgrade, and it continues."
)
FROZEN: Final = "frozen"
TRIAL: Final = "waiting for the trial"


class _Wait(NamedTuple):
    """Why an operation waits. `cause` is None if it only keeps to the requested rate."""

    cause: str | None
    text: str


@dataclass(frozen=True, slots=True)
class OperationStatus:
    """Rate, time left, and why an operation is not progressing.

    Each is None if unknown or not applicable.
    """

    active: bool
    rate_per_s: float | None
    seconds_left: float | None
    held: str | None
    causes: tuple[str, ...] = ()
    """`held` in a few words, which stay the same while its figures change."""


def operation_status(
    operation: Operation,
    *,
    now: datetime,
    led: bool,
    is_leader_older: bool = False,
    ahead: int = 0,
    side_by_side: int = 2,
    hold: Hold | None = None,
) -> OperationStatus:
    """Return the status of an operation, given as `read.get` returns it.

    `led`: there is a maintenance leader; `ahead`: the number of operations before it; `hold`:
    whether all are held, as returned by `present_hold`.
    """
    state = OperationState(operation["state"])
    if state in FINAL_OPERATION_STATES:
        return OperationStatus(False, _whole_rate(operation), None, None)
    rate = _present_rate(operation, now) if state is OperationState.RUNNING else None
    rate = _within_limit(rate, operation)
    pending = operation.get("pending")
    if (hold is not None and hold["held"]) or _is_held_by_guard(operation):
        rate = None  # the past rate says nothing about the future
    seconds_left = pending / rate if rate and pending and state is OperationState.RUNNING else None
    wait: _Wait | None
    if state is OperationState.PAUSED:
        text = _by_whom("Paused by", wording.paused_by(operation), operation["paused_reason"])
        wait = _Wait("paused", text)
    elif approval.is_requested(operation.get("approval")):
        wait = _Wait("waiting for an approval", "Waiting for an approval.")
    elif not led:
        wait = _Wait("no leader", NO_LEADER_TEXT)
    elif is_leader_older:
        wait = _Wait("waiting for the upgrade", OLDER_LEADER_TEXT)
    elif hold is not None and hold["held"] and state is not OperationState.CANCELLING:
        text = _by_whom("All operations were frozen by", hold["held_by"], hold["reason"])
        wait = _Wait(FROZEN, text)
    elif waits_for := operation.get("waits_for"):
        rate = None
        seconds_left = None
        wait = _Wait(f"waiting for {short(waits_for['id'])}", _behind(operation, waits_for))
    elif state is OperationState.PENDING:
        wait = _not_begun(operation, now, ahead, side_by_side)
    elif state is OperationState.RUNNING and trial.is_undecided(operation.get("trial")):
        rate = None
        seconds_left = None
        wait = _Wait(TRIAL, "Waiting for the result of the trial.")
    else:
        wait = _held(operation, state, now, _turn(ahead, side_by_side))
    if wait is None:
        return OperationStatus(True, rate, seconds_left, None)
    return OperationStatus(True, rate, seconds_left, wait.text, (wait.cause,) if wait.cause else ())


def _behind(operation: Operation, waits_for: Mapping[str, str]) -> str:
    """Describe the operation that one waits for, and how to pass it if that is safe."""
    if waits_for.get("reason") == WENT_FIRST:
        return (
            f"Waiting for the {waits_for['op_kind']} operation {short(waits_for['id'])}, which has "
            "gone first and keeps some of these jobs until it ends. If it is paused, resume or "
            "stop it."
        )
    text = f"Waiting for the earlier {waits_for['op_kind']} operation {waits_for['id']}"
    if _stops_jobs(waits_for["op_kind"]) and not _stops_jobs(operation["op_kind"]):
        return f"{text}, which first has to stop its jobs."
    return (
        f"{text}, because their order can change the result. To go first, raise this operation's "
        f"priority or pause the other one. {waits_for.get('warning', '')}"
    ).rstrip()


def _stops_jobs(op_kind: str) -> bool:
    return Effect.STOPS in KINDS.get(op_kind, Kind).effect


def fleet_status(operation: Operation, parts: Mapping[str, OperationStatus]) -> OperationStatus:
    """Return the status of a fleet's operation, given the status of each part."""
    if operation["state"] in FINAL_OPERATION_STATES:
        return OperationStatus(False, _whole_rate(operation), None, None)
    active = [part for part in parts.values() if part.active]
    reasons = remarks.by_database({name: [part.held] for name, part in parts.items() if part.held})
    return OperationStatus(
        True,
        known_sum(part.rate_per_s for part in active),
        max(filter(None, (part.seconds_left for part in active)), default=None),
        "\n".join(reasons) or None,  # a reason may end with a command
        tuple(dict.fromkeys(cause for part in active for cause in part.causes)),
    )


def _is_held_by_guard(operation: Operation) -> bool:
    throttle = operation.get("throttle")
    return throttle is not None and throttle["action"] == "held"


def _by_whom(action: str, actor: str | None, reason: str | None) -> str:
    return f"{action} {actor}: “{reason}”" if reason else f"{action} {actor}."


def _not_begun(operation: Operation, now: datetime, ahead: int, side_by_side: int) -> _Wait | None:
    not_before = operation.get("not_before")
    if not_before is not None and not_before > now:
        begins = not_before.astimezone(UTC)
        return _Wait("scheduled", f"Scheduled to start at {begins:%Y-%m-%d %H:%M:%S} UTC.")
    return _turn(ahead, side_by_side)


def _turn(ahead: int, side_by_side: int) -> _Wait | None:
    if ahead < side_by_side:
        return None
    count = ahead if ahead < AHEAD_COUNTED_MAX else f"{ahead} or more"
    return _Wait(
        "waiting for its turn",
        f"Waiting for its turn. Operations ahead: {count}. At most {side_by_side} run at the same "
        "time.",
    )


def _held(
    operation: Operation, state: OperationState, now: datetime, turn: _Wait | None
) -> _Wait | None:
    if throttle := operation.get("throttle"):
        text = f"{throttle_in_words(throttle)} The operation returns to full speed by itself."
        return _Wait(f"{throttle['action']} by the guard", text)
    wait_until = operation.get("wait_until")
    # The last chunk sets the wait for another pass too, although no job is left for one.
    is_finishing = state is OperationState.RUNNING and not operation.get("pending")
    if wait_until is not None and wait_until > now and not is_finishing:
        return _Wait("waiting for the database", _waits(operation))
    limit = operation.get("max_rows_per_second")
    paced_until = operation.get("paced_until")
    if limit and paced_until is not None and paced_until > now:
        return _Wait(None, f"Limited to {number_of_jobs(limit)} per second, as requested.")
    silent_s = (now - operation["updated_at"]).total_seconds()
    if silent_s > SILENT_AFTER_S and state is not OperationState.CANCELLING:
        text = f"No progress for {silent_s:.0f} s. The leader is busy or has just changed."
        return turn or _Wait("no progress", text)
    return None


def _waits(operation: Operation) -> str:
    passes = (operation.get("cursor") or {}).get("pass", 1)
    if passes > 1:
        kind = KINDS.get(operation["op_kind"], Kind)
        running = "are running, or that " if issubclass(kind, Cancel | EditingKind) else ""
        return (
            f"Waiting for jobs that {running}other transactions have locked. It retries every few "
            f"seconds (pass {passes})."
        )
    return "Slowed down, because the database was busy (a lock or a timeout)."


def _present_rate(operation: Operation, now: datetime) -> float | None:
    """Return items per second over the last ten seconds of work, or None before the first chunk."""
    points = operation.get("chunk_times")
    started_at = operation.get("started_at")
    if not points or started_at is None:
        return None
    newest = points[-1]["at_s"]
    recent = [point for point in points if point["at_s"] > newest - RATE_WINDOW_S]
    began = points[-len(recent) - 1]["at_s"] if len(recent) < len(points) else None
    if began is None:
        # The first chunk began before its recorded end.
        first = recent[0]
        began = first["at_s"] - first["mean_ms"] * first["chunks"] / 1000
    since = max((now - started_at).total_seconds(), newest) - began
    items = sum(point["items"] for point in recent)
    return items / since if since > 0 else None


def _whole_rate(operation: Operation) -> float | None:
    """Return items per second for the whole operation, including the scan."""
    began = operation.get("started_at")
    ended = operation.get("finalized_at")
    if began is None or ended is None:
        return None
    seconds = (ended - began).total_seconds()
    accounted = wording.accounted(operation)
    return accounted / seconds if seconds > 0 and accounted else None
