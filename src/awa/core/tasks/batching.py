"""`awa.batched`: the handlers of many jobs wait for one shared call.

The worker knows nothing of it. Each job keeps its slot while it waits, and ends on its own.
"""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Sequence
from contextvars import Context, ContextVar
from datetime import timedelta
from typing import Any, Final, NamedTuple, Protocol, overload

from awa.core.checks import check_whole_number
from awa.core.errors import invalid_field
from awa.core.job import CURRENT_JOB, Job
from awa.core.logs import Log
from awa.core.support.annotations import signature_of
from awa.core.tasks.scopes import application_code
from awa.core.tasks.task import is_async

SIZE_MAX_VALUES: Final = 1_000_000
WAIT_MAX_S: Final = 24 * 3600

# How many jobs of each queue the workers of this process run at once.
queue_slots: Final[dict[str, int]] = {}
# The test helpers run one job at a time, so waiting for others would only slow a test down.
RUNS_ALONE: Final = ContextVar("awa_runs_alone", default=False)

log = Log("awa.worker")


class _Decorator(Protocol):
    @overload
    def __call__[T](
        self, function: Callable[[list[T]], Awaitable[None]], /
    ) -> Callable[[T], Coroutine[Any, Any, None]]: ...

    @overload
    def __call__[T, R](
        self, function: Callable[[list[T]], Awaitable[Sequence[R | Exception]]], /
    ) -> Callable[[T], Coroutine[Any, Any, R]]: ...


def batched(*, size: int, seconds: float | timedelta) -> _Decorator:
    """Combine calls from concurrent handlers into one call, such as a bulk API request.

    Decorate an async function that takes a list of values. Each handler then awaits it with a
    single value, and gets its own result. The function returns a list with a result or an exception
    for each value, in order, or None if it has no results. If it raises an exception, every waiting
    handler gets that exception. The function runs for no job, so what it enqueues inherits no
    scope.

    Args:
        size: Call the function as soon as this many values are waiting.
        seconds: The longest wait after the first value, in seconds or as a timedelta.

    Returns:
        The decorator.

    Raises:
        ValidationError: If a limit is invalid, or the function isn't async, needs other arguments
            or is an unbound method.
    """
    check_whole_number(size, "size", 1, SIZE_MAX_VALUES)
    wait_s: Any = seconds.total_seconds() if isinstance(seconds, timedelta) else seconds
    is_number = isinstance(wait_s, int | float) and not isinstance(wait_s, bool)
    if not (is_number and 0 <= wait_s <= WAIT_MAX_S):
        raise invalid_field("seconds", f"expected 0 to {WAIT_MAX_S} seconds, got {seconds!r}")

    def decorate(function: Any) -> Callable[[Any], Coroutine[Any, Any, Any]]:
        if not is_async(function):
            hint = "call blocking code with `await asyncio.to_thread(…)`"
            raise invalid_field("function", f"expected `async def`, got {function!r}", hint=hint)
        _check_parameters(function)
        batcher = _Batcher(function, size, wait_s)

        async def call(value: Any) -> Any:
            return await batcher.result_of(value)

        # Not `wraps`, because the signature differs.
        for name in "__module__", "__name__", "__qualname__", "__doc__":
            setattr(call, name, getattr(function, name, batcher.name))
        return call

    return decorate


def _check_parameters(function: Callable[..., Any]) -> None:
    """Raise ValidationError unless the function can be called with only the list of values."""
    name = getattr(function, "__qualname__", type(function).__name__)
    match list(signature_of(function).parameters):
        case ["self" | "cls", _, *_]:
            raise invalid_field(
                "function",
                f"{name} is an unbound method, but a batch belongs to no object",
                hint="use a function, or bind it in __init__: "
                "self.send = awa.batched(…)(self.send_all)",
            )
    try:
        # A decorator may supply further arguments of the function that it wraps.
        signature_of(function, follow_wrapped=False).bind([])
    except TypeError as problem:
        message = f"{name} can't be called with only the list of values: {problem}"
        raise invalid_field("function", message) from None


class _Entry(NamedTuple):
    value: Any
    job: Job[Any] | None


class _Batch:
    """The values of one call, by the futures that their handlers await."""

    def __init__(self) -> None:
        self.entries: dict[asyncio.Future[Any], _Entry] = {}
        self.timer: asyncio.TimerHandle | None = None
        self.call: asyncio.Task[None] | None = None

    def waiting(self) -> dict[asyncio.Future[Any], _Entry]:
        """Return the entries that still count. A cancelled job needn't use its grace period."""
        for future, entry in self.entries.items():
            if entry.job is not None and entry.job.is_cancelled():
                future.cancel()
        return {future: entry for future, entry in self.entries.items() if not future.done()}


def _deliver(futures: Iterable[asyncio.Future[Any]], results: Sequence[object]) -> None:
    """Give each handler that still waits its result, with the traceback if it is an error."""
    for future, result in zip(futures, results, strict=True):
        if not future.done():
            trace = result.__traceback__ if isinstance(result, BaseException) else None
            future.set_result((result, trace))


class _Batcher:
    """Collects the values for one function, with an open batch for each event loop."""

    def __init__(self, function: Callable[..., Any], size: int, wait_s: float) -> None:
        self.name: str = getattr(function, "__name__", type(function).__name__)
        self._function = function
        self._size = size
        self._wait_s = wait_s
        self._open: dict[asyncio.AbstractEventLoop, _Batch] = {}
        self._warned: set[str] = set()

    async def result_of(self, value: object) -> Any:
        """Add a value to the open batch, and wait for its result."""
        loop = asyncio.get_running_loop()
        job = CURRENT_JOB.get(None)
        if (batch := self._open.get(loop)) is None:
            batch = self._open[loop] = _Batch()
            wait_s = 0 if RUNS_ALONE.get() else self._wait_s
            batch.timer = loop.call_later(wait_s, self._start, batch, context=Context())
        future = loop.create_future()
        batch.entries[future] = _Entry(value, job)
        try:
            if job is not None and not RUNS_ALONE.get():
                self._warn_about_slots(job.queue)
            if len(batch.entries) >= self._size and len(batch.waiting()) >= self._size:
                self._start(batch)
            result, trace = await future
        finally:
            await self._leave(loop, batch, future)
        if isinstance(result, BaseException):
            try:
                raise result.with_traceback(trace)  # without the frames of the other handlers
            finally:
                del result, future  # the traceback refers to this frame
        return result

    def _warn_about_slots(self, queue: str) -> None:
        if (slots := queue_slots.get(queue, self._size)) < self._size and queue not in self._warned:
            self._warned.add(queue)
            log.warning(
                "%s waits for %d values, but the queue %s runs only %d at a time, so each call may "
                "wait %g s; give it more slots with --queue %s=%d, or lower the size",
                *(self.name, self._size, queue, slots, self._wait_s, queue, self._size),
            )

    def _close(self, loop: asyncio.AbstractEventLoop, batch: _Batch) -> None:
        if self._open.get(loop) is batch and batch.timer is not None:
            del self._open[loop]
            batch.timer.cancel()

    def _start(self, batch: _Batch) -> None:
        self._close(asyncio.get_running_loop(), batch)
        # In an empty context, the call doesn't log, trace or enqueue in the name of one job.
        batch.call = asyncio.create_task(self._call(batch), name=self.name, context=Context())

    async def _call(self, batch: _Batch) -> None:
        if not (entries := batch.waiting()):
            return
        try:
            with application_code():
                results = await self._function([entry.value for entry in entries.values()])
            if results is None:
                results = [None] * len(entries)
            self._check(results, len(entries))
        except BaseException as problem:  # also SystemExit, which would end the event loop
            results = [problem] * len(entries)
        _deliver(entries, results)
        del entries, results  # the tracebacks of errors refer to this frame

    def _check(self, results: object, count: int) -> None:
        if not isinstance(results, list | tuple):
            returned = type(results).__name__
        elif len(results) != count:
            returned = f"a list of length {len(results)}"
        else:
            return
        raise ValueError(
            f"{self.name} must return a list of length {count}, with a result or an exception for "
            f"each value, but returned {returned}"
        )

    async def _leave(
        self, loop: asyncio.AbstractEventLoop, batch: _Batch, future: asyncio.Future[Any]
    ) -> None:
        """The last handler to leave ends the timer and the call, so neither outlives the worker."""
        del batch.entries[future]
        if not batch.entries:
            self._close(loop, batch)
            if batch.call is not None and batch.call.cancel():
                await asyncio.wait([batch.call])
