"""The checks of a claimed task before it starts: lost workers, revocations, breakers, rates."""

import asyncio
from collections.abc import Mapping, Sequence
from itertools import takewhile
from time import monotonic
from typing import Any, Final

from awa.apps.worker.attempts.attempt import Attempt
from awa.apps.worker.support.pacing import Retry
from awa.contrib.celery.messages import KEY, celery_metadata, stamp_keys
from awa.core import json
from awa.core.db import run
from awa.core.db.run import Borrow
from awa.core.engine.working.claim import ClaimedJob
from awa.core.errors import DatabaseError

# A task that is revoked after its claim may still start within this time.
REVOCATIONS_MAX_AGE_S: Final = 0.1
# A task that has to wait longer for its rate limit frees its slot.
RATE_WAIT_MAX_S: Final = 0.5
# The errors of attempts whose worker is gone, or didn't have the task.
_UNREPORTED: Final = frozenset({"RuntimeLost", "Stranded", "UnknownJobKind"})


class RevokedAndProbes:
    """Tracks which claimed tasks are revoked, and which are circuit breaker probes."""

    def __init__(self, connection: Borrow) -> None:
        self._connection = connection
        self._reading = asyncio.Lock()
        self._read_s = 0.0
        self._revoked: set[str] = set()
        self._probes: set[int] = set()

    async def renew(self, attempt: Attempt) -> None:
        """Reload the marks if they are stale, or older than this attempt's claim."""
        since_s = max(attempt.claimed_s, monotonic() - REVOCATIONS_MAX_AGE_S)
        if self._read_s <= since_s:
            async with self._reading:
                if self._read_s <= since_s:
                    await self._read(attempt)

    def is_revoked(self, meta: Mapping[str, Any]) -> bool:
        """Return whether a task is revoked."""
        return bool(self._revoked) and not self._revoked.isdisjoint(_keys(meta))

    def is_probe(self, row: ClaimedJob) -> bool:
        """Return whether a breaker has let a job through, as a probe or in a wave."""
        return row.lane_seq in self._probes

    async def _read(self, attempt: Attempt) -> None:
        began_s = monotonic()
        claimed = [other.row for other in attempt.ledger if not other.ended]
        keys = [
            key for row in claimed if KEY in (row.metadata or ()) for key in _keys(meta_of(row))
        ]
        revoked = {
            key
            for (key,) in await _query_with_retries(self._connection, "celery/revoked", keys=keys)
        }
        probes: Sequence[tuple[int]] = ()
        if None in revoked:
            lanes = [row.lane_id for row in claimed]
            seqs = [row.lane_seq for row in claimed]
            probes = await _query_with_retries(
                self._connection, "celery/probes", lanes=lanes, seqs=seqs
            )
        self._read_s = began_s
        self._revoked = revoked - {None}
        self._probes = {seq for (seq,) in probes}


class StartRecorder:
    """Records each task before it starts. Tasks that start together share a statement.

    If the worker dies, the record distinguishes started tasks from tasks that it had only claimed.
    """

    def __init__(self, connection: Borrow) -> None:
        self._connection = connection
        self._writing = asyncio.Lock()
        self._begun: set[Attempt] = set()
        self._recorded: set[Attempt] = set()

    async def record(self, attempt: Attempt) -> bool:
        """Record the start of a task. Returns False if this worker no longer owns the attempt."""
        self._begun.add(attempt)
        try:
            async with self._writing:
                return attempt in self._recorded or await self._write(attempt)
        finally:
            self._begun.discard(attempt)
            self._recorded.discard(attempt)

    async def _write(self, attempt: Attempt) -> bool:
        # Never in advance: if the host were lost, those tasks would fail without having run.
        batch = [other for other in self._begun - self._recorded if other.ledger is attempt.ledger]
        rows = [other.row for other in batch]
        starts = [(row.job_id, row.attempt, str(meta_of(row)["id"])) for row in rows]
        ((numbers,),) = await _query_with_retries(
            self._connection,
            "awa.celery_start_owned",
            runtime=attempt.ledger.runtime_id,
            starts=json.dumps(starts).decode(),
            lanes=[row.lane_id for row in rows],
            claim_nos=[row.claim_no for row in rows],
            seqs=[row.lane_seq for row in rows],
        )
        self._recorded |= self._begun.intersection(batch[number - 1] for number in numbers)
        return attempt in self._recorded

    async def is_interrupted(self, row: ClaimedJob) -> bool:
        """Return whether a worker has started the task, and is gone without reporting its end."""
        errors = takewhile(lambda error: error.get("kind") in _UNREPORTED, (row.errors or [])[::-1])
        if not (attempts := {(error.get("runtime_id"), error.get("attempt")) for error in errors}):
            return False
        started = await _query_with_retries(
            self._connection, "celery/last_start", job_id=row.job_id
        )
        return not attempts.isdisjoint(started)


async def _query_with_retries(
    connection: Borrow, name: str, **params: Any
) -> Sequence[tuple[Any, ...]]:
    """Return the rows of a statement, and repeat it while the database fails."""
    retry = None
    while True:
        try:
            async with connection() as conn:
                return await run.frequent_tuples(conn, name, params)
        except DatabaseError as problem:
            retry = retry or Retry("preparing the start of a Celery task")
            await retry.after(problem)


def meta_of(row: ClaimedJob) -> dict[str, Any]:
    """Return Celery's part of the metadata of a claimed job."""
    return celery_metadata(row.metadata, row.job_id, row.created_at_s)


def _keys(meta: Mapping[str, Any]) -> list[str]:
    stamps = meta.get("stamps")
    return [str(meta["id"]), *(stamp_keys(stamps) if stamps and isinstance(stamps, dict) else ())]


class RateLimit:
    """Spaces the starts of one task in one worker, as Celery's `rate_limit` does."""

    def __init__(self, per_second: float) -> None:
        self._interval_s = 1 / per_second
        self._next_s = 0.0
        self._deferred_until_s = 0.0

    async def wait(self) -> float | None:
        """Wait for the task's turn, or return the seconds after which its job should come back."""
        now_s = monotonic()
        if (wait_s := self._next_s - now_s) > RATE_WAIT_MAX_S:
            back_s = max(self._deferred_until_s, self._next_s)
            self._deferred_until_s = back_s + self._interval_s
            return back_s - now_s
        self._next_s = max(self._next_s, now_s) + self._interval_s
        if wait_s > 0:
            await asyncio.sleep(wait_s)
        return None
