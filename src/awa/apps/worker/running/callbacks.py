"""Register callbacks for running attempts, and wait for them inside handlers.

A handler that waits keeps its attempt and its slot; one that returns `WaitForCallback` releases
them. The response is read from the database at growing intervals, and at once when a notification
arrives. Polling alone is enough, for example behind a pooler.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Coroutine, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, Final
from uuid import UUID, uuid4

from awa.apps.worker.support.pacing import Retry, patiently
from awa.apps.worker.support.threads import from_thread
from awa.callbacks import service as callbacks
from awa.core.callback import (
    CallbackFailed,
    CallbackRetried,
    CallbackTimedOut,
    CallbackToken,
    Signer,
    check_callback_id,
    check_timeout,
)
from awa.core.db.errors import is_lost_connection, is_transient
from awa.core.db.pool import Pool, connection
from awa.core.errors import AwaError, Conflict
from awa.core.settings import Settings
from awa.core.support.waiting import Backoff, wait

if TYPE_CHECKING:
    from awa.apps.worker.attempts.attempt import Attempt


POLL_FIRST_S: Final = 0.2
POLL_MAX_S: Final = 5.0


class CallbackClient:
    """Registers callbacks for attempts of this process, and waits for them."""

    def __init__(self, pool: Pool, settings: Settings) -> None:
        """Raises ValidationError for an invalid secret or URL."""
        self._loop = asyncio.get_running_loop()
        self._pool = pool
        self._signer = Signer.of(settings.callback_secret, settings.callback_url)
        self._waiting: dict[UUID, list[asyncio.Event]] = defaultdict(list)

    async def register(self, attempt: Attempt, timeout_seconds: float) -> CallbackToken:
        """Register a callback. Raises Conflict if this process no longer owns the attempt."""
        timeout_s = check_timeout(timeout_seconds)
        row = attempt.row
        runtime_id = attempt.ledger.runtime_id
        position = (row.lane_id, row.claim_no, row.lane_seq)
        new_id = uuid4()
        callback = await patiently(
            self._pool,
            lambda conn: callbacks.register(conn, runtime_id, position, timeout_s, new_id),
        )
        if callback is None:
            raise Conflict(
                f"this attempt of job {row.job_id} has already ended and can't register a callback",
                hint="it was cancelled, ran past its deadline, or was rescued",
            )
        return CallbackToken.make(callback.callback_id, callback.expires_at, self._signer)

    async def wait(self, attempt: Attempt, callback: object) -> Any:
        """Return the payload of the response.

        Raises CallbackTimedOut, CallbackFailed, CallbackRetried, NotFound or Conflict.
        """
        callback_id = check_callback_id(callback, field="token")
        retry = Retry("waiting for a callback")
        pause = Backoff(POLL_FIRST_S, POLL_MAX_S, 1.5)
        with self._awaited(callback_id) as answered:
            while True:
                answered.clear()
                try:
                    response = await self._read_response(attempt, callback_id)
                except AwaError as problem:
                    if not (is_lost_connection(problem) or is_transient(problem)):
                        raise
                    await retry.after(problem)
                    continue
                if response["resolution"] is not None:
                    return _payload_of(callback_id, response)
                if attempt.why is not None:
                    raise Conflict(
                        f"the attempt that waits for callback {callback_id} was stopped: "
                        f"{attempt.why}"
                    )
                await wait(answered, min(pause.advance(), response["left_s"]))

    def from_thread[T](self, coroutine: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine on the event loop for a handler that runs in a thread."""
        return from_thread(self._loop, coroutine)

    def answered(self, message: dict[str, Any]) -> None:
        """Wake the waiting handlers that a control message names."""
        for named in message.get("callbacks", ()):
            for waiter in self._waiting.get(UUID(named), ()):
                waiter.set()

    async def _read_response(
        self, attempt: Attempt, callback_id: UUID
    ) -> callbacks.AwaitedCallback:
        """Return the callback's row. The first to see an expired callback times it out."""
        async with connection(self._pool) as conn:
            callback = await _read_callback(conn, attempt, callback_id)
            if callback["resolution"] is None and callback["left_s"] <= 0:
                await callbacks.resolve(conn, callback_id, "time_out", by="awa")
                callback = await _read_callback(conn, attempt, callback_id)
            if callback["resolution"] is not None:
                await callbacks.use(conn, callback_id)
        return callback

    @contextmanager
    def _awaited(self, callback_id: UUID) -> Iterator[asyncio.Event]:
        answered = asyncio.Event()
        self._waiting[callback_id].append(answered)
        try:
            yield answered
        finally:
            self._waiting[callback_id].remove(answered)
            if not self._waiting[callback_id]:
                del self._waiting[callback_id]


async def _read_callback(
    conn: Any, attempt: Attempt, callback_id: UUID
) -> callbacks.AwaitedCallback:
    callback = await callbacks.read_response(conn, callback_id)
    if (callback["lane_seq"], callback["claim_no"]) != (attempt.row.lane_seq, attempt.row.claim_no):
        raise Conflict(
            f"callback {callback_id} belongs to another attempt",
            hint="an attempt can only wait for callbacks that it has registered itself",
        )
    return callback


def _payload_of(callback_id: UUID, response: callbacks.AwaitedCallback) -> Any:
    """Return the payload of a response, or raise the error that it reports."""
    error = response["error"] or {}
    match response["resolution"]:
        case "complete" | "resume":
            return response["payload"]
        case "fail":
            raise CallbackFailed({"error": "the callback reported a failure", **error})
        case "retry":
            raise CallbackRetried(error.get("error", "the callback requested a retry"))
        case _:
            raise CallbackTimedOut(f"callback {callback_id} timed out")
