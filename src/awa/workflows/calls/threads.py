"""Track the threads that an inline step starts, because threads can't be cancelled."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from contextlib import suppress
from contextvars import ContextVar
from typing import Any, Final, Protocol, TypeVar

T = TypeVar("T")


class RunningStep(Protocol):
    """The inline step in whose context code runs."""

    threads: set[Future[None]]
    """The calls in threads that haven't ended."""
    waits: bool
    """Whether the workflow waits for these calls if the step is cancelled."""
    followers: list[Any]
    """The follow-ups that it has added."""


CURRENT_STEP: Final[ContextVar[RunningStep | None]] = ContextVar("awa_step", default=None)


def watched(call: Callable[[], T]) -> Callable[[], T]:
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
