"""Protect an event loop that belongs to a worker alone from the mistakes of handlers."""

import asyncio
import operator
from collections.abc import Callable, Coroutine
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any, Final

from awa.apps.worker.support.threads import Threads
from awa.core.support.cleanups import CLEANUPS

AWAITED_CALLS_MAX: Final = 100
LAST_TASKS_S: Final = 1.0

# Tasks that are left when the process ends. Freeing one would resume its handler.
_abandoned: Final[set[asyncio.Task[Any]]] = set()


def run_worker_loop[T](main: Coroutine[Any, Any, T]) -> T:
    """Run `main` like `asyncio.run`, in a process that leaves Ctrl-C to its supervisor.

    asyncio ends the event loop if any task raises SystemExit or KeyboardInterrupt. This function
    resumes it, so that the exception reaches only the handler that awaits the task.
    """
    runner = asyncio.Runner()
    loop = runner.get_loop()
    try:
        return _finish(loop.create_task(_with_executor(main)))
    finally:
        # Closing would wait forever for a handler that ignores its cancellation.
        _abandoned.update(_finish(loop.create_task(_cancel_other_tasks())))
        if not _abandoned:
            runner.close()
        CLEANUPS.finish()


def _finish[T](task: asyncio.Task[T]) -> T:
    while True:
        try:
            return task.get_loop().run_until_complete(task)
        except SystemExit, KeyboardInterrupt:
            if task.done():
                return task.result()


async def _cancel_other_tasks() -> set[asyncio.Task[Any]]:
    """Cancel all other tasks, and return those that don't end in time."""
    others = asyncio.all_tasks() - {asyncio.current_task()}
    for task in others:
        task.cancel()
    return (await asyncio.wait(others, timeout=LAST_TASKS_S))[1] if others else set()


async def _with_executor[T](main: Coroutine[Any, Any, T]) -> T:
    asyncio.get_running_loop().set_default_executor(HandlerExecutor())
    return await main


class HandlerExecutor(ThreadPoolExecutor):
    """The executor of `asyncio.to_thread`. asyncio accepts only subclasses of its own.

    In asyncio's executor, a few calls that never return block all others, and keep the process from
    ending. Here they only cost their thread, and after a deadline the slot of their attempt.
    """

    def __init__(self) -> None:
        super().__init__(1)
        self._handler_threads = Threads()
        self._awaited = asyncio.Semaphore(AWAITED_CALLS_MAX)

    def submit(self, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        """Return an asyncio task that calls the function in a thread."""
        return asyncio.create_task(self._run(partial(function, *args, **kwargs)))

    async def _run[T](self, function: Callable[[], T]) -> Any:
        async with self._awaited:
            return await self._handler_threads.run(operator.call, function)
