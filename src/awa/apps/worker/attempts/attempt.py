"""An attempt: its states, what its handler has reported, and what it needs of the worker."""

import asyncio
import math
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping
from copy import deepcopy
from datetime import datetime
from enum import Enum, StrEnum, auto
from time import monotonic
from typing import Any, Final, NamedTuple, NoReturn, Protocol, TypeAlias, TypedDict
from uuid import UUID

from awa.apps.worker.attempts.follow_ups import make_follow_up
from awa.apps.worker.attempts.ledger import Ledger
from awa.apps.worker.attempts.results import AttemptResult
from awa.apps.worker.support import workflow_parts
from awa.apps.worker.support.workflow_parts import CURRENT_STEP
from awa.core import checkpoint
from awa.core.arguments.signature import restore_details
from awa.core.callback import CallbackToken
from awa.core.context import is_dry_run
from awa.core.db.loaders import Inexact
from awa.core.engine.working.claim import ClaimedJob
from awa.core.engine.working.finish import AttemptOutcome
from awa.core.engine.working.results import EncodedResult
from awa.core.interpreter.cycles import free_soon
from awa.core.job import CHECKPOINT_KEY, RESUMES_KEY, Job
from awa.core.options import JobOptions, check_metadata, merge_metadata
from awa.core.query.redaction.job_secrets import JobSecrets
from awa.core.query.redaction.masking import DEFAULT_MASK, Mask
from awa.core.tasks.prepare import NewJob
from awa.core.tasks.task import Task, Tasks
from awa.core.telemetry import tracing

# The metadata key for the progress of an unfinished job's last attempt; see awa.with_progress.
PROGRESS_KEY: Final = "_awa_progress"
# How long a cancelled handler may take to end.
UNWIND_S: Final = 1.0
RETRIED_MAX_JOBS: Final = 1_000


class State(Enum):
    """The states of an attempt. It only moves down this list, and the last two are final.

    A handler can outlive its attempt, so a request to stop isn't a state: see `Attempt.why`.
    """

    CLAIMED = auto()  # waits for a runner
    RUNNING = auto()
    ENDED = auto()  # has its result, which the finisher stores
    DROPPED = auto()  # the database has ended it, or given its job to another worker


# Each job needs these, and a module's names are faster than an enum's members.
CLAIMED, RUNNING, ENDED, DROPPED = State
_NO_TASKS: Final = Tasks()


class StopReason(StrEnum):
    """The reason why an attempt was asked to stop."""

    CANCELLED = "cancelled"  # by an operator, or by a rescue
    DEADLINE = "deadline"  # of its queue, or a timeout that its handler has outlived
    LOST = "lost"  # this runtime was declared dead, or the database has lost the claim
    SHUTDOWN = "shutdown"
    UNAWAITED = "no longer awaited"  # by its workflow; it stays open until its handler has ended


class StackFrame(TypedDict):
    """A call in the stack of a running handler."""

    line: str  # such as "shop/mail.py:42 in send_email"
    code: str  # the source of that line
    library: bool  # false for the application's own code


Stack: TypeAlias = list[StackFrame]


class Executor(ABC):
    """Runs a handler on the event loop, in a thread or in a process."""

    __slots__ = ()

    runner: asyncio.Task[Any] | None = None
    """The asyncio task that `stop` cancels, if any."""

    @abstractmethod
    def run(self, attempt: Attempt, task: Task[Any], job: Job[Any]) -> Awaitable[object]:
        """Return or raise what the handler does."""

    @abstractmethod
    def stop(self, attempt: Attempt, grace_s: float) -> None:
        """Interrupt the handler after a grace period, if that is possible."""

    @abstractmethod
    async def stack(self, attempt: Attempt) -> Stack | None:
        """Return the handler's calls, the innermost last. None if its process has ended."""

    def line(self) -> str | None:
        """Return the handler's current line, if it is known without waiting."""
        return None


class ProcessPool(Protocol):
    """The processes for tasks with `executor="process"`."""

    async def run(
        self,
        attempt: Attempt,
        task: Task[Any],
        job: Job[Any],
        on_begin: Callable[[], Awaitable[object]] | None,
    ) -> object: ...

    def stack(self, attempt: Attempt) -> Awaitable[Stack | None] | None: ...


class Reports(NamedTuple):
    """Everything that a handler in another process has changed in its attempt."""

    unsaved: bool
    unsaved_changes: bool
    progress: dict[str, Any] | None
    changes: dict[str, Any] | None
    followers: list[NewJob] | None
    saw_stop: bool
    number: int  # a workflow gets its attempts back when it makes progress
    is_handed_back: bool
    latest_keys: tuple[str, ...]


class Attempt:
    """A claimed job in this process, until the database has recorded its end.

    Other modules read its fields, and change them only through its methods.
    """

    __slots__ = (
        "_resumed_from",
        "_secrets",
        "awaits_thread",
        "busy_s",
        "cell",
        "changes",
        "claimed_s",
        "encoded_result",
        "ending",
        "executor",
        "followers",
        "has_sync_code",
        "if_failed",
        "is_unwanted",
        "latest_keys",
        "ledger",
        "progress",
        "recorded",
        "row",
        "saw_stop",
        "state",
        "stopped_s",
        "tasks",
        "timeout_error",
        "unsaved",
        "unsaved_changes",
        "wait_for_own_thread",
        "why",
    )

    # Set by `end`: how it ended, and for how long its handler ran.
    ending: AttemptResult
    busy_s: float
    _secrets: JobSecrets  # set on first use
    wait_for_own_thread: Callable[[], Awaitable[object]]  # set by `note_own_thread`

    def __init__(self, row: ClaimedJob, ledger: WorkerLedger, claimed_s: float) -> None:
        self.row: ClaimedJob = row
        self.ledger: WorkerLedger = ledger
        self.claimed_s: float = claimed_s  # monotonic clock, when the claim returned
        self.cell: int = 0  # in the StartPage, once it has started; set by the ledger
        self.state: State = CLAIMED
        self.why: StopReason | None = None  # it was asked to stop
        self.timeout_error: str | None = None  # its handler has reached its timeout
        self.awaits_thread: bool = False  # its retry and its key wait for its handler's own thread
        self.saw_stop: bool = False  # should_stop() or is_cancelled() has returned True
        self.is_unwanted: bool = False  # its workflow is cancelled
        self.stopped_s: float = 0.0  # monotonic clock, when `why` was set
        self.executor: Executor | None = None  # until its handler has ended
        self.has_sync_code: bool = False  # its exception may have the variables of a thread
        self.recorded: bool = False  # has a row in awa.attempts
        self.changes: dict[str, Any] | None = None  # all changes of the metadata
        self.progress: dict[str, Any] | None = None
        self.unsaved: bool = False  # progress that isn't stored yet
        self.unsaved_changes: bool = False  # changes of the metadata that aren't stored yet
        self._resumed_from: dict[str, Any] | None = None  # see `start`
        self.tasks: Tasks = _NO_TASKS  # the worker's tasks, once it has started
        self.followers: list[NewJob] | None = None  # inserted when the job completes
        self.if_failed: list[NewJob] | None = None  # inserted if the job fails permanently
        self.latest_keys: tuple[str, ...] = ()  # see `note_entries`
        self.encoded_result: EncodedResult | None = None

    def start(self, tasks: Tasks) -> None:
        """Go from CLAIMED to RUNNING."""
        self.tasks = tasks
        if self.state is CLAIMED:
            self.state = RUNNING
            if self.row.metadata is not None and self.was_stopped_by_shutdown:
                # A handler may change a list in its metadata in place, before it saves the list.
                self._resumed_from = deepcopy(self.row.metadata)

    @property
    def was_stopped_by_shutdown(self) -> bool:
        """True if a shutdown has stopped the job's previous attempt."""
        return isinstance(self.row.metadata, dict) and RESUMES_KEY in self.row.metadata

    def has_new_checkpoint(self) -> bool:
        """Return whether the handler has changed its checkpoint, or its workflow's journal."""
        before = self._resumed_from or self.row.metadata or {}
        return bool(self.latest_keys) or checkpoint.is_changed(before, self.changes or {})

    def end(self, ending: AttemptResult, busy_s: float) -> bool:
        """Go to ENDED. Returns False if the attempt is over already: the first result counts."""
        if self.state is ENDED or self.state is DROPPED:
            return False
        self.state = ENDED
        self.ending = ending
        self.busy_s = busy_s
        return True

    def drop(self, why: StopReason, grace_s: float) -> bool:
        """Go to DROPPED, and stop the handler. Returns False if the attempt is over already."""
        self.ledger.close(self)
        if self.ended:
            return False
        self.state = DROPPED
        self.stop(why, grace_s)
        return True

    @property
    def ended(self) -> bool:
        """True in a final state. Later results of the handler are ignored."""
        return self.state is ENDED or self.state is DROPPED

    def amend(self, ending: AttemptResult) -> None:
        """Replace a result that the database can't store."""
        assert self.state is ENDED
        self.free_variables(self.ending.exception)
        self.ending = ending

    def forget_exception(self) -> None:
        """Drop the exception once it is reported. Its traceback refers back to this attempt, so the
        handler's variables would otherwise wait for the garbage collector.
        """
        self.free_variables(self.ending.exception)
        self.ending = self.ending._replace(exception=None)

    def note_sync_code(self) -> None:
        """Record that its exception may come from a thread, with variables whose cleanup blocks."""
        self.has_sync_code = True

    def free_variables(self, error: BaseException | None) -> None:
        """Free an exception's variables soon. The objects of async code may need their loop."""
        free_soon(error, on_loop=not self.has_sync_code)

    def run_in(self, executor: Executor | None) -> None:
        """Record where the handler runs, or with None that it has ended."""
        self.executor = executor

    @property
    def runner(self) -> asyncio.Task[Any] | None:
        """The asyncio task of the handler, while it can be cancelled."""
        return None if (executor := self.executor) is None else executor.runner

    def stop(self, why: StopReason, grace_s: float) -> None:
        """Tell the handler to stop, and interrupt it after the grace. The first reason counts."""
        self._note_stop(why)
        if self.executor is not None:
            self.executor.stop(self, grace_s)

    def note_own_thread(self, wait: Callable[[], Awaitable[object]]) -> None:
        """Record that an async handler's calls share one thread. `wait` returns once it is free."""
        self.wait_for_own_thread = wait

    def await_own_thread(self) -> None:
        """Make the job's retry and its concurrency key wait until the handler has ended."""
        self.awaits_thread = True

    def note_timeout(self, message: str | None) -> None:
        """Record that the handler has reached its timeout, or with None that it starts again."""
        self.timeout_error = message

    def end_at_timeout(self, message: str, busy_s: float) -> None:
        """Fail the attempt although its handler goes on. Its cleanup isn't interrupted."""
        if not self.ended and self.why is not StopReason.SHUTDOWN:
            self.note_timeout(message)
            self._note_stop(StopReason.DEADLINE)
            self.ledger.on_timeout(self, message, busy_s)

    @property
    def has_left_thread(self) -> bool:
        """True if the attempt has failed at its timeout while a thread went on."""
        return self.state is ENDED and "still_running" in (self.ending.error or ())

    def refuse_start(self) -> NoReturn:
        """Give up before the handler or a step. The job is handed back, unless it was stopped."""
        self._note_stop(StopReason.SHUTDOWN)
        raise asyncio.CancelledError

    def _note_stop(self, why: StopReason) -> None:
        if self.why is None:
            self.stopped_s = monotonic()
            self.why = why

    def should_stop(self) -> bool:
        """Return whether the handler should stop, and record that it has seen the request."""
        has_outlived_timeout = self.timeout_error is not None and self.ended
        if self.why or self.ledger.stopping or self.is_unwanted or has_outlived_timeout:
            self.saw_stop = True
            return True
        return False

    def note_workflow(self, *, is_cancelled: bool) -> None:
        """Record whether the job's workflow is cancelled."""
        # A handler that has seen it may be stopping, even if the cancellation was undone since.
        self.is_unwanted = is_cancelled or (self.is_unwanted and self.saw_stop)

    def is_lost(self, cancel_grace_s: float) -> bool:
        """Return whether the attempt has ended and its handler has outlived the grace period."""
        is_stopped = self.ended and self.why is not None
        return is_stopped and monotonic() - self.stopped_s > cancel_grace_s + UNWIND_S

    def is_open(self) -> bool:
        """Return whether the database hasn't recorded the end of this attempt yet."""
        return self.ledger.open.get(self.row.lane_seq) is self

    def is_replaced(self) -> bool:
        """Return whether the database has lost its claim, and a newer attempt has its position."""
        return self.ledger.open.get(self.row.lane_seq, self) is not self

    def calling_thread(self) -> int | None:
        """Return the id of a thread in which a call of `asyncio.to_thread` is running, or None."""
        calls = self.ledger.thread_calls.copy()
        return next((thread for thread, attempt in calls.items() if attempt is self), None)

    def note_result(self, result: EncodedResult) -> None:
        """Keep a result of the process pool with its notes, while middleware has its JSON value."""
        self.encoded_result = result

    def read_args[A](self, task: Task[A]) -> A:
        """Return the job's arguments. Raises ValueError for a job that can't be read."""
        args = self.row.args
        if type(args) is not str and isinstance(args, Inexact):
            raise ValueError("the arguments aren't valid UTF-8")
        if (metadata := self.row.metadata) is None:
            return task.decode(args)
        if isinstance(metadata, Inexact):
            raise ValueError(
                "the metadata has an integer that is too long, or text that is invalid"
            )
        read = task.read(args, metadata)
        return read if task.signature is not None else restore_details(read, metadata)

    def secrets(self) -> JobSecrets:
        """Return the job's hidden values."""
        if not hasattr(self, "_secrets"):
            self._secrets = JobSecrets(self.ledger.mask, self.row)
        return self._secrets

    def metadata(self) -> dict[str, Any]:
        """Return the job's metadata with the handler's changes."""
        merged = {**(self.row.metadata or {}), **(self.changes or {})}
        merged.pop(PROGRESS_KEY, None)
        return merged

    def known_progress(self) -> dict[str, Any] | None:
        """Return the last reported progress, of this attempt or an earlier one."""
        if self.progress is not None:
            return self.progress
        stored = None if self.row.metadata is None else self.row.metadata.get(PROGRESS_KEY)
        # A program may have written something else there.
        return stored if isinstance(stored, dict) else None

    def carried(self, outcome: AttemptOutcome) -> dict[str, Any] | None:
        """Return the changes of the metadata that the next attempt needs, whether stored or not."""
        if not self.unsaved or outcome == "completed":
            return self.changes
        return {**(self.changes or {}), PROGRESS_KEY: self.progress}

    def report(self, progress: dict[str, Any]) -> None:
        """Keep the progress for the next heartbeat."""
        self.progress = progress
        self.unsaved = True

    def change_metadata(self, changes: Mapping[str, Any]) -> None:
        """Keep changes of the metadata for the next heartbeat and for the end of the attempt.

        Raises ValidationError if the result is too large. Then nothing changes.
        """
        plain = check_metadata(changes)
        note = checkpoint.noted(current := self.metadata(), plain)
        current.pop(CHECKPOINT_KEY, None)  # it doesn't count towards the limit
        merge_metadata(current, plain)
        if not is_dry_run():
            self.add_metadata(plain | note, is_urgent=True)

    def add_metadata(self, changes: Mapping[str, Any], *, is_urgent: bool = False) -> None:
        """Keep validated changes until the attempt ends. Heartbeats also store urgent changes."""
        self.changes = {**(self.changes or {}), **changes}
        if is_urgent:
            self.unsaved_changes = True

    def note_saved(self, progress: object, changes: object) -> None:
        """Record what a heartbeat has stored. Newer reports wait for the next one."""
        self.recorded = True
        if progress is self.progress:
            self.unsaved = False
        if changes is self.changes:
            self.unsaved_changes = False

    def note_entries(self, keys: Iterable[str], *, after: Iterable[str]) -> None:
        """Record the keys that a workflow has added to its journal, which had the keys in `after`.

        A failover loses the last commits. So if the journal has the `latest_keys`, it has all.
        """
        self.latest_keys = (*set(self.latest_keys).difference(after), *keys)

    def discard_reports(self) -> None:
        """Forget progress and metadata that the database can't store."""
        self.changes = None
        self.unsaved = False

    def take_reports(self) -> Reports:
        """Return the handler's changes for the worker. Here they then count as saved."""
        unsaved = self.unsaved, self.unsaved_changes
        self.unsaved = self.unsaved_changes = False
        return Reports(
            *unsaved,
            self.progress,
            self.changes,
            self.followers,
            self.saw_stop,
            self.row.attempt,
            self.why is StopReason.SHUTDOWN,
            self.latest_keys,
        )

    def apply_reports(self, reports: Reports) -> None:
        """Make the changes that the handler has made in another process."""
        self.unsaved |= reports.unsaved
        self.unsaved_changes |= reports.unsaved_changes
        self.progress = reports.progress
        self.changes = reports.changes
        self.followers = reports.followers
        self.saw_stop = reports.saw_stop
        self.row.attempt = reports.number
        self.latest_keys = reports.latest_keys
        if reports.is_handed_back:
            self._note_stop(StopReason.SHUTDOWN)

    def set_followers(
        self, completed: list[NewJob] | None, failed: list[NewJob] | None = None
    ) -> None:
        """Replace the follow-ups for the job's completion and for its permanent failure."""
        self.followers = completed or None
        self.if_failed = failed or None

    def follow_up(self, args: object, options: JobOptions) -> None:
        """Keep a job that is inserted if this attempt completes its job."""
        self.add_follower(make_follow_up(args, options, self.tasks))

    def add_follower(self, follower: NewJob) -> None:
        """Keep a follow-up that is already checked."""
        with tracing.producer("create", [follower.options], 1):
            self.followers = [*(self.followers or ()), follower]
        if (step := CURRENT_STEP.get()) is not None:
            step.followers.append(follower)

    async def flush(self) -> None:
        """Store the progress and the metadata now."""
        await self.ledger.flush_progress(self)


class AttemptCallbacks(Protocol):
    """Where attempts register callbacks and wait for them."""

    async def register(self, attempt: Attempt, timeout_seconds: float) -> CallbackToken: ...

    async def wait(self, attempt: Attempt, callback: object) -> Any: ...

    def from_thread[T](self, coroutine: Coroutine[Any, Any, T]) -> T: ...


class WorkerLedger(Ledger[Attempt]):
    """A worker's ledger, with the services and deadlines that its attempts share."""

    __slots__ = (
        "callbacks",
        "confirmed_s",
        "cut_off_s",
        "flush_progress",
        "journals",
        "keeps_unique_key",
        "kept_since_s",
        "kinds",
        "mask",
        "may_keep_keys",
        "on_failed",
        "on_timeout",
        "processes",
        "retried_ids",
        "start_until_s",
        "steps_until_s",
        "stopping",
        "thread_calls",
        "threads_until_s",
    )

    def __init__(
        self,
        runtime_id: UUID,
        db_now: datetime,
        flush_progress: Callable[[Attempt], Awaitable[None]],
        callbacks: AttemptCallbacks,
    ) -> None:
        super().__init__(runtime_id, db_now)
        self.callbacks: AttemptCallbacks = callbacks
        self.flush_progress: Callable[[Attempt], Awaitable[None]] = flush_progress
        self.confirmed_s: float = monotonic()  # when the database last confirmed the registration
        self.mask: Mask = DEFAULT_MASK
        # By `uptime_s`. Later this runtime may have been declared dead, so no job may start.
        self.start_until_s: float = math.inf
        # None in awa.testing, which runs all handlers in the process of the test.
        self.processes: ProcessPool | None = None
        self.journals: workflow_parts.Store | None = None
        self.stopping: bool = False  # the worker is shutting down
        self.cut_off_s: dict[Attempt, float] = {}  # monotonic clock; see interruptions.py
        self.steps_until_s: float = math.inf  # monotonic clock; workflows start no step after it
        self.threads_until_s: float = math.inf  # monotonic clock; the end of the shutdown timeout
        # The kinds whose tasks have an `on_failed` hook, as registered.
        self.on_failed: list[str] = []
        # Reports an attempt whose handler outlives its timeout, with the error and the seconds.
        self.on_timeout: Callable[[Attempt, str, float], None] = lambda *_: None
        # Returns whether an attempt's job has a unique key that its failure would release.
        self.keeps_unique_key: Callable[[Attempt], Awaitable[bool]] | None = None
        # The endings that are being reported may make keys wait for their handlers.
        self.may_keep_keys: bool = False
        # The positions of the ended attempts that keys or retries wait for; monotonic clock.
        self.kept_since_s: dict[int, float] = {}
        # The latest failed jobs that may have left a program; see programs.py.
        self.retried_ids: deque[int] = deque(maxlen=RETRIED_MAX_JOBS)
        # All kinds that this runtime knows, as registered.
        self.kinds: list[str] = []
        # The threads that run a call of `asyncio.to_thread`, and the attempts that made the calls.
        self.thread_calls: dict[int, Attempt] = {}
