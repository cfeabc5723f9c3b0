"""The journal of a workflow that `run_job` runs without a database."""

from __future__ import annotations

import inspect
from collections.abc import Awaitable, Callable, Mapping, Sequence
from copy import deepcopy
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from itertools import count
from typing import Any

from awa.core.engine.results import encode_result
from awa.core.errors import text_of
from awa.core.outcome import DELAY_MAX_S, Cancel
from awa.core.prepare import NewJob
from awa.core.task import Tasks
from awa.workflows.calls import Step
from awa.workflows.journal import Entry, Journal, Signal
from awa.workflows.store import Owner


class MemoryStore:
    """Ends each child at once, with the outcome that the test has given. All timers expire."""

    verifies = True

    def __init__(
        self, tasks: Tasks, children: Mapping[Any, object], signals: Mapping[str, object]
    ) -> None:
        self.now: datetime | None = datetime.now(UTC) + timedelta(seconds=2 * DELAY_MAX_S)
        self.started: list[NewJob] = []
        self._tasks = tasks
        self._outcomes = {getattr(key, "kind", key): value for key, value in children.items()}
        self._ids = count(2)  # the workflow is job 1
        self._journal = Journal()
        for name, payload in signals.items():
            self._journal.signals.append(Signal(next(self._ids), name, encode_result(payload), 0))

    async def load(self, job_id: int, max_bytes: int) -> Journal:
        """Return a copy of the journal."""
        return deepcopy(self._journal)

    async def record(self, owner: Owner, entries: Sequence[Entry]) -> None:
        """Add entries, and end their children."""
        journal = self._journal
        for entry in entries:
            step_id, ids = next(self._ids), [next(self._ids) for _ in entry.jobs]
            children = f"{{[{ids[0]},{ids[-1] + 1})}}" if ids else None
            journal.entries[entry.key] = replace(entry, id=step_id, jobs=(), children=children)
            journal.size += len(entry.value or "")
            journal.signals = [one for one in journal.signals if one.id != entry.signal_id]
            for job_id, job in zip(ids, entry.jobs, strict=True):
                self.started.append(job)
                self._end(step_id, job_id, await self._outcome_of(entry, job))

    async def _outcome_of(self, entry: Entry, job: NewJob) -> object:
        kind = job.options["kind"]
        if kind not in self._outcomes:
            raise AssertionError(
                f"step {entry.key} has no outcome: pass children={{{kind}: …}} to run_job, with a "
                "result, an exception or a function, or use drain with a database"
            )
        arguments = self._tasks.need(kind).decode(job.args_json)
        try:
            return await _resolved(self._outcomes[kind], (), arguments)
        except AssertionError:
            raise
        except Exception as error:
            return error

    def _end(self, step_id: int, job_id: int, outcome: object) -> None:
        if isinstance(outcome, BaseException):
            self._journal.failures.setdefault(step_id, {})[job_id] = {
                "state": "cancelled" if isinstance(outcome, Cancel) else "failed",
                "kind": type(outcome).__name__,
                "error": outcome.reason if isinstance(outcome, Cancel) else text_of(outcome),
            }
        elif outcome is not None:
            self._journal.results[job_id] = text = encode_result(outcome)
            self._journal.size += len(text)

    async def run(
        self, owner: Owner, entry: Entry, step: Step[Any], call: Callable[..., Awaitable[None]]
    ) -> None:
        """Run an inline step, or the test's replacement for it."""
        if step.function in self._outcomes:
            outcome = self._outcomes[step.function]

            async def replacement(*args: Any, **kwargs: Any) -> object:
                return await _resolved(outcome, args, kwargs)

            step.function = replacement
        elif step.takes_transaction:
            raise AssertionError(
                f"step {entry.key} needs a database: pass its function and a result in `children`, "
                "or use drain"
            )
        await call()


async def _resolved(outcome: object, args: Sequence[Any], kwargs: Mapping[str, Any]) -> object:
    """Return a given result or that of a given function. Raise a given exception."""
    if isinstance(outcome, type) and issubclass(outcome, BaseException):
        raise outcome
    if callable(outcome):
        outcome = outcome(*args, **kwargs)
        outcome = await outcome if inspect.isawaitable(outcome) else outcome
    if isinstance(outcome, BaseException):
        raise outcome
    return outcome
