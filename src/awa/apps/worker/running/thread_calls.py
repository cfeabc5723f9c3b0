"""The calls that async handlers run in threads, such as with `asyncio.to_thread`.

Cancelling such a call only ends the wait for it. The call is then *abandoned*: its thread goes on,
perhaps forever. A call that a handler has started without awaiting it isn't abandoned.

The calls run in the executor that they would run in without Awa. Calls that belong to no job aren't
touched, because the event loop may be the application's.
"""

import asyncio
from collections.abc import Callable
from concurrent.futures import Executor, ThreadPoolExecutor
from functools import partial
from threading import get_ident
from time import monotonic
from typing import Any, Final
from weakref import WeakSet

from awa.apps.worker.attempts.attempt import Attempt
from awa.apps.worker.running.sqlalchemy_sessions import ThreadSessions
from awa.apps.worker.support.workflow_parts import watched
from awa.core.job import CURRENT_JOB
from awa.core.logs import Log

# A call that has gone on by itself for this long counts as hung. A younger one may only be slow.
HUNG_AFTER_S: Final = 60.0

# The running calls of this process, by thread.
_running: Final[dict[int, ThreadCall]] = {}
_watched_loops: Final[WeakSet[asyncio.AbstractEventLoop]] = WeakSet()

log = Log("awa.worker")


def watch_threads(loop: Any) -> None:
    """Track the calls that jobs make through a loop's `run_in_executor`, as `to_thread` does."""
    if loop in _watched_loops:
        return
    try:
        loop.run_in_executor = partial(_run_in_executor, loop.run_in_executor)
    except AttributeError:
        log.warning(
            "the threads of async handlers can't be tracked on a %s, so concurrency keys don't "
            "wait for them; use asyncio's event loop or uvloop",
            type(loop).__qualname__,
        )
    else:
        _watched_loops.add(loop)


def _run_in_executor(
    run_unwatched: Callable[..., Any], executor: Any, func: Callable[..., Any], *args: Any
) -> Any:
    job = CURRENT_JOB.get(None)
    # An executor of another class may have to pickle the call.
    if job is None or not (executor is None or type(executor) is ThreadPoolExecutor):
        return run_unwatched(executor, func, *args)
    sessions = ThreadSessions(may_continue=True)
    function = watched(partial(_call_within, sessions, partial(func, *args)))
    if (attempt := getattr(job, "_attempt", None)) is None:  # in a process of the pool
        return run_unwatched(executor, function)
    call = ThreadCall(attempt, function, executor)
    future = run_unwatched(executor, call.run)
    future.add_done_callback(call.abandon_if_cancelled)
    return future


def _call_within(sessions: ThreadSessions, function: Callable[[], Any]) -> Any:
    with sessions:
        return function()


class ThreadCall:
    """A call of an attempt. `pool` is its executor, unless that is the default of the loop."""

    __slots__ = (
        "abandoned_s",
        "attempt",
        "began_s",
        "blocks_pool",
        "function",
        "is_reported",
        "pool",
        "thread_id",
    )

    def __init__(
        self, attempt: Attempt, function: Callable[[], Any], pool: Executor | None = None
    ) -> None:
        self.attempt = attempt
        self.function = function
        self.pool = pool
        self.thread_id: int | None = None  # once it has started
        self.began_s = 0.0  # monotonic clock, once it has started
        self.abandoned_s: float | None = None  # monotonic clock
        self.blocks_pool = False  # another job has waited in vain for its thread
        self.is_reported = False

    def run(self) -> Any:
        """Call the function in the current thread."""
        self.thread_id = thread_id = get_ident()
        self.began_s = monotonic()
        _running[thread_id] = self
        with_slot = self.attempt.ledger.thread_calls
        if self.pool is None:
            with_slot[thread_id] = self.attempt
        try:
            return self.function()
        except BaseException:
            if self.pool is None:
                self.attempt.note_sync_code()
            raise
        finally:
            with_slot.pop(thread_id, None)
            del _running[thread_id]
            if self.blocks_pool:  # the pool has a free thread again
                for call in _running.copy().values():
                    call.blocks_pool &= call.pool is not self.pool

    @property
    def age_s(self) -> float:
        """The time since it was abandoned, or otherwise since it began."""
        return monotonic() - (self.abandoned_s or self.began_s)

    def abandon_if_cancelled(self, future: asyncio.Future[Any]) -> None:
        """Abandon the call if its future, which is done, was cancelled."""
        if future.cancelled():
            self.abandoned_s = monotonic()
            if self.pool is not None and self.thread_id is None:
                self._blame_pool()

    def _blame_pool(self) -> None:
        """Mark the calls that have kept this one from starting, if all of them are abandoned."""
        ahead = [call for call in _running.copy().values() if call.pool is self.pool]
        if all(call.abandoned_s is not None for call in ahead):
            for call in ahead:
                call.blocks_pool |= call.attempt is not self.attempt


def attempts_with_calls() -> set[Attempt]:
    """Return the attempts that have a running call. Any thread may call it."""
    return {call.attempt for call in _running.copy().values()}


def has_young_calls() -> bool:
    """Return whether a call is running that doesn't count as hung yet, abandoned or not."""
    return any(call.age_s < HUNG_AFTER_S for call in _running.copy().values())


def abandoned_calls(min_s: float) -> list[ThreadCall]:
    """Return the calls that were abandoned at least this long ago. Any thread may call it."""
    latest_s = monotonic() - min_s
    return [
        call
        for call in _running.copy().values()
        if call.abandoned_s is not None and call.abandoned_s <= latest_s
    ]
