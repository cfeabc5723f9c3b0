"""The client's methods for callbacks."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any
from uuid import UUID

from awa.core import lazy
from awa.core.callback import Action
from awa.toolkit.client import ClientBase

if TYPE_CHECKING:
    from awa.callbacks import service
    from awa.callbacks.service import Callback, CallbackResult
else:
    service = lazy.module("awa.callbacks.service")
    Callback = lazy.hint("awa.callbacks.service", "Callback")
    CallbackResult = lazy.hint("awa.callbacks.service", "CallbackResult")


class CallbackMethods(ClientBase):
    """The client's methods for responding to jobs that wait for an external system."""

    async def complete_external(
        self, callback_id: UUID | str, payload: Any = None, *, by: str | None = None
    ) -> CallbackResult:
        """Complete a job that is waiting for a callback.

        Args:
            callback_id: The ID of the callback that the job's handler registered.
            payload: Any JSON value of up to 1 MiB. It is stored in the job's metadata.
            by: The name to record as the sender of the response.

        Returns:
            A dict with the `job_id`, the job's current `state`, and the `outcome`. The outcome is
            "applied", or "recorded" if the job receives the response later: when its running
            handler begins to wait, or if its cancellation is undone.

        Raises:
            ValidationError: If an argument is invalid.
            NotFound: If the callback doesn't exist.
            Conflict: If the callback already has a response or has expired, or if its job is no
                longer waiting.
        """
        return await self._respond(callback_id, Action.COMPLETE, payload=payload, by=by)

    async def fail_external(
        self, callback_id: UUID | str, error: str | Mapping[str, Any], *, by: str | None = None
    ) -> CallbackResult:
        """Permanently fail a job that is waiting for a callback, even if it has attempts left.

        Args:
            callback_id: The ID of the callback that the job's handler registered.
            error: The error message, or a mapping with the message in "error" and any other
                details.
            by: The name to record as the sender of the response.

        Returns:
            A dict with the `job_id`, the job's current `state`, and the `outcome`. The outcome is
            "applied", or "recorded" if the job receives the response later: when its running
            handler begins to wait, or if its cancellation is undone.

        Raises:
            ValidationError: If an argument is invalid.
            NotFound: If the callback doesn't exist.
            Conflict: If the callback already has a response or has expired, or if its job is no
                longer waiting.
        """
        return await self._respond(callback_id, Action.FAIL, error=error, by=by)

    async def retry_external(
        self,
        callback_id: UUID | str,
        error: str | Mapping[str, Any] | None = None,
        *,
        by: str | None = None,
    ) -> CallbackResult:
        """Retry a job that is waiting for a callback, after a backoff.

        If the job has no attempts left, it fails permanently.

        Args:
            callback_id: The ID of the callback that the job's handler registered.
            error: The error message, or a mapping with the message in "error" and any other
                details.
            by: The name to record as the sender of the response.

        Returns:
            A dict with the `job_id`, the job's current `state`, and the `outcome`. The outcome is
            "applied", or "recorded" if the job receives the response later: when its running
            handler begins to wait, or if its cancellation is undone.

        Raises:
            ValidationError: If an argument is invalid.
            NotFound: If the callback doesn't exist.
            Conflict: If the callback already has a response or has expired, or if its job is no
                longer waiting.
        """
        return await self._respond(callback_id, Action.RETRY, error=error, by=by)

    async def resume_external(
        self, callback_id: UUID | str, payload: Any = None, *, by: str | None = None
    ) -> CallbackResult:
        """Pass a response to a job that is waiting for a callback, and run its handler again.

        The job becomes available immediately, and resuming it doesn't use up an attempt.

        Args:
            callback_id: The ID of the callback that the job's handler registered.
            payload: Any JSON value of up to 1 MiB. The handler reads it from `job.callback_result`.
            by: The name to record as the sender of the response.

        Returns:
            A dict with the `job_id`, the job's current `state`, and the `outcome`. The outcome is
            "applied", or "recorded" if the job receives the response later: when its running
            handler begins to wait, or if its cancellation is undone.

        Raises:
            ValidationError: If an argument is invalid.
            NotFound: If the callback doesn't exist.
            Conflict: If the callback already has a response or has expired, or if its job is no
                longer waiting.
        """
        return await self._respond(callback_id, Action.RESUME, payload=payload, by=by)

    async def heartbeat_callback(
        self,
        callback_id: UUID | str,
        timeout_seconds: float | None = None,
        *,
        by: str | None = None,
    ) -> CallbackResult:
        """Restart a callback's timeout, to report that the external work is still in progress.

        Args:
            callback_id: The ID of the callback that the job's handler registered.
            timeout_seconds: The new timeout, counted from now. None reuses the callback's timeout.
            by: The name of the sender. Unlike the other responses, a heartbeat doesn't store it.

        Returns:
            A dict with the `outcome` "extended", the new `expires_at`, and the `job_id`.

        Raises:
            ValidationError: If an argument is invalid.
            NotFound: If the callback doesn't exist.
            Conflict: If the callback already has a response or has expired, or if its job is no
                longer waiting.
        """
        return await self._respond(
            callback_id, Action.HEARTBEAT, timeout_seconds=timeout_seconds, by=by
        )

    async def get_callback(self, callback_id: UUID | str) -> Callback:
        """Return a callback and the state of its job.

        Args:
            callback_id: The ID of the callback that the job's handler registered.

        Returns:
            The callback, with `job_id`, `job_state`, `expires_at`, and whether the job still
            `waits` for it. After a response, `resolution`, `payload` and `error` describe it.

        Raises:
            ValidationError: If the ID isn't a UUID.
            NotFound: If the callback doesn't exist, or was deleted after its retention period.
        """
        return await service.get(self._databases, callback_id)

    async def _respond(
        self, callback_id: UUID | str, action: Action, **response: Any
    ) -> CallbackResult:
        return await service.respond(self._databases, callback_id, action, **response)
