"""An event loop in its own thread, which runs coroutines for a blocking caller."""

import asyncio
import os
import socket
import sys
import threading
from collections.abc import Callable, Coroutine, Iterator
from concurrent.futures import Future
from contextlib import AbstractAsyncContextManager, contextmanager
from contextvars import copy_context
from functools import partial
from typing import Any

from awa.core.support.caller import BLOCKED_CALLER, find_caller
from awa.core.support.waiting import in_daemon_thread


class Portal:
    """Runs coroutines in a thread, which starts with the first call and ends with `close`."""

    def __init__(self, used: object = None) -> None:
        """`used` is kept alive until the loop has ended, because a loop doesn't keep its tasks."""
        self.pid: int = os.getpid()
        self._used = used
        self.loop: asyncio.AbstractEventLoop | None = None
        self._join: Callable[[], object] = lambda: None
        self._lock = threading.Lock()

    def run[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine in the portal's thread and wait for its result.

        Ctrl-C cancels the coroutine and waits until it has ended, so that nothing is left half
        done.
        """
        result = self.submit(work)
        try:
            return _result(result)
        except BaseException:
            if not result.done():
                result.cancel()
                _result(self.submit(_let_cancelled_tasks_end()))
            raise

    def submit[T](self, work: Coroutine[Any, Any, T]) -> Future[T]:
        """Start a coroutine in the portal's thread."""
        loop = self.loop or self._start()
        context = copy_context()
        context.run(BLOCKED_CALLER.set, find_caller())
        return context.run(asyncio.run_coroutine_threadsafe, work, loop)

    @contextmanager
    def entered[T](self, manager: AbstractAsyncContextManager[T]) -> Iterator[T]:
        """Use an async context manager in a `with` block."""
        entered = self.run(manager.__aenter__())
        try:
            yield entered
        except BaseException as error:
            if not self.run(manager.__aexit__(type(error), error, error.__traceback__)):
                raise
        else:
            self.run(manager.__aexit__(None, None, None))

    def close(self) -> None:
        """Stop the event loop and wait for its thread."""
        with self._lock:
            loop = self.loop
            join = self._join
            self.loop = None
        if loop is not None:
            loop.call_soon_threadsafe(loop.stop)
            join()

    def abandon(self) -> None:
        """Stop the event loop without a lock or a wait, as the garbage collector needs it."""
        if (loop := self.loop) is not None and self.pid == os.getpid():
            loop.call_soon_threadsafe(loop.stop)

    def _start(self) -> asyncio.AbstractEventLoop:
        with self._lock:
            if self.loop is None:
                started: Future[asyncio.AbstractEventLoop] = Future()
                self._join = _in_thread(lambda: _serve(started, self._used))
                self.loop = _result(started)
            return self.loop


def _gevent() -> Any:
    """Return the module gevent if it has replaced threads with greenlets."""
    monkey = sys.modules.get("gevent.monkey")
    return monkey and monkey.is_module_patched("threading") and sys.modules["gevent"]


def _result[T](future: Future[T]) -> T:
    """Wait for a result from another thread. Other greenlets run meanwhile."""
    if gevent := _gevent():
        hub = gevent.get_hub()
        with hub.loop.async_() as watcher:  # without it, gevent would report a deadlock
            waiter = gevent.hub.Waiter(hub)
            watcher.start(waiter.switch, None)
            future.add_done_callback(lambda _: watcher.active and watcher.send())
            waiter.get()
    return future.result()


def _in_thread(function: Callable[[], None]) -> Callable[[], object]:
    """Call a function in a thread of the operating system. Returns a function that waits for it.

    gevent's threads are greenlets. All of them would see the event loop as their own, and it would
    continue in a forked process.
    """
    if not (gevent := _gevent()):
        thread = threading.Thread(target=function, name="awa-portal", daemon=True)
        thread.start()
        return thread.join
    gevent.get_hub()  # two threads that create their first hubs at once can deadlock
    ended: Future[None] = Future()

    def run() -> None:
        try:
            function()
        finally:
            ended.set_result(None)

    gevent.monkey.get_original("_thread", "start_new_thread")(run, ())
    return lambda: _result(ended)


def _serve(started: Future[asyncio.AbstractEventLoop], used: object) -> None:
    """Run a new event loop. gevent ties it to the thread that creates it."""
    try:
        # psycopg doesn't accept the default event loop of Windows.
        loop = asyncio.SelectorEventLoop() if sys.platform == "win32" else asyncio.new_event_loop()
        asyncio.set_event_loop(loop)
    except Exception as error:  # such as too many open files
        started.set_exception(error)
        return
    vars(loop)["getaddrinfo"] = partial(in_daemon_thread, socket.getaddrinfo)
    started.set_result(loop)
    try:
        loop.run_forever()
        unfinished = asyncio.all_tasks(loop)
        for task in unfinished:
            task.cancel()
        loop.run_until_complete(asyncio.gather(*unfinished, return_exceptions=True))
        loop.run_until_complete(loop.shutdown_asyncgens())
    finally:
        loop.close()


async def _let_cancelled_tasks_end() -> None:
    for _ in range(3):
        await asyncio.sleep(0)
