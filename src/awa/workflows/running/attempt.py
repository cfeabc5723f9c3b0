"""Run one attempt of a workflow: load the journal, replay, record, and end or snooze."""

import asyncio
import sys
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from copy import deepcopy
from datetime import UTC, datetime
from functools import partial
from time import monotonic
from typing import Any, Final

from awa.core.errors import AwaError, Conflict
from awa.core.job import ROUND_KEY, Job, round_of
from awa.core.logs import Log
from awa.core.outcome import (
    DELAY_MAX_S,
    Cancel,
    RetryAfter,
    Snooze,
    decision_in,
    terminal_error_in,
)
from awa.core.tasks.prepare import WORKFLOW_KEY, NewJob
from awa.core.tasks.scopes import STEP_SCOPES, prepare_thread
from awa.core.telemetry import tracing
from awa.core.units.formatting import quantity
from awa.workflows.calls.children import NOT_DETERMINISTIC
from awa.workflows.calls.defaults import keep_arguments
from awa.workflows.calls.inline import Step
from awa.workflows.calls.threads import in_thread
from awa.workflows.definition import AWAITS_KEY, UNAWAITED, Workflow
from awa.workflows.errors import WorkflowChanged
from awa.workflows.hidden import named_values
from awa.workflows.journal import OUTCOME, RUNS_STEPS, Entry, Journal, Signal
from awa.workflows.replay.cancelled_children import LONG_WAIT_S, warn_of_long_wait
from awa.workflows.replay.originals import Originals, originals_of
from awa.workflows.replay.progress import is_of_gather
from awa.workflows.replay.state import Replay
from awa.workflows.running.ancestor_keys import workflow_mark
from awa.workflows.running.continuation import Continued
from awa.workflows.running.runner import run_replay
from awa.workflows.running.stand_in import fits_original
from awa.workflows.running.store import Owner, Store

# A workflow that awaits children or signals replays after this time, even if nothing wakes it.
WAIT_MAX_S: Final = 24 * 3600.0
LOGGED_MAX_SIGNALS: Final = 5

log = Log("awa.worker")


async def run_workflow(workflow: Workflow, job: Job[Any]) -> object:
    """Return the result of the workflow, or the Snooze with which it waits."""
    attempt = _Attempt(workflow, job)
    try:
        return await attempt.run()
    finally:
        # It can't wait while the garbage collector closes it.
        if attempt.announcement is not None and not isinstance(sys.exception(), GeneratorExit):
            await attempt.withdraw(attempt.announcement)


class _Attempt:
    """The host of the replays in one attempt."""

    def __init__(self, workflow: Workflow, job: Any) -> None:
        self._workflow = workflow
        self._job = job
        self._attempt = attempt = job._attempt
        self._store: Store = attempt.ledger.journals
        self._due_s = 0.0 if self._store.now is None else self._store.now.timestamp()
        self._recorded: set[str] = set()
        self._latest_signal: int | None = None
        self._originals: Originals | None = None
        self.announcement: Entry | None = None
        self.verifies = self._store.verifies
        self.holds_timers = False

    @property
    def _owner(self) -> Owner:
        attempt = self._attempt
        row = attempt.row
        return Owner(
            attempt.ledger.runtime_id,
            row.job_id,
            row.lane_id,
            row.claim_no,
            row.lane_seq,
            attempt.latest_keys,
        )

    def _clock(self) -> float:
        """Return the time of the database."""
        now_s: float = self._attempt.row.claimed_at_s + monotonic() - self._attempt.claimed_s
        return now_s

    async def run(self) -> object:
        # With these changes, the job also gets a row when it completes, and its journal lives as
        # long as that row.
        mark = workflow_mark(self._attempt.row.metadata or {})
        self._note({WORKFLOW_KEY: mark, AWAITS_KEY: None} | self._trace())
        attempt = self._attempt
        previous = None
        args = deepcopy(self._job.args) if self.verifies else None
        followers = attempt.followers
        while True:
            before = set(self._recorded)
            if (journal := await self.load()).stopping_steps:
                return self._wait_for_losers(journal, has_waited=previous is None)
            replay = await self._replay(journal, previous)
            if replay.is_handed_back:
                attempt.refuse_start()
            previous = replay.outcome
            if replay.outcome in ("returned", "continued"):
                if not self.verifies or self._recorded == before or replay.has_enqueued:
                    if replay.outcome == "returned":
                        await self._log_unreceived(replay)
                        return self._result(replay)
                    if not self._store.continues_at_once():
                        return Continued(replay.result)
                    attempt.row.args = replay.result.args_json.decode()
                    self._note({ROUND_KEY: round_of(self._job) + 1})
                    args = None
                    previous = None
                    self._recorded.clear()
                    attempt.note_entries((), after=attempt.latest_keys)
            elif replay.outcome == "waiting" and self._recorded == before:
                return self._wait(replay)
            # The next replay must start from the same state as a new attempt.
            self._job.args.update(deepcopy(args) or self._read_args())
            attempt.set_followers(followers, attempt.if_failed)

    async def _replay(self, journal: Journal, previous: str | None) -> Replay:
        """Run a replay, record its new entries, and raise its error if it has one.

        `previous` is the outcome of the preceding replay in this attempt.
        """
        self._originals = self._originals or originals_of(self._job, journal)
        replay = Replay(
            self._workflow,
            self._job,
            self._attempt.tasks,
            journal,
            self._clock,
            host=self,
            due_s=self._due_s,
            is_probed=previous == "probed",
            is_rerun=previous in ("probed", "returned", "continued"),
            originals=self._originals,
        )
        keep_arguments(replay, self._attempt.row.args)
        try:
            await run_replay(replay)
            await self._conclude(replay)
        finally:
            replay.forget_errors()
            if (progress := replay.progress.catch_up()) is not None:
                self._attempt.report(progress)
        return replay

    async def _conclude(self, replay: Replay) -> None:
        if replay.error is not None or isinstance(replay.result, Cancel | RetryAfter):
            self._attempt.secrets().note(named_values(replay.journal))
        if replay.listening.given_up and replay.outcome in ("returned", "raised"):
            await replay.listening.close(replay)
        self._log_taken_over(replay)
        if replay.error is not None:
            with suppress(AwaError):  # the first error is the one to report
                await self.record(list(replay.new.values()))
                if replay.outcome == "raised" and self._is_last(replay.error):
                    await self._log_unreceived(replay)
            if await fits_original(replay, self.load, self._read_args, self._attempt.row.args):
                return
            raise replay.error
        # After a stop, later branches haven't had their turn.
        missed = self._recorded & replay.unreached.entries.keys()
        if missed and replay.outcome not in ("stopped", "probed"):
            problem = "is no longer reached when the workflow replays"
            raise WorkflowChanged.at(min(missed), problem, hint=NOT_DETERMINISTIC)
        if replay.new:
            await self.record(list(replay.new.values()))

    def _read_args(self) -> Any:
        return self._attempt.read_args(self._attempt.tasks.need(self._job.kind))

    def _is_last(self, error: BaseException) -> bool:
        """Return whether this error ends the workflow."""
        row = self._attempt.row
        if (decision := decision_in(error)) is not None:
            return isinstance(decision, Cancel)
        return terminal_error_in(error) is not None or row.attempt >= row.max_attempts

    async def _log_unreceived(self, replay: Replay) -> None:
        """Warn of the signals that are left at the end."""
        journal = replay.journal
        if self._latest_signal is not None:
            # Signals and entries draw their ids from one sequence.
            entries = journal.entries.values()
            ids = [max(entry.id, entry.signal_id or 0) for entry in entries]
            if self._latest_signal > max([0, *ids, *(signal.id for signal in journal.signals)]):
                journal = await self.load()
        if journal.signals and not isinstance(replay.result, Snooze | RetryAfter):
            log.warning(
                "job %d (%s) ends with %s that it hasn't received: %s",
                self._job.id,
                self._job.kind,
                quantity(len(journal.signals), "signal"),
                ", ".join(sorted({signal.name for signal in journal.signals})[:LOGGED_MAX_SIGNALS]),
            )

    def _log_taken_over(self, replay: Replay) -> None:
        """Warn of entries that other calls have got, unless the workflow only goes on waiting."""
        is_idle = replay.outcome == "waiting" and not replay.has_added
        if replay.outcome in ("stopped", "probed") or is_idle:
            return
        job = self._job
        for key, call in replay.unreached.taken_over.items():
            log.warning("job %d (%s) uses its recorded step %s for %s", job.id, job.kind, key, call)

    def _note(self, changes: dict[str, Any]) -> None:
        self._attempt.add_metadata(changes)

    def _trace(self) -> dict[str, Any]:
        """Return the context that keeps later attempts in this trace, if the job has none."""
        if tracing.producer is tracing.untraced:
            return {}
        stored = self._job.metadata.get(tracing.KEY)
        if isinstance(stored, dict) and not stored.get("batch"):
            return {}
        options: dict[str, Any] = {"queue": self._job.queue, "kind": self._job.kind}
        with tracing.producer("create", [options], 1):
            metadata: dict[str, Any] = options.get("metadata", {})
            return metadata

    async def load(self) -> Journal:
        owner = self._owner
        journal = await self._store.load(owner.job_id, self._workflow.max_bytes)
        if not all(journal.has(key) for key in owner.latest_keys):
            raise Conflict(
                f"the database has lost the latest steps of job {owner.job_id}, as after a "
                "failover to an asynchronous standby"
            )
        return journal

    async def ended_at(self, job_ids: Sequence[int]) -> Mapping[int, float]:
        return await self._store.ended_at(job_ids)

    async def record(self, entries: Sequence[Entry]) -> None:
        if entries:
            if self._attempt.why == UNAWAITED:
                raise Conflict(f"job {self._job.id} has lost a race, and starts nothing more")
            owner = self._owner
            self._latest_signal = await self._store.record(owner, entries)
            self._note_recorded(owner, entries)

    async def poll_signals(
        self, names: list[str], known_ids: list[int], ends_after_s: float | None
    ) -> list[Signal] | None:
        return await self._store.poll_signals(self._owner, names, known_ids, ends_after_s)

    async def save_progress(self, progress: dict[str, Any] | None) -> None:
        if progress is not None:
            self._attempt.report(progress)
        await self._attempt.flush()

    def starts_steps(self) -> bool:
        until_s: float = self._attempt.ledger.steps_until_s
        return monotonic() < until_s

    def add_followers(self, jobs: list[NewJob]) -> None:
        attempt = self._attempt
        attempt.set_followers([*(attempt.followers or ()), *jobs], attempt.if_failed)

    def announce_steps(self) -> Entry | None:
        """Return the entry that keeps the jobs of `on_cancel` waiting until this attempt's steps
        have ended, unless it is recorded. A cancellation ends the attempt, but not its code.
        """
        if self.announcement is not None:
            return None
        owner = self._owner
        key = f"#running{owner.lane_seq}-{owner.claim_no}-{owner.runtime_id.hex}{OUTCOME}"
        runtime = f'"{owner.runtime_id}"'
        self.announcement = Entry(key, "handled", value=runtime, function=RUNS_STEPS)
        return self.announcement

    async def withdraw(self, announcement: Entry) -> None:
        """Release the jobs of `on_cancel`."""
        try:
            # The cancellation of the attempt may arrive only now.
            await asyncio.shield(self._store.remove(self._owner, announcement.key))
        except AwaError as problem:
            message = "if job %d is cancelled, its on_cancel waits until this worker stops: %s"
            log.warning(message, self._job.id, problem)

    def _note_recorded(self, owner: Owner, entries: Sequence[Entry]) -> None:
        # The announcement is removed again before the attempt ends.
        if keys := [entry.key for entry in entries if entry is not self.announcement]:
            self._attempt.note_entries(keys, after=owner.latest_keys)
        if self._attempt.row.attempt > 1 and any(entry.is_progress for entry in entries):
            self._attempt.row.attempt = 1  # as in awa.counted_attempts
        if self.verifies:
            self._recorded.update(entry.key for entry in entries)
            if not self._store.ends_children and any(entry.jobs for entry in entries):
                self.holds_timers = True

    def run_step(
        self, entry: Entry, step: Step[Any], call: Callable[..., Awaitable[None]]
    ) -> Awaitable[object]:
        owner = self._owner
        work = self._store.run(owner, entry, step, call)
        return self._run_recorded(owner, entry, work) if step.takes_transaction else work

    async def _run_recorded(self, owner: Owner, entry: Entry, work: Awaitable[int | None]) -> None:
        self._latest_signal = await work
        self._note_recorded(owner, [entry])

    async def call_in_thread(
        self, function: Callable[[], Any], admit: Callable[[], None], *, is_alone: bool
    ) -> Any:
        """Call a synchronous step in a thread, with the same wrappers as a synchronous handler."""

        def call() -> Any:
            admit()  # it may have waited for a free thread
            prepare_thread()
            step = partial(self._attempt.tasks.call_sync, lambda _: function(), self._job)
            scopes = STEP_SCOPES.get()
            return step() if scopes is None else scopes.call(step, is_alone=is_alone)

        return await in_thread(call)

    def _result(self, replay: Replay) -> object:
        if (key := next(iter(replay.unawaited), None)) is not None:
            message = "job %d (%s) has completed without running step %s; add the missing `await`"
            log.warning(message, self._job.id, self._job.kind, key)
        return replay.result

    def _wait_for_losers(self, journal: Journal, *, has_waited: bool) -> Snooze:
        """Wait for the children that were given up, so that no refund comes before its charge."""
        keys = [key for key, entry in journal.entries.items() if entry.id in journal.stopping_steps]
        self._note({AWAITS_KEY: {"steps": keys, "losers": True}})
        if has_waited and keys:
            warn_of_long_wait(self._job)
        wait_s = WAIT_MAX_S if has_waited else LONG_WAIT_S
        return Snooze(min(max(self._due_s - self._clock(), 0.0) + wait_s, DELAY_MAX_S))

    def _wait(self, replay: Replay) -> Snooze:
        awaits: dict[str, Any] = {}
        if replay.awaited_steps:
            awaits["steps"] = list(replay.awaited_steps)
        if replay.awaited_signals:
            awaits["signals"] = list(replay.awaited_signals)
        now_s = self._clock()
        until_s = max(now_s, self._due_s) + (WAIT_MAX_S if awaits else DELAY_MAX_S)
        if replay.wake_at_s is not None:
            awaits["until"] = datetime.fromtimestamp(replay.wake_at_s, UTC).isoformat()
            until_s = min(until_s, replay.wake_at_s)
        if replay.lost:
            awaits["lost"] = list(replay.lost)
        if replay.is_racing:
            awaits["race"] = True
        elif replay.may_give_up and replay.awaited_steps:
            awaits["may_give_up"] = True
        if replay.awaited_gather is not None:
            awaits["gather"] = replay.awaited_gather
        elif is_of_gather(self._job.progress):
            self._note({"_awa_progress": None})
        self._note({AWAITS_KEY: awaits})
        until_s = max(min(until_s, replay.replay_at_s), replay.listening.held_until_s)
        return Snooze(min(max(until_s - now_s, 0.0), DELAY_MAX_S))
