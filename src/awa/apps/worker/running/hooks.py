"""Call a program's hooks, one after the other, without delaying jobs.

Events wait in a queue with a limit. If it is full, events are dropped and counted. Use a follow-up
for anything that must happen when a job ends, because it is inserted in the same transaction.
"""

from __future__ import annotations

import asyncio
import inspect
from collections import deque
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final

from awa.apps.worker.running.job import RunningJob
from awa.apps.worker.support.exceptions import only_exceptions
from awa.core.engine.observing import metrics
from awa.core.interpreter.tasks import ReusedTask
from awa.core.job import Job
from awa.core.logs import Log
from awa.core.tasks.scopes import application_code
from awa.core.tasks.task import Event, Hook, JobEvent

if TYPE_CHECKING:
    from awa.apps.worker.attempts.attempt import Attempt
    from awa.apps.worker.attempts.results import AttemptResult


WAITING_MAX_EVENTS: Final = 10_000
SLOW_HOOK_S: Final = 10.0
_EVENTS: Final = {
    "completed": Event.COMPLETED,
    "retryable": Event.RETRIED,
    "failed": Event.FAILED,
    "cancelled": Event.CANCELLED,
    "scheduled": Event.SNOOZED,
    "waiting_external": Event.WAITING,
    "available": Event.RETURNED,
}
# A callback's response may come before the attempt waits, and has then already moved the job.
_WAITED: Final = "waiting"

log = Log("awa.worker")


class Hooks:
    """The hooks of a program, by event."""

    def __init__(self, hooks: Mapping[Event, Sequence[Hook]]) -> None:
        self._hooks = hooks
        self._waiting: asyncio.Queue[JobEvent | None] = asyncio.Queue(WAITING_MAX_EVENTS)
        self._calls: deque[tuple[Hook, JobEvent]] = deque()  # the rest of the current event
        self._closing = False

    def wants_start(self) -> bool:
        """Return whether there are hooks for started attempts."""
        return bool(self._hooks.get(Event.STARTED))

    def wants_ends(self) -> bool:
        """Return whether there are hooks for ended attempts."""
        return any(hooks for event, hooks in self._hooks.items() if event is not Event.STARTED)

    def started(self, attempt: Attempt, job: Job[Any]) -> None:
        """Add the event of a handler that is about to run."""
        self._publish(JobEvent(Event.STARTED, job, "running", None, 0.0, attempt.ledger.runtime_id))

    def ended(self, attempt: Attempt, ending: AttemptResult, state: str, busy_s: float) -> None:
        """Add the event of an ended attempt. The end is committed, and `state` is the job's new
        state.
        """
        has_waited = ending.outcome == _WAITED and state != "cancelled"
        event = Event.WAITING if has_waited else _EVENTS[state]
        if self._hooks.get(event):
            job = RunningJob(attempt, _args_of(attempt))
            runtime_id = attempt.ledger.runtime_id
            problem = _exception_of(ending)
            error = None if ending.error is None else dict(ending.error)
            self._publish(JobEvent(event, job, state, error, busy_s, runtime_id, problem))

    async def run(self) -> None:
        """Call hooks until `close` was called and all events are processed."""
        me = asyncio.current_task()
        assert me is not None
        more = True
        while more:
            try:
                more = await asyncio.create_task(self._serve(), name="awa hook calls")
            except asyncio.CancelledError:
                if me.cancelling():  # otherwise a hook has cancelled its own task
                    raise

    async def _serve(self) -> bool:
        """Call hooks. Returns True if one has left something behind in this task."""
        loop = asyncio.get_running_loop()
        reused = ReusedTask()
        while reused.is_untouched():
            if not self._calls:
                if (event := await self._next()) is None:
                    return False
                self._calls.extend((hook, event) for hook in self._hooks.get(event.event, ()))
                continue
            hook, event = self._calls.popleft()
            warning = loop.call_later(SLOW_HOOK_S, _warn_about_slow, hook, event)
            try:
                await _call(hook, event)
            except asyncio.CancelledError:
                if self._closing:
                    message = "the worker stopped during the hook %s; later events dropped: %d"
                    log.error(message, _name_of(hook), self._waiting.qsize())
                else:
                    log.error("the hook %s was cancelled on job %d", _name_of(hook), event.job.id)
                raise
            finally:
                warning.cancel()
            if not self._calls and isinstance(event.job, RunningJob):
                event.job._attempt.free_variables(event.exception)
            del event  # so that its exception doesn't stay in memory until the next event
        return True

    def close(self) -> None:
        """Accept no more events."""
        self._closing = True
        if self._waiting.empty():
            self._waiting.put_nowait(None)

    async def _next(self) -> JobEvent | None:
        if self._closing and self._waiting.empty():
            return None
        return await self._waiting.get()

    def _publish(self, event: JobEvent) -> None:
        try:
            self._waiting.put_nowait(event)
        except asyncio.QueueFull:
            metrics.dropped(event.event)


def _exception_of(ending: AttemptResult) -> BaseException | None:
    """Return what the handler raised, or a TimeoutError if it passed its deadline."""
    if ending.exception is None and ending.error and ending.error["kind"] == "DeadlineExceeded":
        return TimeoutError(ending.error["error"])
    return ending.exception


def _name_of(hook: Hook) -> str:
    return getattr(hook, "__qualname__", type(hook).__name__)


def _warn_about_slow(hook: Hook, event: JobEvent) -> None:
    log.warning(
        "the hook %s has been running for %g s on job %d, and all other hooks wait for it; give "
        "its calls a timeout",
        _name_of(hook),
        SLOW_HOOK_S,
        event.job.id,
    )


def _args_of(attempt: Attempt) -> Any:
    """Return the arguments as the handler gets them, or None if they can't be read."""
    try:
        with only_exceptions():
            task = attempt.tasks.get(attempt.row.kind)
            return None if task is None else attempt.read_args(task)
    except Exception:  # Django's tasks are imported here
        return None


async def _call(hook: Hook, event: JobEvent) -> None:
    """Call a hook. Its errors are logged and counted."""
    try:
        with only_exceptions(), application_code():
            if inspect.iscoroutinefunction(hook):
                await hook(event)
                return
            returned = await asyncio.to_thread(_called, hook, [event])
            if inspect.isawaitable(returned):
                await returned
    except Exception as problem:
        metrics.HOOK_FAILURES.add(1, event.event)
        log.error("a hook for %s failed on job %d", event.event, event.job.id, exc_info=problem)


def _called(hook: Hook, events: list[JobEvent]) -> Any:
    """Call a synchronous hook in its thread, whose future doesn't accept all exceptions.

    The event is taken out of its list, because the thread keeps its arguments beyond the call.
    """
    try:
        with application_code():
            return hook(events.pop())
    except (StopIteration, asyncio.CancelledError) as problem:
        raise RuntimeError(f"the hook raised {type(problem).__name__}") from problem
