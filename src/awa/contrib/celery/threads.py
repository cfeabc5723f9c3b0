"""Celery's pools `threads` and `solo`, which run tasks in the worker's own process."""

import asyncio
import threading
from collections.abc import Awaitable, Callable
from contextlib import suppress
from contextvars import copy_context
from functools import partial
from queue import SimpleQueue
from typing import Any

from awa.core.tasks.scopes import application_code, prepare_thread


class ThreadPool:
    """Runs `size` functions at once. With `is_served`, the caller of `serve` is the only thread."""

    def __init__(self, size: int, *, is_served: bool = False) -> None:
        self._free = asyncio.Semaphore(size)
        self._calls: SimpleQueue[Callable[[], None] | None] = SimpleQueue()
        self._busy = 0
        self._threads = int(is_served)

    async def run[T](
        self, function: Callable[[], T], on_begin: Callable[[], Awaitable[object]]
    ) -> T:
        """Wait for a thread, await `on_begin`, and call the function, which can't be cancelled."""
        await self._free.acquire()
        try:
            await on_begin()
        except BaseException:
            self._free.release()
            raise
        self._busy += 1
        if self._busy > self._threads:
            self._threads += 1
            threading.Thread(target=self.serve, name="awa-celery", daemon=True).start()
        ended: asyncio.Future[tuple[Any, BaseException | None]] = asyncio.Future()
        self._calls.put(
            partial(self._call, partial(copy_context().run, in_scopes, function), ended)
        )
        value: T
        value, problem = await ended
        if problem is not None:
            raise problem
        return value

    def serve(self) -> None:
        """Call functions until `close`."""
        while (call := self._calls.get()) is not None:
            call()

    def close(self) -> None:
        """End each thread as soon as it is idle."""
        for _ in range(self._threads):
            self._calls.put(None)

    def _call(self, function: Callable[[], object], ended: asyncio.Future[Any]) -> None:
        outcome: tuple[object, BaseException | None]
        try:
            outcome = function(), None
        except BaseException as problem:
            outcome = None, problem
        with suppress(RuntimeError):  # the event loop is closed
            ended.get_loop().call_soon_threadsafe(self._end, ended, outcome)

    def _end(self, ended: asyncio.Future[Any], outcome: object) -> None:
        self._busy -= 1
        self._free.release()
        if not ended.done():
            ended.set_result(outcome)


def in_scopes[T](function: Callable[[], T]) -> T:
    """Call a task, and let frameworks clean up in its thread before the next task gets it."""
    prepare_thread()
    with application_code():
        return function()
