"""The journal of a workflow that `run_job` runs without a database."""

import inspect
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from copy import deepcopy
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from itertools import count
from typing import Any, Final, TypeAlias

from awa.core.engine.working.results import encode_result
from awa.core.errors import text_of
from awa.core.outcome import DELAY_MAX_S, Cancel, Snooze
from awa.core.tasks.prepare import NewJob
from awa.core.tasks.task import Tasks
from awa.workflows.journal import (
    ON_CANCEL,
    OUTCOME,
    Entry,
    Journal,
    Signal,
    children_in_order,
    read_job,
)
from awa.workflows.running.continuation import ResultClasses
from awa.workflows.running.store import Owner, RunnableStep
from awa.workflows.values.exact import has_classes
from awa.workflows.values.payloads import payload_classes

CONTINUED_MAX_TIMES: Final = 1_000

Signals: TypeAlias = Mapping[str, object] | Sequence[tuple[str, object]]


class MemoryStore:
    """Ends each child at once, with the outcome that the test has given. All timers expire."""

    verifies = ends_children = True

    def __init__(self, tasks: Tasks, children: Mapping[Any, object], signals: Signals) -> None:
        self.now: datetime | None = datetime.now(UTC) + timedelta(seconds=2 * DELAY_MAX_S)
        self.started: list[NewJob] = []
        self._tasks = tasks
        self._outcomes = {getattr(key, "kind", key): value for key, value in children.items()}
        self._ids = count(2)  # the workflow is job 1
        self._journal = Journal()
        for name, payload in signals.items() if isinstance(signals, Mapping) else signals:
            text = encode_result(payload)
            classes = payload_classes(payload, text)
            self._journal.signals.append(Signal(next(self._ids), name, text, 0, classes))
        self._continued = 0

    def continues_at_once(self) -> bool:
        """Empty the journal, unless the workflow seems to continue forever."""
        if self._continued >= CONTINUED_MAX_TIMES:
            return False
        self._continued += 1
        self._journal = Journal(signals=self._journal.signals)
        return True

    def on_cancel(self) -> Iterator[NewJob]:
        """Yield the jobs that a cancellation would enqueue."""
        entries = self._journal.entries
        for key, entry in entries.items():
            if entry.function == ON_CANCEL and key + OUTCOME not in entries:
                yield read_job(entry.value or "")

    async def load(self, job_id: int, max_bytes: int) -> Journal:
        """Return a copy of the journal."""
        # The values of entries never change, and each step loads the journal again.
        entries = {key: replace(entry) for key, entry in self._journal.entries.items()}
        return replace(deepcopy(replace(self._journal, entries={})), entries=entries)

    async def ended_at(self, job_ids: Sequence[int]) -> Mapping[int, float]:
        """Return no times, so that children end in the order of their calls."""
        return {}

    async def record(self, owner: Owner, entries: Sequence[Entry]) -> None:
        """Add entries, and end their children."""
        journal = self._journal
        steps = []
        for entry in entries:
            step_id = next(self._ids)
            ids = [next(self._ids) for _ in entry.jobs]
            steps.append((step_id, iter(ids)))
            children = f"{{[{ids[0]},{ids[-1] + 1})}}" if ids else None
            value = entry.value.decode() if isinstance(entry.value, bytes) else entry.value
            journal.add(replace(entry, id=step_id, jobs=(), children=children, value=value))
            journal.signals = [
                signal._replace(was_skipped=True) if signal.id == entry.signal_id else signal
                for signal in journal.signals
                if signal.id != entry.signal_id or entry.type == "rejected"
            ]
        for index, job in children_in_order(entries):
            step_id, job_ids = steps[index]
            self.started.append(job)
            self._end(step_id, next(job_ids), job, await self._outcome_of(entries[index], job))

    async def remove(self, owner: Owner, key: str) -> None:
        """Remove an entry."""
        self._journal.entries.pop(key, None)

    async def poll_signals(
        self, owner: Owner, names: list[str], known_ids: list[int], ends_after_s: float | None
    ) -> list[Signal]:
        """Return no signals, because all were sent before the start."""
        return []

    async def _outcome_of(self, entry: Entry, job: NewJob) -> object:
        kind = job.options["kind"]
        if kind not in self._outcomes:
            raise AssertionError(
                f"step {entry.key} has no outcome: pass children={{{kind}: …}} to run_job, with a "
                "result, an exception or a function, or use drain with a database"
            )
        arguments = self._tasks.need(kind).read(job.args_json, job.options.get("metadata"))
        try:
            return await _resolved(self._outcomes[kind], (), arguments)
        except AssertionError:
            raise
        except Exception as error:
            return error

    def _end(self, step_id: int, job_id: int, job: NewJob, outcome: object) -> None:
        if isinstance(outcome, Snooze):
            self._journal.open_steps.add(step_id)
        elif isinstance(outcome, BaseException):
            self._journal.failures.setdefault(step_id, {})[job_id] = {
                "state": "cancelled" if isinstance(outcome, Cancel) else "failed",
                "kind": type(outcome).__name__,
                "error": outcome.reason if isinstance(outcome, Cancel) else text_of(outcome),
            }
        elif outcome is not None:
            self._journal.results[job_id] = text = encode_result(outcome)
            self._journal.size += len(text)
            signature = self._tasks.need(job.options["kind"]).signature
            # A test may give JSON in place of a class.
            if (
                signature
                and has_classes(outcome)
                and (described := ResultClasses.of(signature, outcome, text))
            ):
                if described.classes is not None:
                    self._journal.classes[job_id] = described.classes
                self._journal.details[job_id] = described.details

    def run(
        self, owner: Owner, entry: Entry, step: RunnableStep, call: Callable[..., Awaitable[None]]
    ) -> Awaitable[None]:
        """Run an inline step, or the test's replacement for it."""
        if step.function in list(self._outcomes):  # a callable dataclass may have no hash
            outcome = self._outcomes[step.function]

            async def replacement(*args: Any, **kwargs: Any) -> object:
                return await _resolved(outcome, args, kwargs)

            step.function = replacement
            step.is_async = True
            step.takes_transaction = False
        elif step.takes_transaction:
            raise AssertionError(
                f"step {entry.key} needs a database: pass its function and a result in `children`, "
                "or use drain"
            )
        return call()


async def _resolved(outcome: object, args: Sequence[Any], kwargs: Mapping[str, Any]) -> object:
    """Resolve a test's stand-in: call a function, raise an exception, or return a value."""
    if isinstance(outcome, type) and issubclass(outcome, BaseException):
        raise outcome
    if callable(outcome):
        outcome = outcome(*args, **kwargs)
        outcome = await outcome if inspect.isawaitable(outcome) else outcome
    if isinstance(outcome, BaseException):
        raise outcome
    return outcome
