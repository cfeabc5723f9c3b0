"""Wait for an event with a time limit, poll at growing intervals, and end tasks."""

import asyncio
import threading
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from contextvars import copy_context
from typing import Any, Final

CANCEL_AGAIN_S: Final = 0.2

# Called when this process begins or ceases to wait for a job. The process pool has to know that.
observers: Final[list[Callable[[int, bool], None]]] = []


def running_loop() -> asyncio.AbstractEventLoop | None:
    """Return the event loop that runs in this thread, or None."""
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        return None


@contextmanager
def waiting_for(job_id: int) -> Iterator[None]:
    """Declare that the caller waits for a job during the block."""
    for observer in observers:
        observer(job_id, True)
    try:
        yield
    finally:
        for observer in observers:
            observer(job_id, False)


async def wait(event: asyncio.Event, seconds: float | None) -> bool:
    """Wait until the event is set or the time has passed. Returns whether it is set."""
    try:
        async with asyncio.timeout(seconds):
            return await event.wait()
    except TimeoutError:
        return event.is_set()  # both can happen in one turn of the event loop


async def wait_for_any(events: Iterable[asyncio.Event], seconds: float | None) -> None:
    """Wait until one of the events is set, or the time has passed."""
    waits = [asyncio.create_task(event.wait()) for event in events]
    try:
        await asyncio.wait(waits, timeout=seconds, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in waits:
            task.cancel()


class Backoff:
    """An interval that grows from `first_s` to `longest_s`."""

    __slots__ = ("first_s", "growth", "longest_s", "next_s")

    def __init__(self, first_s: float, longest_s: float, growth: float = 2.0) -> None:
        self.first_s: float = first_s
        self.longest_s: float = longest_s
        self.growth: float = growth
        self.next_s: float = first_s

    def advance(self) -> float:
        """Return the interval, and lengthen the next one."""
        interval_s = self.next_s
        self.next_s = min(interval_s * self.growth, self.longest_s)
        return interval_s

    def after(self, steps: int) -> float:
        """Return the interval once it has grown `steps` times, for callers that keep the count."""
        try:
            return min(self.first_s * self.growth**steps, self.longest_s)
        except OverflowError:
            return self.longest_s

    def reset(self) -> bool:
        """Start with the shortest interval again. Returns whether the next one was longer."""
        has_grown = self.next_s != self.first_s
        self.next_s = self.first_s
        return has_grown


async def end_tasks(tasks: Iterable[asyncio.Future[Any]], timeout_s: float) -> None:
    """Wait for tasks to end, then cancel them.

    Cancel repeatedly if necessary: the pool ignores a cancellation that arrives together with the
    connection that it waited for.
    """
    late = set(tasks)
    if late:
        _, late = await asyncio.wait(late, timeout=max(timeout_s, 0.0))
    while late:
        for task in late:
            task.cancel()
        _, late = await asyncio.wait(late, timeout=CANCEL_AGAIN_S)


async def in_daemon_thread(function: Callable[..., Any], /, *args: Any, **named: Any) -> Any:
    """Call a function in a daemon thread.

    The threads of `asyncio.to_thread` end with the main thread, and block uWSGI's shutdown.
    """
    outcome: Future[Any] = Future()
    outcome.set_running_or_notify_cancel()

    def call() -> None:
        try:
            outcome.set_result(function(*args, **named))
        except BaseException as error:
            outcome.set_exception(error)

    threading.Thread(target=copy_context().run, args=(call,), daemon=True).start()
    return await asyncio.wrap_future(outcome)
