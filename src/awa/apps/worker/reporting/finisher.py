"""Report ended attempts to the database, in batches.

While one call runs, the next batch collects. So a single attempt is reported at once, and batches
grow under load. Reporting an attempt twice changes nothing, so a call without a response is
repeated until the database is back. If the database rejects a batch, it is halved to find the
invalid attempt, which then ends without the data that it reported. An unexpected error is handled
in the same way, after a few more tries.
"""

import asyncio
from bisect import bisect
from collections import defaultdict, deque
from collections.abc import Callable, Iterable
from contextlib import nullcontext
from itertools import accumulate, groupby, islice
from operator import attrgetter
from time import monotonic
from typing import Final
from uuid import UUID

from awa.apps.worker.attempts.attempt import Attempt, StopReason, WorkerLedger
from awa.apps.worker.attempts.follow_ups import insert_follow_ups
from awa.apps.worker.attempts.interruptions import log_interruption, must_not_restart
from awa.apps.worker.attempts.programs import note_retry
from awa.apps.worker.attempts.results import RETURNED, AttemptResult, Writes
from awa.apps.worker.attempts.return_values import unstored
from awa.apps.worker.reporting.endings import (
    UNSTORABLE,
    as_ascii,
    ending_of,
    failures_of,
    is_plain,
    may_keep_key,
    queue_and_final_outcome,
    recorded_states,
    split_into_calls,
    without_followers,
)
from awa.apps.worker.reporting.failures import FailureLog
from awa.apps.worker.running.execution import past_shutdown
from awa.apps.worker.running.hooks import Hooks
from awa.apps.worker.running.workflows import advance_after, is_in_workflow, release_workflows
from awa.apps.worker.support.pacing import Retry
from awa.callbacks.service import keep_follow_ups
from awa.core.db.errors import is_unstorable, may_have_committed
from awa.core.db.pool import Pool, connection
from awa.core.db.run import Connection
from awa.core.engine.inserting.published import with_published
from awa.core.engine.observing import metrics
from awa.core.engine.working.finish import complete, finish
from awa.core.engine.working.results import store_results
from awa.core.errors import AwaError
from awa.core.logs import Log
from awa.core.support.waiting import wait
from awa.core.tasks.prepare import NewJob
from awa.core.units.formatting import quantity

BATCH_MAX_ENDINGS: Final = 2_000
WAITING_MAX_ENDINGS: Final = 10_000
# Limits on the total size of the results.
BATCH_MAX_BYTES: Final = 16 * 1024 * 1024
WAITING_MAX_BYTES: Final = 64 * 1024 * 1024
# A call costs as much as dozens of short jobs, so a worker that can't keep up makes fewer calls.
SATURATED_INTERVAL_S: Final = 0.01
LOGGED_MAX_IDS: Final = 20
# How often a single attempt is sent if the worker's own code raises an error: for about 8 seconds.
UNEXPECTED_MAX_TRIES: Final = 8
_QUEUE_AND_OUTCOME: Final = attrgetter("row.queue", "ending.outcome")

log = Log("awa.worker")


class Finisher:
    """Reports how attempts ended.

    Calls `on_not_owned()` if an attempt no longer belonged to this process, and `on_ended(queues)`
    when the database has recorded ends in these queues. `is_saturated()` returns whether claimed
    jobs wait for a slot.
    """

    def __init__(
        self,
        pool: Pool,
        on_not_owned: Callable[[], None],
        on_ended: Callable[[Iterable[str]], None] = lambda queues: None,
        hooks: Hooks | None = None,
        is_saturated: Callable[[], bool] = lambda: False,
    ) -> None:
        self._pool = pool
        self._hooks = hooks if hooks is not None and hooks.wants_ends() else None
        self._on_not_owned = on_not_owned
        self._on_ended = on_ended
        self._is_saturated = is_saturated
        self._waiting: deque[Attempt] = deque()
        self._batch: list[Attempt] = []  # being sent
        self._stopped: list[Attempt] = []  # whose handlers a workflow may wait for
        self._waiting_bytes = 0
        self._has_work = asyncio.Event()
        self._stopping = asyncio.Event()
        self._has_room = asyncio.Event()
        self._failures = FailureLog(pool)
        self.saturated_interval_s = SATURATED_INTERVAL_S
        self.returned: int = 0  # attempts handed back so far
        self.has_stopped_awaited: bool = False  # a key or a retry may wait for an ended handler

    def end(self, attempt: Attempt, ending: AttemptResult, busy_s: float) -> None:
        """Add an ended attempt. If it is added twice, the first outcome counts."""
        if attempt.why is not None:
            self._note_stopped(attempt)
            if ending is RETURNED and not attempt.ended and must_not_restart(attempt):
                ending = past_shutdown(attempt)
        if not attempt.end(ending, busy_s):
            return
        if attempt.ledger.stopping:
            log_interruption(attempt, ending.outcome)
        if ending is RETURNED:
            self.returned += 1
        elif ending.outcome == "retried":
            note_retry(attempt)
        elif ending.value is not None:
            self._waiting_bytes += len(ending.value)
        if not self._waiting:
            self._has_work.set()
        self._waiting.append(attempt)

    def _note_stopped(self, attempt: Attempt) -> None:
        """Remember that a stopped handler has ended. A deadline first ends only the attempt."""
        if is_in_workflow(attempt) and (attempt.ended or attempt.why is not StopReason.DEADLINE):
            self._stopped.append(attempt)
            self._has_work.set()

    async def _report_stopped(self) -> None:
        """Report the stopped handlers whose jobs have ended in the database."""
        stopped = self._stopped
        self._stopped = [
            attempt for attempt in stopped if attempt.is_open() and not attempt.ledger.dead
        ]
        await release_workflows(self._pool, [a for a in stopped if not a.is_open()])

    def unstored(self) -> list[Attempt]:
        """Return the attempts whose end is being sent, or waits for that."""
        return [*self._batch, *self._waiting]

    async def run(self) -> None:
        """Report attempts until `stop` was called and everything is sent.

        After an error, the next call continues with the rest of the batch.
        """
        try:
            self._batch = [attempt for attempt in self._batch if attempt.is_open()]
            if self._batch:
                await self._send_calls()
            while self._waiting or not self._stopping.is_set():
                if not self._waiting:
                    self._has_work.clear()
                    await self._report_stopped()
                    await self._has_work.wait()
                    continue
                next_s = monotonic() + self.saturated_interval_s
                await self._send_batch()
                self._has_room.set()
                pause_s = next_s - monotonic()
                if pause_s > 0 and len(self._waiting) < BATCH_MAX_ENDINGS and self._is_saturated():
                    await wait(self._stopping, pause_s)
        except asyncio.CancelledError:
            if self._stopping.is_set():
                self._log_unrecorded(
                    [attempt for attempt in (*self._batch, *self._waiting) if attempt.is_open()],
                    "the database didn't respond before the worker stopped",
                )
            raise
        finally:
            self._has_room.set()
            self._failures.close()

    def _log_unrecorded(self, endings: list[Attempt], reason: str) -> None:
        """Log results that will never be stored, including the errors of handlers."""
        if endings:
            self.returned -= sum(attempt.ending is RETURNED for attempt in endings)
            ids = ", ".join(str(attempt.row.job_id) for attempt in endings[:LOGGED_MAX_IDS])
            log.error(
                "the results of %s weren't stored, because %s; the leader rescues them: %s",
                quantity(len(endings), "job"),
                reason,
                f"{ids} and more" if len(endings) > LOGGED_MAX_IDS else ids,
            )
            self._failures.add_unrecorded(failures_of(endings, (), {}))

    async def _send_batch(self) -> None:
        """Report the next batch."""
        batch_size = min(len(self._waiting), BATCH_MAX_ENDINGS)
        if self._waiting_bytes:
            sizes = [
                *accumulate(
                    len(attempt.ending.value or b"")
                    for attempt in islice(self._waiting, batch_size)
                )
            ]
            batch_size = max(bisect(sizes, BATCH_MAX_BYTES), 1)
            self._waiting_bytes -= sizes[batch_size - 1]
        take = self._waiting.popleft
        self._batch = [take() for _ in range(batch_size)]
        await self._send_calls()

    async def _send_calls(self) -> None:
        # Responses name attempts by position, so a forgotten attempt must not share a call with the
        # attempt that has taken its position.
        unsent = [attempt for attempt in self._batch if not attempt.is_replaced()]
        for endings in split_into_calls(unsent) if unsent else ():
            await self._send(endings)
            for attempt in endings:
                if attempt.ending.exception is not None:
                    attempt.forget_exception()
        batch, self._batch = self._batch, []
        await self._report_stopped()
        await advance_after(self._pool, batch)

    async def wait_for_capacity(self) -> None:
        """Wait while too many outcomes are unsent. Otherwise fast claims would fill the memory."""
        while (
            len(self._waiting) > WAITING_MAX_ENDINGS or self._waiting_bytes > WAITING_MAX_BYTES
        ) and not self._stopping.is_set():
            self._has_room.clear()
            await self._has_room.wait()

    def stop(self) -> None:
        """Stop after everything is sent."""
        self._stopping.set()
        self._has_work.set()
        self._has_room.set()

    async def _send(self, endings: list[Attempt], *, sent_before: bool = False) -> None:
        """Send a batch, and repeat the call until the database responds.

        `sent_before` means that an earlier call may have ended these attempts.
        """
        ledger = endings[0].ledger
        retry = Retry("ending attempts")
        unexpected = 0
        while not ledger.dead:
            began_s = monotonic()
            sent = False
            try:
                async with connection(self._pool) as conn:
                    sent = True
                    lost, states = await _send_with_results(conn, ledger, endings)
                    if lost and sent_before:
                        states = states | await recorded_states(conn, _at_positions(endings, lost))
                        lost -= states.keys()
            except AwaError as problem:
                if is_unstorable(problem):
                    await self._send_in_halves(endings, problem, sent_before=sent_before)
                    return
                sent_before = sent_before or (sent and may_have_committed(problem))
                await retry.after(problem)
                continue
            except Exception as problem:
                sent_before = sent_before or sent
                unexpected = unexpected + 1
                if unexpected == 1:
                    log.exception("ending attempts failed unexpectedly and will be retried")
                if len(endings) > 1 or unexpected == UNEXPECTED_MAX_TRIES:
                    await self._send_in_halves(endings, problem, sent_before=sent_before)
                    return
                await retry.after(problem)
                continue
            retry.succeeded()
            metrics.FINISH_S.observe(monotonic() - began_s)
            self._record_response(ledger, endings, lost)
            await self._announce(endings, lost, states)
            return
        self._log_unrecorded(endings, "this worker was declared dead")

    async def _announce(
        self, endings: list[Attempt], lost: set[int], states: dict[int, str]
    ) -> None:
        """Log the failures, and call the hooks of the attempts whose end was recorded."""
        if not is_plain(endings[0]):
            if lost:
                self._failures.add_unrecorded(failures_of(_at_positions(endings, lost), (), {}))
            await self._failures.add(failures_of(endings, lost, states))
        if self._hooks is not None:
            for attempt in endings:
                seq = attempt.row.lane_seq
                if seq not in lost:
                    state = states.get(seq, "completed")
                    self._hooks.ended(attempt, attempt.ending, state, attempt.busy_s)

    def _record_response(
        self, ledger: WorkerLedger, endings: list[Attempt], lost: set[int]
    ) -> None:
        """Process the response. `lost` are the positions that no longer belonged to this
        runtime.
        """
        ledger.close(*endings)
        if lost:  # cancelled before this worker has heard of it
            late = (
                attempt
                for attempt in endings
                if attempt.row.lane_seq in lost and attempt.why is None
            )
            self._stopped += filter(is_in_workflow, late)
        counts: defaultdict[tuple[str, str], int] = defaultdict(int)
        busy_s: defaultdict[str, float] = defaultdict(float)
        not_owned = 0
        key = _QUEUE_AND_OUTCOME if is_plain(endings[0]) else queue_and_final_outcome
        for (queue, outcome), group in groupby(endings, key):
            attempts = list(group)
            busy_s[queue] += sum([attempt.busy_s for attempt in attempts])
            lost_count = len(_at_positions(attempts, lost)) if lost else 0
            not_owned += lost_count
            if lost_count < len(attempts):
                counts[queue, outcome] += len(attempts) - lost_count
        metrics.ended(counts, busy_s, not_owned)
        self._on_ended(busy_s)
        if not_owned or ledger.may_keep_keys:
            ledger.may_keep_keys = False
            self.has_stopped_awaited = True
            self._on_not_owned()  # the heartbeat releases the keys of handlers that have stopped

    async def _send_in_halves(
        self, endings: list[Attempt], problem: Exception, *, sent_before: bool
    ) -> None:
        """Send the batch in two halves, to find the attempt that can't be stored."""
        if len(endings) > 1:
            middle = len(endings) // 2
            await self._send(endings[:middle], sent_before=sent_before)
            await self._send(endings[middle:], sent_before=sent_before)
            return
        attempt = endings[0]
        ending = endings[0].ending
        error = ending.error
        if error is not None and (escaped := as_ascii(error)) != error:
            # The encoding of the database may lack a character of the message.
            attempt.amend(ending._replace(error=escaped))
            await self._send(endings)
            return
        message = "job %d reported a result, progress or metadata that could not be stored: %s"
        log.error(message, attempt.row.job_id, problem)
        has_result = ending.value not in (None, b"null")
        if has_result and attempt.changes is None:
            text, notes = unstored(f"can't be stored: {problem}", attempt.row.metadata)
            ending = ending._replace(value=text, writes=notes)
        elif attempt.followers is not None or attempt.if_failed is not None:
            ending = without_followers(attempt, ending, problem)
            error = None
        elif ending.writes and not has_result:
            explanation = f"the result could not be stored: {problem}"
            ending = AttemptResult("failed", error={"error": explanation, "kind": UNSTORABLE})
        elif attempt.carried(ending.outcome) is None and (
            error is None or error["kind"] == UNSTORABLE
        ):
            return  # nothing can be left out: the leader rescues it as stranded
        attempt.discard_reports()
        if error is not None:
            self._failures.add_unrecorded(failures_of(endings, (), {}))
            explanation = (
                f"the attempt's error, progress or metadata could not be stored: {problem}"
            )
            ending = ending._replace(error={"error": explanation, "kind": UNSTORABLE})
        attempt.amend(ending)
        await self._send(endings)


def _at_positions(attempts: list[Attempt], positions: set[int]) -> list[Attempt]:
    return [attempt for attempt in attempts if attempt.row.lane_seq in positions]


async def _send_with_results(
    conn: Connection, ledger: WorkerLedger, endings: list[Attempt]
) -> tuple[set[int], dict[int, str]]:
    """As `_send_endings`, and store the results of the attempts that were still ours."""
    results = [
        (attempt.row, attempt.ending)
        for attempt in endings
        if attempt.ending.value or attempt.ending.writes
    ]
    if not results:
        return await _send_endings(conn, ledger, endings)
    async with conn.transaction():
        lost, states = await _send_endings(conn, ledger, endings)
        owned_endings = {row.job_id: ending for row, ending in results if row.lane_seq not in lost}
        await store_results(
            conn, {job_id: ending.value for job_id, ending in owned_endings.items() if ending.value}
        )
        by_class: dict[type[Writes], dict[int, Writes]] = {}
        for job_id, ending in owned_endings.items():
            if ending.writes:
                by_class.setdefault(type(ending.writes), {})[job_id] = ending.writes
        for writes in by_class.values():
            await next(iter(writes.values())).write_all(conn, writes)
    return lost, states


async def _send_endings(
    conn: Connection, ledger: WorkerLedger, endings: list[Attempt]
) -> tuple[set[int], dict[int, str]]:
    """Report one call. Returns the positions that this runtime no longer owned, and the others'
    states.

    Plain completions have no states.
    """
    if not is_plain(endings[0]):
        owned = await _finish(conn, ledger, endings)
        return {attempt.row.lane_seq for attempt in endings} - owned.keys(), owned
    rows = [attempt.row for attempt in endings]
    lost = await complete(
        conn,
        ledger.runtime_id,
        [row.lane_id for row in rows],
        [row.claim_no for row in rows],
        [row.lane_seq for row in rows],
    )
    return lost, {}


async def _finish(conn: Connection, ledger: WorkerLedger, endings: list[Attempt]) -> dict[int, str]:
    """End attempts and insert their follow-ups.

    Returns the state of each position that was ours.
    """
    results = [ending_of(attempt) for attempt in endings]
    ledger.may_keep_keys |= any(map(may_keep_key, results))
    if not any(attempt.followers or attempt.if_failed for attempt in endings):
        return await finish(conn, ledger.runtime_id, results)
    # No savepoint within the transaction of the results.
    has_results = any(attempt.ending.value for attempt in endings)
    async with nullcontext() if has_results else conn.transaction():
        owned = await finish(conn, ledger.runtime_id, results)
        follow_ups: list[NewJob] = []
        follow_ups_by_callback: dict[UUID, tuple[list[NewJob], list[NewJob]]] = {}
        for attempt in endings:
            ending = attempt.ending
            completed = attempt.followers or []
            failed = attempt.if_failed or []
            match owned.get(attempt.row.lane_seq):
                case "completed":
                    follow_ups += completed
                case "failed":
                    follow_ups += failed
                case "waiting_external" if ending.callback_id is not None:
                    follow_ups_by_callback[ending.callback_id] = (
                        await with_published(conn, completed),
                        await with_published(conn, failed),
                    )
        await insert_follow_ups(conn, follow_ups)
        if follow_ups_by_callback:
            await keep_follow_ups(conn, follow_ups_by_callback)
    return owned
