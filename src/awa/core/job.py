"""Jobs as the client returns them, with the columns of the view `awa.jobs`.

`Job` is generic in its arguments, so a handler can use `Job[SendEmail]`. For jobs read from the
database (`JobRow`), `args` contains plain JSON values.

Most methods for handlers only raise here. A handler receives a subclass that implements them, such
as `RunningJob` in `apps/worker/running/job.py`.
"""

from collections import deque
from collections.abc import Callable, Mapping, Sequence
from contextvars import ContextVar
from dataclasses import dataclass, field, fields
from datetime import UTC, datetime, timedelta
from itertools import repeat
from operator import attrgetter
from typing import Any, Final, TypeAlias, Unpack
from uuid import UUID

from awa.core.callback import RESULT_KEY, TIMEOUT_DEFAULT_S, CallbackToken
from awa.core.checks import JOB_ID_MAX
from awa.core.context import KEY as CONTEXT_KEY
from awa.core.errors import AwaError, Conflict
from awa.core.options import JobOptions
from awa.core.states import JobState
from awa.core.support.objects import create_all

# Keys of the metadata
ENQUEUED_BY_KEY: Final = "_awa_enqueued_by"  # the id of the job whose handler enqueued this one
WORKFLOW_PARENT_KEY: Final = "_awa_parent"  # the id of the workflow that awaits it
KEEP_KEY: Final = "_awa_keep"  # the seconds of the task's option `keep`
CHECKPOINT_KEY: Final = "_awa_checkpoint"  # see checkpoint.py
INTERRUPTIONS_KEY: Final = "_awa_interruptions"  # how often a shutdown has cut its handler off
INTERRUPTED_AT_KEY: Final = "_awa_interrupted_at"  # the last times of that, for its history
RESUMES_KEY: Final = "_awa_resumes"  # how it starts again after a shutdown; see resume_lanes.sql
SHAPE_KEY: Final = "_awa_call"  # how the arguments were passed; see arguments/signature.py
TURN_KEY: Final = "_awa_turn"  # of a child in a window; see awa.shown_metadata and awa.with_turn
ROUND_KEY: Final = "_awa_round"  # of a workflow; see awa.continue_workflows
_ADDED_KEYS: Final = frozenset(
    {CHECKPOINT_KEY, ENQUEUED_BY_KEY, KEEP_KEY, INTERRUPTIONS_KEY, INTERRUPTED_AT_KEY, RESUMES_KEY}
)
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)


@dataclass(frozen=True, slots=True)
class Job[A = Any]:
    """A job, as the client returns it or a handler receives it.

    A job from the client is a snapshot: call `client.get_job` to see later changes. The methods for
    progress, metadata, follow-ups and callbacks work only on the job that a handler receives, and
    raise `Conflict` on a snapshot.

    Attributes:
        id: The job's ID.
        kind: The name that selects the handler.
        queue: The name of the job's queue.
        state: The job's `awa.JobState`.
        priority: From 1 (runs first) to 4 (runs last).
        attempt: The number of attempts that have started. It is 1 during the first attempt.
        max_attempts: The number of attempts after which the job fails permanently.
        args: The arguments. A handler gets the declared types, while a job that the client reads
            from the database has decoded JSON.
        tags: The labels for searches and filters.
        metadata: The JSON object stored with the job.
        errors: The recorded errors, oldest first. In each dict, `kind` names the exception and
            `error` is its message.
        run_at: The earliest time to run the job.
        created_at: When the job was enqueued.
        ready_at: When the job became available, or was moved.
        attempted_at: When the latest attempt started.
        finalized_at: When the job completed, failed permanently or was cancelled.
        deadline_at: When the running attempt times out, if it has a deadline.
        runtime_id: The ID of the worker process that claimed the job.
        enqueue_shard: The shard of the queue that holds the job.
        progress: The `percent` and `message` from `set_progress`, or None.
        insertion: What the insert that returned this job did: "inserted", or "ignored" or
            "replaced" for a duplicate of a unique job. None if the job didn't come from an insert.
        result: The return value of a completed job, as decoded JSON. None once it has expired.
        parent_id: The ID of the job whose handler enqueued this job, or of its workflow.
        interruptions: The number of times that a shutdown has cut the job off after its handler had
            started. An interruption uses no attempt and adds no error. A handler that stops by
            itself when `should_stop()` is true isn't interrupted.
    """

    id: int
    kind: str
    queue: str
    state: JobState
    priority: int
    attempt: int
    max_attempts: int
    args: A
    tags: tuple[str, ...]
    metadata: dict[str, Any]
    errors: tuple[dict[str, Any], ...]
    run_at: datetime
    created_at: datetime
    ready_at: datetime | None = None
    attempted_at: datetime | None = None
    finalized_at: datetime | None = None
    deadline_at: datetime | None = None
    runtime_id: UUID | None = None
    enqueue_shard: int | None = None
    progress: dict[str, Any] | None = None
    # `compare=False` also keeps a field out of `JOB_COLUMNS`.
    insertion: str | None = field(default=None, compare=False)
    result: Any = field(default=None, compare=False)
    parent_id: int | None = field(default=None, compare=False)
    interruptions: int = field(default=0, compare=False)

    def is_cancelled(self) -> bool:
        """Check whether the running attempt should be abandoned.

        Returns:
            True if the job was cancelled, the attempt reached its deadline, or this worker no
            longer owns the attempt.
        """
        return self.state is JobState.CANCELLED

    def should_stop(self) -> bool:
        """Check whether a long-running handler should return soon.

        To continue later, save your progress and return `awa.Snooze(0)`, which doesn't use up an
        attempt.

        Returns:
            True if the worker is shutting down, or `is_cancelled()` is true.
        """
        return self.is_cancelled()

    def set_progress(self, percent: float, message: str | None = None) -> None:
        """Report how far the handler has got.

        The worker stores the progress with its next heartbeat, and when the attempt ends. The next
        attempt finds it in `job.progress`.

        Args:
            percent: A number from 0 to 100. Numbers outside this range are clamped.
            message: A description of the current work. It is truncated to 2,000 characters.

        Raises:
            ValidationError: If `percent` isn't a number, or `message` isn't a string.

        Example:
            >>> @client.task
            ... async def export(job: awa.Job, pages: int) -> None:
            ...     for page in range(1, pages + 1):
            ...         job.set_progress(100 * page / pages, f"Page {page}")
            >>> (await awa.testing.run_job(client, export.draft(4))).job.progress
            {'percent': 100.0, 'message': 'Page 4'}
        """
        raise self._not_running()

    def update_metadata(self, changes: Mapping[str, Any]) -> None:
        """Merge values into the job's metadata, for example to save a checkpoint.

        The worker stores them with its next heartbeat, and when the attempt ends. Only stored
        values survive a crash, so call `flush_progress` to store them immediately.

        Args:
            changes: The top-level keys to add or replace, with JSON-serializable values.

        Raises:
            ValidationError: If a value can't be stored, or the metadata would exceed 1 MiB.
        """
        raise self._not_running()

    def follow_up(self, args: object, **options: Unpack[JobOptions]) -> None:
        """Enqueue another job in the transaction that completes this job.

        If the attempt fails, the follow-up isn't enqueued.

        Args:
            args: The job's arguments: an instance of an argument class, a dict (which requires
                `kind`), or a draft such as `send_email.draft(…)`.
            **options: The job options that `awa.JobOptions` explains: `kind`, `queue`, `priority`,
                `run_at`, `expires`, `timeout`, `max_attempts`, `tags`, `metadata`, `unique_opts`,
                `ordering_key`, `concurrency_key`, `concurrency_limit` and `sequential`.

        Raises:
            ValidationError: If the arguments or options are invalid.
        """
        raise self._not_running()

    async def flush_progress(self) -> None:
        """Store the progress and the changed metadata now, as a checkpoint."""
        raise self._not_running()

    def flush_progress_sync(self) -> None:
        """Store the progress and the changed metadata now, from a synchronous handler."""
        raise self._not_running()

    async def register_callback(
        self, *, timeout_seconds: float = TIMEOUT_DEFAULT_S
    ) -> CallbackToken:
        """Register a callback, through which another system can respond to this attempt once.

        After sending the token, return `awa.WaitForCallback(token)` to free the worker slot, or
        await `wait_for_callback(token)` to continue in the handler.

        Args:
            timeout_seconds: How long the other system has to respond. Defaults to one hour.

        Returns:
            The token to send to the other system. Its `url` method creates a signed URL.

        Raises:
            ValidationError: If the timeout is invalid.
            Conflict: If this worker no longer owns the attempt.
        """
        raise self._not_running()

    def register_callback_sync(
        self, *, timeout_seconds: float = TIMEOUT_DEFAULT_S
    ) -> CallbackToken:
        """Register a callback from a synchronous handler. See `register_callback`.

        Args:
            timeout_seconds: How long the other system has to respond. Defaults to one hour.

        Returns:
            The token to send to the other system. Its `url` method creates a signed URL.

        Raises:
            ValidationError: If the timeout is invalid.
            Conflict: If this worker no longer owns the attempt.
        """
        raise self._not_running()

    async def wait_for_callback(self, token: str | UUID) -> Any:
        """Wait for a callback's response inside the handler, which keeps its worker slot.

        Args:
            token: The token of a callback that this attempt has registered.

        Returns:
            The payload of the response.

        Raises:
            CallbackTimedOut: If no response arrives in time.
            CallbackRetried: If the other system asks for a retry.
            CallbackFailed: If the other system reports a failure. Unless you catch this error, the
                job fails permanently.
        """
        raise self._not_running()

    def wait_for_callback_sync(self, token: str | UUID) -> Any:
        """Wait for a callback's response in a synchronous handler, which keeps its worker slot.

        Args:
            token: The token of a callback that this attempt has registered.

        Returns:
            The payload of the response.

        Raises:
            CallbackTimedOut: If no response arrives in time.
            CallbackRetried: If the other system asks for a retry.
            CallbackFailed: If the other system reports a failure. Unless you catch this error, the
                job fails permanently.
        """
        raise self._not_running()

    @property
    def idempotency_key(self) -> str:
        """A text of at most 36 characters that identifies this job to other services.

        It stays the same in every attempt, also after a move, a retry or an undo. Unlike `id`, it
        isn't reused after a failover or a restore. The copy of a rerun has another key, and so has
        each round of a workflow that calls `continue_as_new`.

        Reading it raises `Conflict` on the result of a duplicate insert that couldn't read the
        existing job, as with the role of a producer.
        """
        return idempotency_key_of(self.id, self.created_at, round_of(self))

    @property
    def callback_result(self) -> Any:
        """The payload of the last response to a callback of this job, or None."""
        response = self.metadata.get(RESULT_KEY)
        return response.get("payload") if isinstance(response, Mapping) else None

    @property
    def context(self) -> Mapping[str, Any]:
        """The values that `awa.before_enqueue` hooks returned when the job was enqueued."""
        values = self.metadata.get(CONTEXT_KEY)
        return values if isinstance(values, Mapping) else {}

    def _not_running(self) -> Conflict:
        return Conflict(
            f"job {self.id} isn't running in this process (its state was {self.state})",
            hint="only the job's own handler can do this",
        )


def id_of(job: Job[Any] | int) -> int:
    """Return a job's ID. Any other value is returned unchecked."""
    return job.id if isinstance(job, Job) else job


def round_of(job: Job[Any]) -> int:
    """Return the round of a workflow that its idempotency key belongs to, or 0."""
    # A Celery task in the pool gets no metadata, and any program can write it.
    number = (job.metadata or {}).get(ROUND_KEY)
    return number if type(number) is int and 0 < number < 10**15 else 0


def idempotency_key_of(job_id: int, created_at: datetime, round_number: int = 0) -> str:
    """Return the ID, and the microseconds since 1970 plus one for each round.

    Users store this, so it must never change.
    """
    microseconds = (created_at.astimezone(UTC) - _EPOCH) // timedelta(microseconds=1)
    return f"{job_id}-{microseconds + round_number}"


class UnreadJob[A = Any](Job[A]):
    """The holder of a unique key that an insert couldn't read. Its creation time is unknown."""

    __slots__ = ()

    @property
    def idempotency_key(self) -> str:
        raise Conflict(
            f"the idempotency key of job {self.id} is unknown, because this insert was a duplicate "
            "and couldn't read the job",
            hint="read the key in the job's handler, or from client.get_job",
        )


class JobFailed(AwaError):
    """The job that you waited for failed permanently or was cancelled.

    Attributes:
        job: The job in its final state.
        error: The job's last recorded error, or None.
    """

    code = "job_failed"
    job: Job[Any]
    error: dict[str, Any] | None

    @classmethod
    def of(cls, job: Job[Any]) -> JobFailed:
        """Return the error for an ended job."""
        error = job.errors[-1] if job.errors else None
        ended = "was cancelled" if job.state is JobState.CANCELLED else "failed"
        error_parts = [str(error[part]) for part in ("kind", "error") if error and error.get(part)]
        failed = cls(
            ": ".join([f"job {job.id} ({job.kind}) {ended}", *error_parts]),
            details={"job_id": job.id, "state": job.state.value, "error": error},
        )
        failed.job = job
        failed.error = error
        return failed


JobRow: TypeAlias = Job[Any]

JOB_COLUMNS: Final[tuple[str, ...]] = tuple(column.name for column in fields(Job) if column.compare)
# The fields that a copy of a running job needs, because its metadata lacks Awa's keys.
HANDLER_FIELDS: Final = (*JOB_COLUMNS, "parent_id", "interruptions")

CURRENT_JOB: Final[ContextVar[Job[Any]]] = ContextVar("awa_current_job")


def current_job() -> Job[Any]:
    """Get the running job from any code that its handler calls.

    Returns:
        The job whose handler is running.

    Raises:
        Conflict: If no handler is running, for example because the task was called directly.
    """
    job = CURRENT_JOB.get(None)
    if job is None:
        raise Conflict(
            "no job is running here",
            hint="enqueue the task instead of calling it; in tests, use awa.testing.run_job",
        )
    return job


def link_to_parent() -> dict[str, int]:
    """Return the metadata that links a new job to the one whose handler is running, if any."""
    job = CURRENT_JOB.get(None)
    return {} if job is None else {ENQUEUED_BY_KEY: job.id}


def own_metadata(metadata: Any) -> Any:
    """Return stored metadata without what Awa adds to ordinary jobs."""
    if not isinstance(metadata, dict) or (
        _ADDED_KEYS.isdisjoint(metadata) and SHAPE_KEY not in metadata
    ):
        return metadata
    own = {name: value for name, value in metadata.items() if name not in _ADDED_KEYS}
    if isinstance(shape := own.get(SHAPE_KEY), dict) and "filled" in shape:
        own[SHAPE_KEY] = {name: part for name, part in shape.items() if name != "filled"}
        if not own[SHAPE_KEY]:
            del own[SHAPE_KEY]
    return own


def parent_in(metadata: object) -> int | None:
    """Return the id of a job's parent. Any program can write metadata."""
    if not isinstance(metadata, dict):
        return None
    parent = metadata.get(WORKFLOW_PARENT_KEY, metadata.get(ENQUEUED_BY_KEY))
    return parent if type(parent) is int and 0 < parent <= JOB_ID_MAX else None


def interruptions_in(metadata: object) -> int:
    """Return how often a job was interrupted. Any program can write metadata."""
    count = metadata.get(INTERRUPTIONS_KEY) if isinstance(metadata, dict) else None
    return max(count, 0) if type(count) is int else 0


def interruption_times_in(metadata: Mapping[str, Any]) -> list[Any]:
    """Return the stored times of a job's last interruptions, oldest first."""
    times = metadata.get(INTERRUPTED_AT_KEY)
    return times if isinstance(times, list) else []


def job_from_row(row: Mapping[str, Any]) -> JobRow:
    """Return a `Job` from a row of `awa.jobs`. Additional columns are ignored."""
    columns = {name: row[name] for name in JOB_COLUMNS if name in row}
    columns["state"] = JobState(columns["state"])
    columns["tags"] = tuple(columns["tags"])
    columns["errors"] = tuple(columns["errors"])
    if metadata := columns["metadata"]:
        columns |= {
            "metadata": own_metadata(metadata),
            "parent_id": parent_in(metadata),
            "interruptions": interruptions_in(metadata),
        }
    return Job(**columns, result=row.get("result"))


# Jobs that were inserted together share their common values. Creating a complete `Job` for each of
# 100,000 would take longer than inserting them.


class InsertedJob[A = Any](Job[A]):
    """A new job. Equal to any `Job` with the same values."""

    __slots__ = ("_args", "_id", "_like")

    _id: int
    _args: A
    _like: Job[Any]  # has the common values

    id = property(lambda job: job._id)
    args = property(lambda job: job._args)
    metadata = property(lambda job: dict(job._like.metadata))

    def __new__(cls, **values: Any) -> Any:
        """Return a plain job for `dataclasses.replace`, because these fields can't be set."""
        return Job(**values)

    def __reduce__(self) -> tuple[Any, ...]:
        """Copy and pickle it as a plain job."""
        return Job, tuple(getattr(self, column.name) for column in fields(Job))

    def __hash__(self) -> int:
        return hash(self._id)

    def __eq__(self, other: object) -> bool:
        if self is other:
            return True
        return isinstance(other, Job) and all(
            getattr(self, column) == getattr(other, column) for column in JOB_COLUMNS
        )


# All other fields are read from `_like`.
for _name in {column.name for column in fields(Job)} - vars(InsertedJob).keys():
    setattr(InsertedJob, _name, property(attrgetter(f"_like.{_name}")))

_new: Callable[[type[Any]], Any] = object.__new__
_SLOT_SETTERS = [vars(InsertedJob)[name].__set__ for name in ("_id", "_args", "_like")]


def inserted_jobs(ids: Sequence[int], args: Sequence[Any], like: Job[Any]) -> list[Job[Any]]:
    """Return a job for each id, with the common values of `like`. Avoids one constructor call per
    job.
    """
    if len(ids) != len(args):
        raise ValueError(f"{len(args)} jobs were inserted, and {len(ids)} ids came back")
    jobs: list[Any] = create_all(map(_new, repeat(InsertedJob, len(ids))))
    for set_slot, values in zip(_SLOT_SETTERS, (ids, args, repeat(like)), strict=True):
        deque(map(set_slot, jobs, values, strict=False), maxlen=0)  # a loop in C; keeps nothing
    return jobs
