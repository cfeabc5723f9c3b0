"""Run one attempt of a workflow: load the journal, replay, record, and end or snooze."""

from __future__ import annotations

import asyncio
import inspect
from contextlib import suppress
from copy import deepcopy
from datetime import UTC, datetime
from time import monotonic
from typing import Any, Final

from awa.core import tracing
from awa.core.errors import AwaError
from awa.core.job import Job
from awa.core.logs import Log
from awa.core.outcome import DELAY_MAX_S, Snooze, TerminalError, decision_in
from awa.core.prepare import WORKFLOW_KEY
from awa.core.task import is_async
from awa.workflows.calls import Step
from awa.workflows.children import NOT_DETERMINISTIC
from awa.workflows.definition import AWAITS_KEY, CURRENT_REPLAY, Workflow
from awa.workflows.errors import WorkflowChanged, WorkflowError
from awa.workflows.journal import Entry
from awa.workflows.replay import Replay
from awa.workflows.store import Owner, Store

# A workflow that awaits children or signals replays after this time, even if nothing wakes it.
WAIT_MAX_S: Final = 24 * 3600.0

log = Log("awa.worker")


async def run_workflow(workflow: Workflow, job: Job[Any]) -> object:
    """Return the result of the workflow, or the Snooze with which it waits."""
    return await _Attempt(workflow, job).run()


class _Attempt:
    def __init__(self, workflow: Workflow, job: Any) -> None:
        self._workflow, self._job = workflow, job
        self._attempt = attempt = job._attempt
        row = attempt.row
        self._store: Store = attempt.ledger.journals
        self._owner = Owner(
            attempt.ledger.runtime_id, row.job_id, row.lane_id, row.claim_no, row.lane_seq
        )
        self._due_s = 0.0 if self._store.now is None else self._store.now.timestamp()
        self._recorded: set[str] = set()

    def _clock(self) -> float:
        """Return the time of the database."""
        now_s: float = self._attempt.row.claimed_at_s + monotonic() - self._attempt.claimed_s
        return now_s

    async def run(self) -> object:
        # With these changes, the job also gets a row when it completes, and its journal lives as
        # long as that row.
        self._note({WORKFLOW_KEY: True, AWAITS_KEY: None} | self._trace())
        args = deepcopy(self._job.args) if self._store.verifies else None
        followers = self._attempt.followers
        while True:
            journal = await self._store.load(self._owner.job_id, self._workflow.max_bytes)
            before = set(self._recorded)
            replay = Replay(
                self._workflow,
                self._job,
                journal,
                self._clock,
                run_step=self._run_step,
                due_s=self._due_s,
            )
            await replay.run()
            self._log_unreached(replay)
            if replay.error is not None:
                with suppress(AwaError):  # the first error is the one to report
                    await self._record(replay)
                raise replay.error
            # After a stop, later branches haven't had their turn.
            if replay.outcome != "stopped" and (missed := before - replay.reached):
                problem = "is no longer reached when the workflow replays"
                raise WorkflowChanged.at(min(missed), problem, hint=NOT_DETERMINISTIC)
            await self._record(replay)
            if not self._store.verifies or self._recorded == before:
                return self._result(replay) if replay.outcome == "returned" else self._wait(replay)
            # The next replay must find what a new attempt would.
            self._job.args.update(deepcopy(args))
            self._attempt.followers = followers

    def _log_unreached(self, replay: Replay) -> None:
        """Warn of changed code or conditions, unless the workflow only goes on waiting."""
        if replay.outcome == "stopped" or (replay.outcome == "waiting" and not replay.has_added):
            return
        job = self._job
        if keys := replay.unreached.remaining():
            log.warning(
                "job %d (%s) goes on without its recorded step %s%s; unless its code has changed, "
                "get the values of its conditions with awa.step",
                job.id,
                job.kind,
                keys[0],
                f" and {len(keys) - 1} more" if keys[1:] else "",
            )
        for key in replay.unreached.taken_over.values():
            message = "job %d (%s) uses its recorded step %s for a named call with other arguments"
            log.warning(message, job.id, job.kind, key)

    def _note(self, changes: dict[str, Any]) -> None:
        self._attempt.changes = (self._attempt.changes or {}) | changes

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

    async def _record(self, replay: Replay) -> None:
        if entries := replay.new:
            replay.new = []
            await self._store.record(self._owner, entries)
            if self._store.verifies:
                self._recorded.update(one.key for one in entries if one.type != "rejected")

    async def _run_step(self, replay: Replay, entry: Entry, step: Step[Any]) -> Any:
        """Run an inline step. All earlier entries are committed first, because its effects may
        depend on their values.
        """
        value = None

        async def call(*transaction: object) -> None:
            nonlocal value
            result = await _call(step, transaction)
            if (decision := decision_in(result)) is not None:
                raise decision
            try:
                entry.value, value = step.reader.write_step(result)
            except ValueError as problem:
                replay.refuse(
                    f"the result of step {entry.key} can't be stored: {problem}",
                    "return a JSON value or an id, or annotate the result with its type",
                )

        token = CURRENT_REPLAY.set(None)
        try:
            await self._record(replay)
            with tracing.step(entry.key):
                await self._store.run(self._owner, entry, step, call)
        except Exception as problem:
            if isinstance(problem, TerminalError) and not isinstance(problem, WorkflowError):
                raise
            with suppress(AttributeError):  # a frozen dataclass
                problem.add_note(f"in step {entry.key}")
            replay.stop(problem)
        finally:
            with suppress(ValueError):  # the garbage collector closes it in another context
                CURRENT_REPLAY.reset(token)
        replay.add(entry)
        if self._store.verifies:
            replay.stop(None)
        if step.takes_transaction:
            replay.new.remove(entry)
        return value

    def _result(self, replay: Replay) -> object:
        if (key := next(iter(replay.unawaited), None)) is not None:
            message = "job %d (%s) has completed without running step %s; add the missing `await`"
            log.warning(message, self._job.id, self._job.kind, key)
        return replay.result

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
        self._note({AWAITS_KEY: awaits})
        return Snooze(min(max(until_s - now_s, 0.0), DELAY_MAX_S))


async def _call(step: Step[Any], transaction: tuple[object, ...]) -> object:
    if is_async(step.function):
        return await step.function(*transaction, *step.args, **step.kwargs)
    result = await asyncio.to_thread(step.function, *transaction, *step.args, **step.kwargs)
    return await result if inspect.isawaitable(result) else result
