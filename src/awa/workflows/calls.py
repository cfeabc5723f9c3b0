"""`awa.step`, `awa.sleep` and `awa.receive`."""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Generator, Mapping
from datetime import timedelta
from math import inf
from typing import Any, Concatenate, Generic, NoReturn, ParamSpec, Protocol, TypeVar, cast, overload

from pydantic_core import to_json

from awa.core.checks import check_kind
from awa.core.errors import ValidationError
from awa.core.logs import Log
from awa.core.outcome import DELAY_MAX_S, TerminalError
from awa.core.task import is_async
from awa.workflows.children import NOT_DETERMINISTIC
from awa.workflows.errors import SignalTimedOut
from awa.workflows.journal import OUTCOME, Entry
from awa.workflows.replay import NEW_NAME, UNHANDLED, Replay, current_replay
from awa.workflows.values import (
    Reader,
    combined,
    describe,
    digest_of,
    read_error,
    reader_of,
    unwrapped,
    write_error,
)

P = ParamSpec("P")
T = TypeVar("T")
T_co = TypeVar("T_co", covariant=True)
Tx = TypeVar("Tx", bound="_Transaction")

log = Log("awa.worker")


class _Transaction(Protocol):
    """`awa.Transaction`, which belongs to a higher layer."""

    _turn: Any

    async def insert_many(self, jobs: Any) -> Any: ...


class Call(Generic[T_co]):
    """A call in a workflow. Like that of a task, it has its key before it is awaited."""

    __slots__ = ("__weakref__", "key", "name")

    def __init__(self, replay: Replay, name: str) -> None:
        self.key = f"{replay.branch.path}{name}#{replay.branch.next_number(name)}"
        self.name = name
        replay.reached.add(self.key)
        replay.expect_await(self.key, self)

    def __bool__(self) -> NoReturn:  # noqa: PLE0304 -- a call as a condition lacks its `await`
        current_replay(f"step {self.key}").refuse_unawaited(self.key)

    def __repr__(self) -> str:
        return f"<step {self.key}>"

    def __await__(self) -> Generator[Any, None, T_co]:
        replay = current_replay(f"step {self.key}")
        replay.enter(self.key)
        replay.unawaited.pop(self.key, None)
        return self._result(replay).__await__()

    async def _result(self, replay: Replay) -> T_co:
        raise NotImplementedError


class Step(Call[T_co]):
    """A function that runs in the workflow's attempt."""

    __slots__ = ("args", "digest", "failed", "function", "kwargs", "reader", "takes_transaction")

    def __init__(self, function: Any, args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> None:
        replay = current_replay("awa.step")
        inner = unwrapped(function)
        super().__init__(replay, getattr(inner, "__name__", type(inner).__name__))
        if not callable(function):
            if isinstance(function, Coroutine):
                function.close()
            remedy = "write awa.step(function, argument), not awa.step(function(argument))"
            replay.refuse(f"step {self.key} is not a function", remedy)
        self.function: Callable[..., Any] = function
        self.args, self.kwargs = args, kwargs
        self.digest = combined([digest_of((args, kwargs) if kwargs else args)])
        self.failed: Entry | None = None
        try:
            self.reader, self.takes_transaction = describe(function, replay.workflow)
        except ValueError as problem:
            remedy = "annotate its result with a type that exists at run time and fits JSON"
            replay.refuse(f"the result of step {self.key} can't be stored: {problem}", remedy)
        if self.takes_transaction and not is_async(inner):
            replay.refuse(f"step {self.key} takes a transaction", "define it with `async def`")

    async def _result(self, replay: Replay) -> T_co:
        entry = replay.find(self.key, "step", "failed_step") or self.failed
        cause = None
        if entry is None:
            entry = Entry(self.key, "step", self.digest)
            replay.check_room(self.key)
            if replay.unreached.may_have_twins():
                replay.refuse_repeat(self.key, [(self.name, self.digest)])
            if replay.run_step is None:
                replay.add(entry)
                replay.suspend()
            try:
                value: T_co = await replay.run_step(replay, entry, self)
                return value
            except TerminalError as error:
                cause = error
                entry = Entry(self.key, "failed_step", self.digest, write_error(error))
                self.failed = entry
        elif entry.digest != self.digest:
            hint = f"{NOT_DETERMINISTIC}; {NEW_NAME}"
            replay.changed(self.key, "has other arguments than when it ran", hint)
        replay.branch.get_past(entry)
        if entry.value is None:  # a replay that runs no steps has met it before
            replay.suspend()
        try:
            if entry.type == "step":
                return cast("T_co", self.reader.read_step(entry.value))
            failure = read_error(entry.value)
        except ValueError as problem:
            hint = "deploy code that accepts the stored value"
            replay.changed(self.key, f"has a value that can't be read, because {problem}", hint)
        replay.note_failure([entry])
        raise failure from cause


@overload
def step(
    function: Callable[Concatenate[Tx, P], Coroutine[Any, Any, T]],
    /,
    *args: P.args,
    **kwargs: P.kwargs,
) -> Coroutine[None, None, T]: ...
@overload
def step(
    function: Callable[P, Coroutine[Any, Any, T]], /, *args: P.args, **kwargs: P.kwargs
) -> Coroutine[None, None, T]: ...
@overload
def step(
    function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs
) -> Coroutine[None, None, T]: ...
def step(function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
    """Run a function inside a workflow and record its result, which later replays get instead.

    A plain function runs in a thread. If the first parameter is an `awa.Transaction`, its writes
    commit with the record, exactly once. Other steps run at least once. An exception retries the
    workflow's attempt and can't be caught, unless it is a `TerminalError`.
    """
    return Step(function, args, kwargs)


class _Sleep(Call[None]):
    """The digest of its entry is its duration in milliseconds."""

    __slots__ = ("_follows", "_seconds")

    def __init__(self, duration: float | timedelta, step: str | None) -> None:
        replay = current_replay("awa.sleep")
        super().__init__(replay, "sleep" if step is None else f"sleep:{step}")
        try:
            check_kind(self.name if step is None else step, field="step")
        except ValidationError as problem:
            replay.refuse(f"a sleep has an invalid name: {problem}", "correct the call")
        self._follows = replay.branch.latest
        self._seconds = _seconds(replay, self.key, duration)

    async def _result(self, replay: Replay) -> None:
        millis = round(self._seconds * 1000)
        if (entry := replay.find(self.key, "sleep")) is None:
            replay.refuse_repeat(self.key, [(self.name, millis)])
            entry = Entry(self.key, "sleep", millis, wake_at_s=replay.clock() + self._seconds)
            replay.add(entry)
        elif entry.digest is not None and millis > entry.digest:
            self._refuse_shorter(replay, entry, millis)
        if not replay.is_due(entry.wake_at_s):
            replay.suspend(entry.wake_at_s)
        replay.branch.get_past(entry)

    def _refuse_shorter(self, replay: Replay, entry: Entry, millis: int) -> None:
        """Stop if the entry is that of another sleep. The duration alone doesn't show that, because
        it may be computed from the current time.
        """
        stem, _, number = self.key.rpartition("#")
        following = replay.journal.entries.get(f"{stem}#{int(number) + 1}")
        if (entry.id or inf) < self._follows or (following and following.digest == millis):
            replay.changed(
                self.key,
                f"lasts {self._seconds:g} s, but would end with an earlier sleep of "
                f"{(entry.digest or 0) / 1000:g} s",
                "keep awa.sleep(0) in place of a removed sleep until open workflows have ended",
            )


def sleep(duration: float | timedelta, *, step: str | None = None) -> Coroutine[None, None, None]:
    """Pause a workflow for these seconds or this timedelta, without holding a worker's slot.

    `step` names a sleep that is added before one that open workflows have begun.
    """
    return cast("Coroutine[None, None, None]", _Sleep(duration, step))


def _seconds(replay: Replay, key: str, duration: object) -> float:
    seconds = duration.total_seconds() if isinstance(duration, timedelta) else duration
    if not isinstance(seconds, int | float) or not seconds <= DELAY_MAX_S:
        remedy = "pass seconds or a timedelta of at most ten years"
        replay.refuse(f"step {key} can't wait for {duration!r}", remedy)
    return max(seconds, 0.0)


class _Receive(Call[T_co]):
    __slots__ = ("_name", "_reader", "_timeout_s")

    def __init__(self, name: str, payload_type: Any, timeout: float | timedelta | None) -> None:
        replay = current_replay("awa.receive")
        super().__init__(replay, f"receive:{name}")
        self._name = name
        self._timeout_s = None if timeout is None else _seconds(replay, self.key, timeout)
        try:
            check_kind(name, field="name")
            self._reader: Reader = reader_of(payload_type)
        except (ValidationError, ValueError) as problem:
            remedy = "pass a name, and a type such as a dataclass or a pydantic model"
            replay.refuse(f"step {self.key} can't receive a signal: {problem}", remedy)

    async def _result(self, replay: Replay) -> T_co:
        key, retries = self.key, 0
        while True:
            began = replay.find(key, "receive")
            entry = replay.find(key + OUTCOME, "signal", "timeout") or self._end(replay, key, began)
            if entry.type != "timeout" or entry.value != UNHANDLED:
                break
            retries += 1
            key = f"{self.key}/{self.name}#{retries}"
            replay.reached.add(key)
        replay.branch.get_past(entry)
        if entry.type == "timeout":
            replay.note_failure([entry])
            raise SignalTimedOut(f"step {self.key} got no signal {self._name!r} in time")
        try:
            payload: T_co = self._reader.read(entry.value or "null")
        except ValueError as problem:
            hint = "deploy code that accepts the payload"
            replay.changed(self.key, f"has a payload that can't be read, because {problem}", hint)
        return payload

    def _end(self, replay: Replay, key: str, began: Entry | None) -> Entry:
        """Add the entry for the signal, return a new one for the timeout, or wait."""
        if began is None:
            replay.refuse_repeat(key, [(self.name, None)])
        until_s = None if began is None else began.wake_at_s
        entry = self._take(replay, key, until_s)
        if entry is None:
            if began is None:
                until_s = None if self._timeout_s is None else replay.clock() + self._timeout_s
                replay.add(Entry(key, "receive", wake_at_s=until_s))
            if not replay.is_due(until_s):
                replay.awaited_signals[self._name] = None
                replay.suspend(until_s)
            return Entry(key + OUTCOME, "timeout")
        replay.add(entry)
        return entry

    def _take(self, replay: Replay, key: str, until_s: float | None) -> Entry | None:
        """Return the entry for the oldest valid signal that was sent in time."""
        signals = replay.journal.signals
        for signal in [one for one in signals if one.name == self._name]:
            if until_s is not None and signal.sent_at_s > until_s:
                continue
            signals.remove(signal)
            try:
                self._reader.read_exactly(signal.payload)
            except ValueError as problem:  # a sender's mistake must not block the workflow
                own, why = f"{key}{OUTCOME}{signal.id}", to_json(str(problem))
                replay.add(Entry(own, "rejected", value=why, signal_id=signal.id))
                if replay.run_step is not None:
                    message = "job %d skips signal %d in step %s, because %s"
                    log.warning(message, replay.job.id, signal.id, self.key, problem)
                continue
            return Entry(key + OUTCOME, "signal", value=signal.payload, signal_id=signal.id)
        return None


@overload
def receive(
    name: str, payload_type: type[T], *, timeout: float | timedelta | None = None
) -> Coroutine[None, None, T]: ...
@overload
def receive(
    name: str, payload_type: Any = ..., *, timeout: float | timedelta | None = None
) -> Coroutine[None, None, Any]: ...
def receive(name: str, payload_type: Any = Any, *, timeout: float | timedelta | None = None) -> Any:
    """Wait in a workflow for the next signal with this name, and return its payload.

    Signals that were sent earlier are kept. One that doesn't fit `payload_type`, or has a field
    that it lacks, is logged and skipped. Raises SignalTimedOut after `timeout`, in seconds or as a
    timedelta.
    """
    return _Receive(name, payload_type, timeout)
