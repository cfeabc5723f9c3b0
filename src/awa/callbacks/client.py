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
    """The client's methods for callbacks.

    Responses return a mapping with callback_id, action, outcome (applied, recorded while the
    attempt still runs, or extended), job_id, state and expires_at. They raise NotFound, and
    Conflict if there was a response before, if the callback has expired, or if the job no longer
    waits.
    """

    async def complete_external(
        self, callback_id: UUID | str, payload: Any = None, *, by: str | None = None
    ) -> CallbackResult:
        """Complete the waiting job. Its metadata keeps the payload, which can be any JSON value."""
        return await self._respond(callback_id, Action.COMPLETE, payload=payload, by=by)

    async def fail_external(
        self, callback_id: UUID | str, error: str | Mapping[str, Any], *, by: str | None = None
    ) -> CallbackResult:
        """Fail the waiting job permanently. `error` is a text, or a mapping with `error` and
        more.
        """
        return await self._respond(callback_id, Action.FAIL, error=error, by=by)

    async def retry_external(
        self,
        callback_id: UUID | str,
        error: str | Mapping[str, Any] | None = None,
        *,
        by: str | None = None,
    ) -> CallbackResult:
        """Retry the waiting job after a backoff. Without attempts left, it fails."""
        return await self._respond(callback_id, Action.RETRY, error=error, by=by)

    async def resume_external(
        self, callback_id: UUID | str, payload: Any = None, *, by: str | None = None
    ) -> CallbackResult:
        """Run the waiting job's handler again at once, with the payload in `job.callback_result`.
        This doesn't count as an attempt.
        """
        return await self._respond(callback_id, Action.RESUME, payload=payload, by=by)

    async def heartbeat_callback(
        self,
        callback_id: UUID | str,
        timeout_seconds: float | None = None,
        *,
        by: str | None = None,
    ) -> CallbackResult:
        """Restart the timeout, with the same duration by default."""
        return await self._respond(
            callback_id, Action.HEARTBEAT, timeout_seconds=timeout_seconds, by=by
        )

    async def get_callback(self, callback_id: UUID | str) -> Callback:
        """Return a callback and the state of its job. Raises NotFound."""
        return await service.get(self._databases, callback_id)

    async def _respond(
        self, callback_id: UUID | str, action: Action, **respond: Any
    ) -> CallbackResult:
        return await service.respond(self._databases, callback_id, action, **respond)
