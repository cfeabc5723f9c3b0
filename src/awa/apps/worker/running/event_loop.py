"""Protect an event loop that belongs to a worker alone from the mistakes of handlers."""

import asyncio
import operator
from collections.abc import Callable, Coroutine
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from threading import get_ident
from typing import Any, Final

from awa.apps.worker.running.job import RunningJob
from awa.apps.worker.running.sqlalchemy_sessions import ThreadSessions
from awa.apps.worker.running.thread_calls import ThreadCall
from awa.apps.worker.support.threads import Threads
from awa.apps.worker.support.workflow_parts import watched
from awa.core.job import CURRENT_JOB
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
    watch_threads(asyncio.get_running_loop())
    return await main


def watch_threads(loop: Any) -> None:
    """Give a loop its executor. Steps and the watchdog also learn of the calls in other pools of
    threads, such as the pool of Django's `sync_to_async`.
    """
    loop.set_default_executor(HandlerExecutor())
    run_unwatched = loop.run_in_executor

    def run_in_executor(executor: object, func: Callable[..., Any], *args: Any) -> Any:
        if type(executor) is not ThreadPoolExecutor:  # another class may have to pickle the call
            return run_unwatched(executor, func, *args)
        function = watched(partial(func, *args))
        if not isinstance(job := CURRENT_JOB.get(None), RunningJob):
            return run_unwatched(executor, function)
        call = ThreadCall(job._attempt, function, executor)
        future = run_unwatched(executor, call.run)
        future.add_done_callback(call.abandon_if_cancelled)
        return future

    loop.run_in_executor = run_in_executor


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
            if not isinstance(job := CURRENT_JOB.get(None), RunningJob):
                return await self._handler_threads.run(operator.call, watched(function))
            call = ThreadCall(job._attempt, watched(function))
            try:
                return await self._handler_threads.run(_call_for_attempt, call)
            except asyncio.CancelledError:
                call.abandon()
                raise


def _call_for_attempt(call: ThreadCall) -> Any:
    attempt = call.attempt
    calls = attempt.ledger.thread_calls
    calls[get_ident()] = attempt
    try:
        with ThreadSessions(may_continue=True):
            return call.run()
    except BaseException:
        attempt.note_sync_code()
        raise
    finally:
        del calls[get_ident()]
