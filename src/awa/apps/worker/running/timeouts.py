"""The `timeout` of an attempt: which limit applies, and what happens when it has passed.

An async handler is cancelled, and raises TimeoutError through its middleware. A handler that goes
on, because it runs in a thread or waits for its own, loses its attempt as at a deadline. If it
waits for its own thread, as with Django's ORM, its retry waits even without a concurrency key.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from contextvars import Context
from dataclasses import replace
from typing import Any, Final

from awa.apps.worker.attempts.attempt import Attempt
from awa.apps.worker.attempts.stacks import line_of_handler, line_of_task, stack_of_handler
from awa.apps.worker.support.pacing import Retry
from awa.core.db import run
from awa.core.db.pool import Pool, connection
from awa.core.errors import AwaError, ValidationError
from awa.core.logs import Log
from awa.core.options import TIMEOUT_KEY, check_time_limit
from awa.core.outcome import TerminalError
from awa.core.tasks.task import Task

# How long to wait for a call in a cancelled handler's own thread, which blocks its cleanup.
OWN_THREAD_MAX_S: Final = 1.0

log = Log("awa.worker")


def applies_timeout[H: Callable[..., Any]](handler: H) -> H:
    """Mark a handler that has time limits of its own, so that the worker sets none around it."""
    vars(handler)["applies_timeout"] = True
    return handler


def with_timeout(attempt: Attempt, task: Task[Any]) -> Task[Any]:
    """Return the task with this attempt's limit: the job's, the task's, or the client's."""
    if task.applies_timeout:
        return task
    timeout_s = timeout_of_job(attempt) or task.timeout_s
    if timeout_s is None and not (task.is_workflow or task.is_django):
        timeout_s = attempt.tasks.timeout_s
    return task if timeout_s == task.timeout_s else replace(task, timeout_s=timeout_s)


def timeout_of_job(attempt: Attempt) -> float | None:
    """Return the limit that the job was enqueued with, if any.

    Raises TerminalError for an invalid limit, and removes it, so that the job can be retried.
    """
    if (stored := (attempt.row.metadata or {}).get(TIMEOUT_KEY)) is None:
        return None
    try:
        return check_time_limit(stored, field=f"metadata.{TIMEOUT_KEY}")
    except ValidationError as problem:
        attempt.add_metadata({TIMEOUT_KEY: None}, is_urgent=True)
        raise TerminalError(str(problem)) from None


async def timeout_in_process(attempt: Attempt, task: Task[Any]) -> TimeoutError:
    """Return the error of a handler whose process is about to be killed."""
    stack = await stack_of_handler(attempt) or []
    own_frames = [frame for frame in stack if not frame["library"]]
    line = own_frames[-1]["line"] if own_frames else None
    return TimeoutError(_message("killed", task.timeout_s, line))


async def keeps_unique_key(pool: Pool, attempt: Attempt) -> bool:
    """Return whether the job's failure would release its unique key."""
    position = {"lane": attempt.row.lane_id, "seq": attempt.row.lane_seq}
    retry = Retry("reading the unique key of a job that has timed out")
    while True:
        try:
            async with connection(pool) as conn:
                return await run.row(conn, "worker/job_with_unique_key", position) is not None
        except AwaError as problem:  # its failure couldn't be stored now either
            await retry.after(problem)


def _message(what: str, timeout_s: float | None, line: str | None) -> str:
    text = f"{what} at its timeout of {timeout_s:g} s"
    return f"{text}: {line}" if line else text


class TimeLimit:
    """The time that one call of a handler may take, from now."""

    def __init__(self, attempt: Attempt, timeout_s: float) -> None:
        self._attempt = attempt
        self._timeout_s = timeout_s
        self._loop = asyncio.get_running_loop()
        self._began_s = self._loop.time()
        self._timer: asyncio.TimerHandle | asyncio.Task[None] | None = None
        self._message: str | None = None
        self._thread_freed: asyncio.Future[object] | None = None
        attempt.note_timeout(None)  # a middleware may call the handler again

    async def wait_for_thread[T](self, call: asyncio.Future[T]) -> T:
        """Return the result of a call in a thread. The attempt ends at the limit without it."""
        self._start_timer(self._abandon_thread, call)
        try:
            return await call
        finally:
            self._stop_timer()
            del call  # the traceback of its error refers to this frame

    async def wait_on_loop[T](self, call: Awaitable[T], *, is_workflow: bool = False) -> T:
        """Return the result of an async handler, or cancel it and raise TimeoutError."""
        scope = asyncio.timeout(None)
        try:
            async with scope:
                task = asyncio.current_task()
                self._start_timer(self._cancel, scope, task, is_workflow)
                return await call
        except (Exception, asyncio.CancelledError) as problem:
            if isinstance(problem, TimeoutError) and scope.expired():
                problem.args = (self._message,)
            # The cleanup waits for the handler's own thread, unless the cleanup was cancelled.
            while self._thread_freed is not None and not self._thread_freed.done():
                with suppress(asyncio.CancelledError):
                    await asyncio.wait([self._thread_freed])
            raise
        finally:
            self._stop_timer()

    def _abandon_thread(self, call: asyncio.Future[Any]) -> None:
        if not call.done():  # its result may have arrived in this turn of the event loop
            line = line_of_handler(self._attempt)
            self._end_attempt(_message("still running", self._timeout_s, line))

    def _cancel(self, scope: asyncio.Timeout, task: asyncio.Task[Any], is_workflow: bool) -> None:
        self._message = _message("cancelled", self._timeout_s, line_of_task(task))
        scope.reschedule(self._loop.time())
        if not is_workflow:  # which waits for its steps, so that none runs twice at once
            self._attempt.note_timeout(self._message)
            if (wait := getattr(self._attempt, "wait_for_own_thread", None)) is not None:
                self._end_if_stuck(asyncio.ensure_future(wait()), self._message)

    def _end_if_stuck(self, thread_freed: asyncio.Future[object], message: str) -> None:
        self._thread_freed = thread_freed
        self._timer = self._loop.create_task(self._end_beside_thread(message), context=Context())
        thread_freed.add_done_callback(lambda _: self._stop_timer())

    async def _end_beside_thread(self, message: str) -> None:
        """End the attempt without its own thread, unless a duplicate could then run beside that."""
        await asyncio.sleep(OWN_THREAD_MAX_S)
        attempt, row = self._attempt, self._attempt.row
        keeps_key = attempt.ledger.keeps_unique_key
        if row.attempt >= row.max_attempts and keeps_key is not None and await keeps_key(attempt):
            log.warning(
                "job %d (%s) has reached its timeout, but keeps its unique key and doesn't fail "
                "until Django's ORM has returned",
                row.job_id,
                row.kind,
            )
        else:
            self._end_attempt(message)

    def _end_attempt(self, message: str) -> None:
        self._attempt.end_at_timeout(message, self._loop.time() - self._began_s)

    def _start_timer(self, callback: Callable[..., None], *args: object) -> None:
        # asyncio keeps cancelled timers for a while, and the current context contains the job.
        when_s = self._began_s + self._timeout_s
        self._timer = self._loop.call_at(when_s, callback, *args, context=Context())

    def _stop_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
