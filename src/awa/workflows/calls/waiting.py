"""`awa.sleep` and `awa.receive`, and what all calls have in common."""

from collections.abc import Coroutine, Generator, Mapping, Sequence
from datetime import timedelta
from functools import partial
from math import inf
from typing import Any, Final, NoReturn, cast, overload

from pydantic_core import to_json

from awa.core.arguments.changed_values import PASS_DUMP
from awa.core.checks import check_kind
from awa.core.errors import ValidationError
from awa.core.logs import Log
from awa.core.outcome import DELAY_MAX_S
from awa.workflows.calls.defaults import with_defaults
from awa.workflows.errors import SignalTimedOut
from awa.workflows.journal import OUTCOME, RECEIVE, Entry, Signal
from awa.workflows.replay.state import UNHANDLED, Replay, current_replay
from awa.workflows.replay.wait import RECORDED_S, Wait
from awa.workflows.values.storing import Reader, reader_of

# A signal that can't be read is tried again after a tenth of its age, within these limits.
REREAD_MIN_S: Final = 30.0
REREAD_MAX_S: Final = 3_600.0

log = Log("awa.worker")


class Call[T](Wait[Replay]):
    """A call in a workflow. Like a `Child`, it gets its key before it is awaited."""

    __slots__ = ("__weakref__", "name")

    def __init__(self, replay: Replay, name: str) -> None:
        branch = replay.branches.current
        name = replay.recorded_name(name)
        super().__init__(f"{branch.path}{name}#{branch.next_number(name)}")
        self.name = name
        replay.unreached.entries.pop(self.key, None)
        replay.expect_await(self.key, self)

    def __bool__(self) -> NoReturn:  # noqa: PLE0304 -- a call as a condition lacks its `await`
        current_replay(f"step {self.key}").refuse_unawaited(self.key)

    def __repr__(self) -> str:
        return f"<step {self.key}>"

    def __await__(self) -> Generator[Any, None, T]:
        replay = current_replay(f"step {self.key}")
        replay.enter(self.key)
        replay.unawaited.pop(self.key, None)
        return self._result(replay).__await__()

    async def _result(self, replay: Replay) -> T:
        raise NotImplementedError

    def note_left(self, replay: Replay) -> None:
        replay.lost.append(self.key)

    def _skip_unhandled(self, replay: Replay) -> None:
        """Take a new key for each time that this call has failed its workflow."""
        if self.key + OUTCOME not in replay.journal.entries:
            return
        entries = replay.journal.entries
        first_key = self.key
        retries = 0
        while (end := entries.get(self.key + OUTCOME)) is not None and end.value == UNHANDLED:
            if end.type == "signal":  # its payload
                return
            retries += 1
            self.key = f"{first_key}/{self.name}#{retries}"
            replay.unreached.entries.pop(self.key, None)


class _Sleep(Call[None]):
    """A call of `awa.sleep`. Its entry stores the duration in milliseconds as the digest."""

    __slots__ = ("_seconds", "_until_s")

    def __init__(self, duration: float | timedelta, step: str | None) -> None:
        replay = current_replay("awa.sleep")
        super().__init__(replay, "sleep" if step is None else f"sleep:{step}")
        try:
            check_kind(self.name if step is None else step, field="step")
        except ValidationError as problem:
            replay.refuse(f"a sleep has an invalid name: {problem}", "correct the call")
        self._seconds = seconds_of(replay, self.key, duration)
        self._until_s: float | None = None

    async def _result(self, replay: Replay) -> None:
        millis = round(self._seconds * 1000)
        if (entry := replay.find(self.key, "sleep")) is None:
            replay.note_new(self.key, (self.name, millis))
            entry = Entry(self.key, "sleep", millis, wake_at_s=replay.after(self._seconds))
            entry.branch = replay.branch.position
            replay.add(entry)
        elif millis > (entry.digest or 0):
            replay.unreached.longer_sleeps.setdefault(self.key.rpartition("#")[0], set()).add(
                millis
            )
        self._until_s = entry.wake_at_s
        if await replay.events.wait_for([self]):
            replay.passed_s = max(replay.passed_s, self._until_s or 0)

    def due_s(self, replay: Replay) -> float | None:
        return self._until_s

    def ends_receives(self, replay: Replay) -> bool:
        return bool(replay.open_races and replay.listening.names)

    def is_timer(self, replay: Replay) -> bool:
        return True


def set_timeouts(calls: Sequence[object]) -> None:
    """Make the sleeps in a race the timeout of its receives, so that a late signal wins."""
    if any(isinstance(call, _Sleep) for call in calls):
        for call in calls:
            if isinstance(call, _Receive):
                call.has_timer = True


def sleep(duration: float | timedelta, *, step: str | None = None) -> Coroutine[None, None, None]:
    """Pause a workflow without occupying a worker slot: `await awa.sleep(3600)`.

    Args:
        duration: Seconds or a timedelta, up to ten years.
        step: A name for this sleep. Unnamed sleeps are identified by their order, so name a sleep
            that you add before one that unfinished workflows have already begun.

    Raises:
        WorkflowError: If the duration is invalid, or the call is outside a workflow.
    """
    return cast("Coroutine[None, None, None]", _Sleep(duration, step))


def seconds_of(replay: Replay, key: str, duration: object) -> float:
    """Return a duration in seconds, or stop the workflow."""
    seconds = duration.total_seconds() if isinstance(duration, timedelta) else duration
    if not isinstance(seconds, int | float) or not seconds <= DELAY_MAX_S:
        remedy = "pass seconds or a timedelta of at most ten years"
        replay.refuse(f"step {key} can't wait for {duration!r}", remedy)
    return max(seconds, 0.0)


class _Receive[T](Call[T]):
    """A call of `awa.receive`. It consumes a signal only when it ends, not if it loses a race."""

    __slots__ = (
        "_end",
        "_is_timed_out",
        "_name",
        "_reader",
        "_timeout_s",
        "_unread",
        "_until_s",
        "has_timer",
    )
    is_receive = True

    def __init__(self, name: str, payload_type: Any, timeout: float | timedelta | None) -> None:
        replay = current_replay("awa.receive")
        super().__init__(replay, f"receive:{name}")
        self._name = name
        self._timeout_s = None if timeout is None else seconds_of(replay, self.key, timeout)
        self._until_s: float | None = None
        self._end: Entry | None = None
        self._is_timed_out = False  # in the recorded order
        self.has_timer = False  # it races against a sleep
        self._unread: dict[int, Signal] = {}
        try:
            check_kind(name, field="name")
            self._reader: Reader = reader_of(payload_type)
        except (ValidationError, ValueError) as problem:
            remedy = "pass a name, and a type such as a dataclass or a pydantic model"
            replay.refuse(f"step {self.key} can't receive a signal: {problem}", remedy)

    async def _result(self, replay: Replay) -> T:
        for branch in replay.branch.lineage():
            branch.signal = None
        if not self.has_ended and not self.waiters:
            self._skip_unhandled(replay)
            began = replay.find(self.key, "receive")
            self._until_s = None if began is None else began.wake_at_s
            self._end = replay.find(self.key + OUTCOME, "signal", "timeout")
            if began is None and self._end is None:
                self._begin(replay)
        if not await replay.events.wait_for([self]):
            return cast("T", replay.skipped())
        assert self._end is not None
        if self._end.type == "timeout":
            replay.passed_s = max(replay.passed_s, self._until_s or 0)
            replay.note_failure([self._end])
            raise SignalTimedOut(f"step {self.key} got no signal {self._name!r} in time")
        try:
            # Entries from older releases use the type alone to decode a payload.
            classes = self._end.classes if self._end.function else None
            read = partial(self._reader.read_payload, classes=classes, is_new=False)
            payload: T = with_defaults(
                replay, self.key, self._reader, self._end.value or "null", read
            )
        except ValueError as problem:
            hint = "deploy code that accepts the payload"
            replay.changed(self.key, f"has a payload that can't be read, because {problem}", hint)
        replay.branch.signal = self._name
        return payload

    def _begin(self, replay: Replay) -> None:
        replay.note_new(self.key, (self.name, None))
        if len(replay.branches.open) > 1 or self._signal(replay) is None:
            self._until_s = None if self._timeout_s is None else replay.after(self._timeout_s)
            position = replay.branch.position
            replay.add(Entry(self.key, "receive", wake_at_s=self._until_s, branch=position))
        else:
            replay.check_room(self.key)

    def _signal(self, replay: Replay) -> Signal | None:
        """Return the oldest valid signal.

        A signal that arrived after the timeout counts too, because Awa has already accepted it.
        """
        for signal in replay.journal.signals:
            if signal.name != self._name or signal.id in self._unread:
                continue
            try:
                self._reader.read_payload(signal.payload, signal.classes, is_new=True)
            except ValueError as problem:  # a sender's mistake must not block the workflow
                self._note_unread(replay, signal, problem)
            else:
                return signal
        return None

    def _note_unread(self, replay: Replay, signal: Signal, problem: ValueError) -> None:
        self._unread[signal.id] = signal
        if not signal.was_skipped:
            is_model = signal.classes is not None and self._reader.annotation.has_models
            text = f"{problem} ({PASS_DUMP})" if is_model else str(problem)
            signals = replay.journal.signals
            reason = to_json(text)
            signals[signals.index(signal)] = signal._replace(was_skipped=True)
            key = f"{self.key}{OUTCOME}{signal.id}"
            replay.add(Entry(key, "rejected", value=reason, signal_id=signal.id, function=RECEIVE))
            if replay.host is not None:
                message = "job %d skips signal %d in step %s, and keeps it for later, because %s"
                log.warning(message, replay.job.id, signal.id, self.key, text)

    def due_s(self, replay: Replay) -> float | None:
        if self._end is not None:
            return RECORDED_S
        signal = self._signal(replay)
        if signal is None:
            return self._until_s
        return min(signal.sent_at_s, replay.clock(), self._until_s or inf)

    def is_timer(self, replay: Replay) -> bool:
        return self._end is None and self._signal(replay) is None

    def has_signal(self, replay: Replay) -> bool:
        return self._end is None and self._signal(replay) is not None

    def ends_receives(self, replay: Replay) -> bool:
        if self._end is not None or self._until_s is None or not replay.can_poll:
            return False
        has_polled = replay.listening.has_polled(self._name, self._until_s)
        return not has_polled and self._signal(replay) is None

    def note_parked(self, replay: Replay) -> None:
        replay.listening.add(self._name)

    def note_left(self, replay: Replay) -> None:
        super().note_left(replay)
        replay.listening.remove(self._name)
        if not replay.events.is_replaying:
            replay.listening.give_up(self._name, inf if self.has_timer else replay.events.cause_s)

    def note_ended(self, replay: Replay) -> None:
        replay.listening.remove(self._name)

    def entry_id(self, replay: Replay) -> int:
        return super().entry_id(replay) if self._end is None else self._end.id

    def rank(self, replay: Replay, ranks: Mapping[str, int]) -> int | None:
        if self._end is not None and self._end.type == "signal":
            return ranks.get(self.key)
        self._is_timed_out = self.key + OUTCOME in ranks
        return ranks.get(self.key + OUTCOME)

    def end(self, replay: Replay) -> str:
        key = self.key + OUTCOME
        if self._end is None and (self._is_timed_out or (signal := self._signal(replay)) is None):
            self._end = Entry(key, "timeout")
            if not self._is_timed_out:
                replay.listening.give_up(self._name)
        elif self._end is None:
            assert signal is not None
            replay.journal.signals.remove(signal)
            self._end = Entry(key, "signal", value=signal.payload, signal_id=signal.id)
            self._end.function = RECEIVE
            self._end.classes = signal.classes
            replay.add(self._end)
        return key if self._end.type == "timeout" else self.key

    def note_awaited(self, replay: Replay) -> None:
        replay.awaited_signals[self._name] = None
        replay.wake_at(self._until_s)
        now_s = max(replay.clock(), replay.due_s)
        for signal in self._unread.values():  # newer code may be able to read it
            pause_s = min(max((now_s - signal.sent_at_s) / 10, REREAD_MIN_S), REREAD_MAX_S)
            replay.replay_at_s = min(replay.replay_at_s, now_s + pause_s)


@overload
def receive[T](
    name: str, payload_type: type[T], *, timeout: float | timedelta | None = None
) -> Coroutine[None, None, T]: ...
@overload
def receive(
    name: str, payload_type: Any = ..., *, timeout: float | timedelta | None = None
) -> Coroutine[None, None, Any]: ...
def receive(name: str, payload_type: Any = Any, *, timeout: float | timedelta | None = None) -> Any:
    """Wait in a workflow for the next signal that `client.signal` sends with this name.

    Signals that were sent before this call are kept, so they are received too.

    Args:
        name: The name of the signal.
        payload_type: The type to decode the payload as. A signal that doesn't fit the type, or has
            extra fields, is logged and skipped. It stays available for code that can read it.
        timeout: How long to wait, in seconds or as a timedelta. By default, there is no limit.

    Returns:
        An awaitable for the signal's payload.

    Raises:
        SignalTimedOut: If no signal arrives in time.
        WorkflowError: If it is called outside a workflow.
    """
    return _Receive(name, payload_type, timeout)
