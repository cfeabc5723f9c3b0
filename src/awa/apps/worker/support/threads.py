"""Threads for synchronous handlers, created when needed.

They are daemon threads, because a handler that never returns can't be stopped, and a normal
executor would keep the process from exiting. Several results are passed to the event loop at once.
"""

import asyncio
import contextvars
import threading
from collections import deque
from collections.abc import Callable, Coroutine
from queue import SimpleQueue
from typing import Any, TypeAlias

from awa.core.errors import Conflict
from awa.core.interpreter.cycles import free_soon
from awa.core.support.waiting import running_loop


def from_thread[T](loop: asyncio.AbstractEventLoop, coroutine: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine on the event loop from the thread of a synchronous handler, and return its
    result.
    """
    if running_loop() is loop:
        coroutine.close()
        raise Conflict(
            "this call would block its own event loop",
            hint="in an async handler, await the method without _sync",
        )
    return asyncio.run_coroutine_threadsafe(coroutine, loop).result()


# Plain tuples, because each job needs them. The result or the error of a function is passed as a
# value, because futures don't accept all exceptions.
_Result: TypeAlias = tuple[Any, BaseException | None]
_Call: TypeAlias = tuple[contextvars.Context, Callable[..., Any], Any, asyncio.Future[_Result]]


class Threads:
    """Runs synchronous functions in threads."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._calls: SimpleQueue[_Call | None] = SimpleQueue()
        self._done: deque[tuple[asyncio.Future[_Result], _Result]] = deque()
        self._threads = 0
        self._busy = 0
        self._will_collect = False

    async def run(self, function: Callable[[Any], Any], argument: Any) -> Any:
        """Call `function(argument)` in a thread. Cancelling the caller doesn't stop the thread."""
        value, problem = await self.submit(function, argument)
        if problem is not None:
            try:
                raise problem
            finally:
                del problem  # its traceback refers to this frame
        return value

    def submit(self, function: Callable[..., Any], *arguments: Any) -> asyncio.Future[_Result]:
        """Start a call. The future gets its value and its error, one of which is None."""
        future: asyncio.Future[_Result] = self._loop.create_future()
        self._busy += 1
        if self._busy > self._threads:
            self._threads += 1
            threading.Thread(
                target=self._serve, name=f"awa-handler-{self._threads}", daemon=True
            ).start()
        self._calls.put((contextvars.copy_context(), function, arguments, future))
        return future

    def stop(self) -> None:
        """Let the threads end as soon as they are idle."""
        for _ in range(self._threads):
            self._calls.put(None)
        self._threads = 0

    def _serve(self) -> None:
        while (call := self._calls.get()) is not None:
            context, function, arguments, future = call
            try:
                self._done.append((future, (context.run(function, *arguments), None)))
            except BaseException as problem:
                self._done.append((future, (None, problem)))
            # An idle thread must not keep the last job in memory.
            del call, context, function, arguments, future
            if not self._will_collect:  # without a lock, because collecting twice does no harm
                self._will_collect = True
                try:
                    self._loop.call_soon_threadsafe(self._collect)
                except RuntimeError:
                    return  # the event loop is closed

    def _collect(self) -> None:
        """Pass results to their callers, on the event loop."""
        self._will_collect = False
        while self._done:
            future, result = self._done.popleft()
            self._busy -= 1
            if future.done():  # the caller was cancelled
                free_soon(result[1])
            else:
                future.set_result(result)
