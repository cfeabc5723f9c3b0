"""The job that a handler receives.

Creating one must be cheap, because a worker runs tens of thousands per second. So its fields are
read from the claimed row only when a handler uses them.
"""

from __future__ import annotations

from asyncio import CancelledError
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Unpack
from uuid import UUID

from awa.core.callback import TIMEOUT_DEFAULT_S, CallbackToken
from awa.core.context import CURRENT_REPLAY
from awa.core.job import Job, interruptions_in, own_metadata, parent_in
from awa.core.options import JobOptions
from awa.core.outcome import checked_progress
from awa.core.states import JobState

if TYPE_CHECKING:
    from awa.apps.worker.attempts.attempt import Attempt
    from awa.core.query.redaction.job_secrets import JobSecrets


def _from_row(column: str) -> Any:
    def read(job: RunningJob[Any]) -> Any:
        return getattr(job._attempt.row, column)

    return property(read)


class RunningJob[A](Job[A]):
    """One attempt of a job. Equal only to itself."""

    __slots__ = ("_args", "_attempt")

    _attempt: Attempt
    _args: A

    def __init__(self, attempt: Attempt, args: A) -> None:
        _set_attempt(self, attempt)
        _set_args(self, args)

    id = _from_row("job_id")
    kind = _from_row("kind")
    queue = _from_row("queue")
    priority = _from_row("priority")
    attempt = _from_row("attempt")
    max_attempts = _from_row("max_attempts")
    run_at = _from_row("run_at")
    created_at = _from_row("created_at")
    ready_at = _from_row("ready_at")
    attempted_at = _from_row("claimed_at")
    deadline_at = _from_row("deadline_at")
    state = property(lambda job: JobState.RUNNING)
    args = property(lambda job: job._args)
    tags = property(lambda job: tuple(job._attempt.row.tags or ()))
    errors = property(lambda job: tuple(job._attempt.row.errors or ()))
    metadata = property(lambda job: own_metadata(job._attempt.metadata()))
    parent_id = property(lambda job: parent_in(job._attempt.row.metadata))
    interruptions = property(lambda job: interruptions_in(job._attempt.row.metadata))
    runtime_id = property(lambda job: job._attempt.ledger.runtime_id)
    progress = property(lambda job: job._attempt.known_progress())
    finalized_at = property(lambda job: None)
    enqueue_shard = property(lambda job: None)
    insertion = property(lambda job: None)
    result = property(lambda job: None)

    def _secrets(self) -> JobSecrets:
        return self._attempt.secrets()

    def _missed_timeout(self, raised: BaseException | None = None) -> TimeoutError | None:
        """Return the error with which the timeout ends this attempt, whatever the handler does."""
        attempt = self._attempt
        is_decided = attempt.why is not None or isinstance(raised, CancelledError)
        return TimeoutError(attempt.timeout_error) if attempt.timeout_error and is_decided else None

    def _has_ended_at_timeout(self) -> bool:
        return self._attempt.timeout_error is not None and self._attempt.ended

    def is_cancelled(self) -> bool:
        return self._attempt.why is not None and self.should_stop()

    def should_stop(self) -> bool:
        return self._attempt.should_stop()

    def set_progress(self, percent: float, message: str | None = None) -> None:
        progress = checked_progress(percent, message)
        replay = CURRENT_REPLAY.get()
        if replay is None or (not replay.is_dry_run and replay.progress.admits(progress)):
            self._attempt.report(progress)

    def update_metadata(self, changes: Mapping[str, Any]) -> None:
        self._attempt.change_metadata(changes)

    def follow_up(self, args: object, **options: Unpack[JobOptions]) -> None:
        self._attempt.follow_up(args, options)

    async def flush_progress(self) -> None:
        replay = CURRENT_REPLAY.get()
        if replay is None or replay.progress.admits_flush():
            await self._attempt.flush()

    async def register_callback(
        self, *, timeout_seconds: float = TIMEOUT_DEFAULT_S
    ) -> CallbackToken:
        return await self._attempt.ledger.callbacks.register(self._attempt, timeout_seconds)

    async def wait_for_callback(self, token: str | UUID) -> Any:
        return await self._attempt.ledger.callbacks.wait(self._attempt, token)

    def flush_progress_sync(self) -> None:
        self._attempt.ledger.callbacks.from_thread(self.flush_progress())

    def register_callback_sync(
        self, *, timeout_seconds: float = TIMEOUT_DEFAULT_S
    ) -> CallbackToken:
        return self._attempt.ledger.callbacks.from_thread(
            self.register_callback(timeout_seconds=timeout_seconds)
        )

    def wait_for_callback_sync(self, token: str | UUID) -> Any:
        return self._attempt.ledger.callbacks.from_thread(self.wait_for_callback(token))

    __hash__ = object.__hash__

    def __eq__(self, other: object) -> bool:
        return self is other


# The fastest way to set the slots of a frozen class.
_set_attempt = vars(RunningJob)["_attempt"].__set__
_set_args = vars(RunningJob)["_args"].__set__
