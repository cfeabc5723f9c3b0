"""Track the threads that an inline step starts, because threads can't be cancelled."""

import asyncio
import inspect
from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from contextlib import suppress
from contextvars import ContextVar
from functools import partial
from typing import Any, Final, Protocol

from awa.core.interpreter.cycles import frames_of, free_unused
from awa.core.support.cleanups import CLEANUPS


class RunningStep(Protocol):
    """The inline step in whose context code runs."""

    threads: set[Future[None]]
    """The calls in threads that haven't ended."""
    waits: bool
    """Whether the workflow waits for these calls if the step is cancelled."""
    followers: list[Any]
    """The follow-ups that it has added."""


CURRENT_STEP: Final[ContextVar[RunningStep | None]] = ContextVar("awa_step", default=None)


def watched[T](call: Callable[[], T]) -> Callable[[], T]:
    """Return a call for a thread, whose end the current step can wait for."""
    if (step := CURRENT_STEP.get()) is None:
        return call
    threads = step.threads
    ended = Future[None]()
    threads.add(ended)

    def run() -> T:
        if not ended.set_running_or_notify_cancel():
            raise asyncio.CancelledError
        try:
            return call()
        finally:
            threads.discard(ended)
            ended.set_result(None)

    return run


async def in_thread(function: Callable[[], object]) -> object:
    """Call a synchronous step in the loop's executor.

    Its error bypasses the executor's future. After a cancellation, asyncio would drop that future
    on the loop, and with it the step's variables, whose cleanup can block.
    """
    errors: list[BaseException] = []
    is_abandoned = False

    def call() -> object:
        try:
            return function()
        except BaseException as problem:
            errors.append(problem)
        if is_abandoned:
            _free(errors)
        return None

    try:
        result = await asyncio.to_thread(watched(call))
    except asyncio.CancelledError:
        is_abandoned = True
        _free(errors)
        raise
    if errors:
        raise errors.pop()
    return result


def _free(errors: list[BaseException]) -> None:
    """Pass the variables of an abandoned call to a cleanup thread."""
    try:
        frames = frames_of(errors.pop())
    except IndexError:  # it hasn't failed, or the other thread has taken its error
        return
    CLEANUPS.start(partial(free_unused, frames, CLEANUPS.turn))


def still_running(step: RunningStep) -> list[Future[None]]:
    """Keep the calls of a cancelled step from starting, and return those that have started."""
    return [ended for ended in step.threads.copy() if not ended.cancel()]


async def outlast(step: RunningStep, calls: list[Future[None]]) -> None:
    """Wait for calls in threads, however often the current task is cancelled."""
    for ended in map(asyncio.wrap_future, calls):
        while step.waits and not ended.done():
            with suppress(asyncio.CancelledError):  # the caller raises the first one afterwards
                await asyncio.wait([ended])


async def awaited(call: Awaitable[object]) -> object:
    """Return the result of a call in a thread, which may itself have to be awaited."""
    result = await call
    return await result if inspect.isawaitable(result) else result


async def within(timeout_s: float, work: Awaitable[object]) -> object:
    """Return the result of a step's attempt, or raise a TimeoutError that names its limit."""
    limit = asyncio.timeout(timeout_s)
    try:
        async with limit:
            return await work
    except TimeoutError as problem:
        if limit.expired():
            problem.args = (f"cancelled at its timeout of {timeout_s:g} s",)
        raise
