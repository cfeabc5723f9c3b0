"""An event loop in its own thread, which runs coroutines for a blocking caller."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Coroutine, Iterator
from concurrent.futures import Future
from contextlib import AbstractAsyncContextManager, contextmanager
from contextvars import copy_context
from typing import Any, TypeVar

from awa.core.caller import BLOCKED_CALLER, find_caller
from awa.core.errors import Conflict

T = TypeVar("T")


class Portal:
    """Runs coroutines in a thread, which starts with the first call and ends with `close`."""

    def __init__(self) -> None:
        self._loop: asyncio.AbstractEventLoop | None = None
        self._thread: threading.Thread | None = None
        self._lock = threading.Lock()
        self._borrowed = False

    def run(self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine in the portal's thread and wait for its result.

        Ctrl-C cancels the coroutine and waits until it has ended, so that nothing is left half
        done.
        """
        loop = self._running_loop()
        result = self._submit(work)
        try:
            return result.result()
        except BaseException:
            if not result.done():
                result.cancel()
                asyncio.run_coroutine_threadsafe(_let_cancelled_tasks_end(), loop).result()
            raise

    async def wait(self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine in the portal's thread, from any event loop."""
        if threading.current_thread() is self._thread:
            return await work
        return await asyncio.wrap_future(self._submit(work))

    @contextmanager
    def entered(self, manager: AbstractAsyncContextManager[T]) -> Iterator[T]:
        """Use an async context manager in a `with` block."""
        entered = self.run(_enter(manager))
        try:
            yield entered
        except BaseException as error:
            if not self.run(_leave(manager, error)):
                raise
        else:
            self.run(_leave(manager, None))

    @contextmanager
    def borrow_loop(self) -> Iterator[None]:
        """Use the running event loop instead of a thread during the block."""
        self.close()
        self._loop, self._thread = asyncio.get_running_loop(), threading.current_thread()
        self._borrowed = True
        try:
            yield
        finally:
            self._loop, self._thread, self._borrowed = None, None, False

    def close(self) -> None:
        """Stop the event loop and wait for its thread."""
        if self._borrowed:
            return
        with self._lock:
            loop, thread = self._loop, self._thread
            self._loop = self._thread = None
        if loop is not None and thread is not None:
            loop.call_soon_threadsafe(loop.stop)
            thread.join()

    def can_block(self) -> bool:
        """Return false on the portal's own event loop, and after a fork that lost its thread."""
        thread = self._thread
        return thread is None or (thread.is_alive() and thread is not threading.current_thread())

    def _submit(self, work: Coroutine[Any, Any, T]) -> Future[T]:
        loop = self._running_loop()
        try:
            self._check_caller()
        except Conflict:
            work.close()
            raise
        context = copy_context()
        context.run(BLOCKED_CALLER.set, find_caller())
        return context.run(asyncio.run_coroutine_threadsafe, work, loop)

    def _check_caller(self) -> None:
        """Raise Conflict if the caller would wait forever."""
        if threading.current_thread() is self._thread:
            raise Conflict(
                "a blocking call from the client's own event loop would deadlock",
                hint="in an async handler, use the async client: await client.aio.insert(…)",
            )
        if self._thread is not None and not self._thread.is_alive():
            raise Conflict(
                "this client was used before the process was forked",
                hint="create a client in each process",
            )

    def _running_loop(self) -> asyncio.AbstractEventLoop:
        with self._lock:
            if self._loop is None:
                self._loop = asyncio.new_event_loop()
                self._thread = threading.Thread(
                    target=_serve, args=(self._loop,), name="awa-portal", daemon=True
                )
                self._thread.start()
            return self._loop


def _serve(loop: asyncio.AbstractEventLoop) -> None:
    asyncio.set_event_loop(loop)
    try:
        loop.run_forever()
        left = asyncio.all_tasks(loop)
        for task in left:
            task.cancel()
        loop.run_until_complete(asyncio.gather(*left, return_exceptions=True))
        loop.run_until_complete(loop.shutdown_asyncgens())
    finally:
        loop.close()


async def _enter(manager: AbstractAsyncContextManager[T]) -> T:
    return await manager.__aenter__()


async def _leave(manager: AbstractAsyncContextManager[Any], error: BaseException | None) -> bool:
    if error is None:
        return bool(await manager.__aexit__(None, None, None))
    return bool(await manager.__aexit__(type(error), error, error.__traceback__))


async def _let_cancelled_tasks_end() -> None:
    for _ in range(3):
        await asyncio.sleep(0)
