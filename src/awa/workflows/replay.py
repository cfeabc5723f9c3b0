"""Run the function of a workflow from the top, until it returns or has to wait.

A replay writes nothing. It collects new entries, and leaves inline steps to its `run_step`.
Without one, it only notes which steps would run.
"""

from __future__ import annotations

import asyncio
import re
from bisect import bisect
from collections.abc import Awaitable, Callable, Coroutine, Iterable
from dataclasses import dataclass, field
from math import inf
from operator import itemgetter
from typing import Any, Final, Literal, NoReturn, TypeAlias
from weakref import ref

from awa.core.job import Job
from awa.core.outcome import TerminalError
from awa.workflows.definition import CURRENT_REPLAY, Workflow
from awa.workflows.errors import Stopped, Suspended, WaitFailed, WorkflowChanged, WorkflowError
from awa.workflows.journal import Entry, Journal
from awa.workflows.unreached import Likeness, Unreached

KEY_MAX_BYTES: Final = 2_000  # of an index entry
RETRY_HINT: Final = "then retry the workflow, which continues from this step"
NEW_NAME: Final = (
    'give a new call a new name, with task.options(step="…"), awa.sleep(…, step="…") or another '
    "function for awa.step"
)
# The value of a timeout that has failed its workflow. A retry waits again.
UNHANDLED: Final = '"unhandled"'

_USE_GATHER: Final = "use awa.gather instead of asyncio.gather, create_task or a TaskGroup"
_NOT_A_COROUTINE: Final = re.compile(r"a coroutine was expected, got <step (.+)>")

# Receives the replay, the new entry and the call. Adds the entry, and returns the step's value.
RunStep: TypeAlias = Callable[["Replay", Entry, Any], Awaitable[Any]]


@dataclass(slots=True)
class Branch:
    """The function of a workflow, or a coroutine that was passed to `gather`."""

    path: str = ""  # the beginning of its keys
    counts: dict[str, int] = field(default_factory=dict)
    # Entries for the failures that were raised in it. They are added if the branch goes on.
    unhandled: list[Entry] = field(default_factory=list)
    is_suspended: bool = False
    latest: float = 0  # the highest id of the entries that it has got past; infinite for a new one

    def get_past(self, entry: Entry) -> None:
        """Note that the call of this entry has ended."""
        self.latest = max(self.latest, entry.id or inf)

    def next_number(self, name: str) -> int:
        """Count a call with this name."""
        self.counts[name] = number = self.counts.get(name, 0) + 1
        return number


class Replay:
    """One run of a workflow's function. It uses up its journal.

    Afterwards, `outcome` is returned (with `result`), raised (with `error`), waiting, or stopped
    (with an `error` that the function couldn't catch). `new` has the entries that aren't recorded.
    `clock` returns the database's time in seconds, and timers up to `due_s` count as expired.
    """

    def __init__(
        self,
        workflow: Workflow,
        job: Job[Any],
        journal: Journal,
        clock: Callable[[], float],
        *,
        run_step: RunStep | None = None,
        due_s: float = 0.0,
    ) -> None:
        self.workflow = workflow
        self.job = job
        self.journal = journal
        self.clock = clock
        self.run_step = run_step
        self.due_s = due_s
        self.branch = Branch()
        self.outcome: Literal["returned", "raised", "waiting", "stopped"] | None = None
        self.result: object = None
        self.error: BaseException | None = None
        self.new: list[Entry] = []
        self.reached: set[str] = set()  # the keys of the entries that the function has used
        self.digests: dict[str, list[bytes]] = {}  # of the calls of tasks, by path and name
        self.children: dict[str, Any] = {}  # how the children of entries ended, by key
        self.unawaited: dict[str, ref[Any]] = {}  # calls that were made, but haven't started
        self.unreached = Unreached(journal.entries.values(), self.reached)
        self.has_added = False
        self.awaited_steps: dict[str, None] = {}
        self.awaited_signals: dict[str, None] = {}
        self.wake_at_s: float | None = None
        self._task = asyncio.current_task()
        self._dropped: list[ref[Any]] = []
        self._unrecorded: dict[str, list[Likeness]] = {}  # new calls in branches, by key
        self._fan_outs: dict[str, list[tuple[int, Entry]]] = {}
        for entry in journal.entries.values():
            if (entry.child_count or 0) > 1:
                self._index(entry)

    async def run(self) -> Replay:
        """Run the function, and return this replay."""
        token = CURRENT_REPLAY.set(self)
        try:
            self._check_size("its results")
            self.result = await self.run_branch(self.branch, self.workflow.signature.call(self.job))
            self.outcome = "returned"
        except Suspended:
            self.outcome = "waiting"
        except Stopped:
            pass
        except Exception as problem:
            self.outcome, self.error = "raised", problem
            if isinstance(problem, TerminalError):
                self._prepare_retry(problem)
        finally:
            if CURRENT_REPLAY.get() is self:  # not if the garbage collector closes it
                CURRENT_REPLAY.reset(token)
        self._stop_at_repeats()
        if isinstance(self.error, WorkflowChanged):  # code that doesn't fit starts nothing more
            self.new = [one for one in self.new if one.type not in ("children", "sleep", "receive")]
        return self

    def _prepare_retry(self, error: TerminalError) -> None:
        """Record the timeouts that fail the workflow, and note whether a retry can help."""
        known = self.journal.entries
        unhandled = {one.key: one for one in self.branch.unhandled if one.key not in known}
        for entry in unhandled.values():
            if entry.type == "timeout":
                entry.value = UNHANDLED
                self.new.append(entry)
        if isinstance(error, WaitFailed):
            error.is_final = not unhandled

    def _stop_at_repeats(self) -> None:
        """Stop if a new call has moved out of a branch that ran after its own."""
        if self.outcome == "stopped":
            return
        for entry in self.new:
            for likeness in self._unrecorded.get(entry.key, ()):
                if (twin := self.unreached.twin(likeness)) is not None:
                    self.outcome, self.error = "stopped", _repeat(entry.key, twin)
                    return

    def refuse_repeat(self, key: str, likenesses: list[Likeness]) -> None:
        """Stop if a new call is recorded under a key that the function no longer uses."""
        for likeness in likenesses:
            if (twin := self.unreached.twin(likeness)) is not None:
                self.stop(_repeat(key, twin))
        self._unrecorded[key] = likenesses

    def expect_await(self, key: str, call: object) -> None:
        """Note a call that must be awaited before its last reference is dropped."""
        self.unawaited[key] = ref(call, self._dropped.append)

    def refuse_unawaited(self, key: str) -> NoReturn:
        """Stop because a call lacks its `await`."""
        self.refuse(f"step {key} was never awaited", "add the missing `await`")

    def _refuse_dropped(self) -> None:
        for key, call in self.unawaited.items():
            if call() is None:
                self.refuse_unawaited(key)
        self._dropped.clear()

    def note_failure(self, unhandled: Iterable[Entry]) -> None:
        """Prepare for raising a failure, which may skip the `await` of calls in variables."""
        self.branch.unhandled += unhandled
        self.unawaited.clear()

    async def run_branch(self, branch: Branch, body: Coroutine[Any, Any, Any]) -> Any:
        """Return the result of a branch. A wait or a stop counts even if its code has caught it."""
        outer, self.branch = self.branch, branch
        self.unreached.begin(branch.path)
        try:
            try:
                result = await body
            except (Exception, BaseExceptionGroup) as error:
                self._raise_again()
                if step := _given_to_asyncio(error):
                    self.refuse(f"step {step} can't be an asyncio task", _USE_GATHER)
                self._refuse_dropped()
                self.unawaited.clear()
                raise
            self.enter()
            return result
        finally:
            self.branch = outer

    def enter(self, step: str = "") -> None:
        """Begin a call. The branch goes on, so it has handled its failures."""
        if asyncio.current_task() is not self._task:
            problem = WorkflowError(
                f"step {step} was awaited in another asyncio task than its workflow",
                hint=_USE_GATHER,
            )
            if self.outcome is None:
                self.outcome, self.error = "stopped", problem
            raise problem
        self._raise_again()
        if self._dropped:
            self._refuse_dropped()
        while self.branch.unhandled:
            if (entry := self.branch.unhandled.pop(0)).key not in self.journal.entries:
                self.add(entry)

    def _raise_again(self) -> None:
        """Keep `finally` blocks from starting anything while the workflow unwinds."""
        if self.outcome == "stopped":
            raise Stopped
        if self.branch.is_suspended:
            raise Suspended

    def find(self, key: str, *types: str) -> Entry | None:
        """Return the entry with this key, which must have one of these types."""
        entry = self.journal.entries.get(key)
        if entry is not None:
            if entry.type not in types:
                self.changed(key, f"is recorded as another kind of call ({entry.type})")
            self.reached.add(key)
        return entry

    def covering(self, name: str, number: int) -> tuple[int, Entry] | None:
        """Return the entry with the child of a call, and the number of the entry's first call."""
        if fan_outs := self._fan_outs.get(name):
            first, entry = fan_outs[bisect(fan_outs, number, key=itemgetter(0)) - 1]
            if first <= number < first + (entry.child_count or 0):
                return first, entry
        found = self.find(f"{name}#{number}", "children")
        return None if found is None else (number, found)

    def _index(self, entry: Entry) -> None:
        name, _, first = entry.key.rpartition("#")
        fan_outs = self._fan_outs.setdefault(name, [])
        fan_outs.insert(bisect(fan_outs, int(first), key=itemgetter(0)), (int(first), entry))

    def check_room(self, key: str) -> None:
        """Stop unless the journal can take another entry."""
        if len(self.journal.entries) >= self.workflow.max_steps:
            self.refuse(
                f"step {key} exceeds the limit of {self.workflow.max_steps} steps",
                "pass the calls of a loop to awa.gather, continue in a child workflow, or raise "
                "max_steps in @client.workflow",
            )
        if len(key.encode()) > KEY_MAX_BYTES:
            self.refuse(f"step {key[:200]}… is nested too deeply", "use a child workflow")

    def add(self, entry: Entry) -> None:
        """Add a new entry."""
        self.check_room(entry.key)
        self.journal.entries[entry.key] = entry
        self.reached.add(entry.key)
        self.new.append(entry)
        self.branch.latest, self.has_added = inf, True
        if (entry.child_count or 0) > 1:
            self._index(entry)
        if entry.value is not None:  # it is kept even if it is too much, because the step has run
            self.journal.size += len(entry.value)
            self._check_size(f"step {entry.key}")

    def _check_size(self, culprit: str) -> None:
        if self.journal.size > self.workflow.max_bytes:
            self.refuse(
                f"with {culprit}, {self.workflow.signature.name} has {self.journal.size} bytes of "
                f"values, and the limit is {self.workflow.max_bytes}",
                "return ids instead of data, and raise max_bytes in @client.workflow",
            )

    def is_due(self, at_s: float | None) -> bool:
        """Return whether a timer has expired."""
        return at_s is not None and at_s <= max(self.clock(), self.due_s)

    def suspend(self, until_s: float | None = None) -> NoReturn:
        """Leave the branch until the next replay."""
        if until_s is not None and (self.wake_at_s is None or until_s < self.wake_at_s):
            self.wake_at_s = until_s
        self.branch.is_suspended = True
        self.unawaited.clear()  # those in its variables are dropped with it
        raise Suspended

    def stop(self, error: BaseException | None) -> NoReturn:
        """End the replay in a way that the function can't catch. Without an error, it restarts."""
        if self.outcome is None:
            self.outcome, self.error = "stopped", error
        raise Stopped

    def refuse(self, problem: str, remedy: str) -> NoReturn:
        """Stop because of a mistake that another attempt would repeat."""
        self.stop(WorkflowError(problem, hint=f"{remedy}; {RETRY_HINT}"))

    def changed(self, key: str, problem: str, hint: str | None = None) -> NoReturn:
        """Stop because the function doesn't fit the journal."""
        self.stop(
            WorkflowChanged.at(key, problem, hint=hint or "deploy code that fits the journal")
        )


def _repeat(key: str, twin: str) -> WorkflowChanged:
    return WorkflowChanged.at(
        key,
        f"would repeat the recorded step {twin}, whose call has moved or lost its name",
        hint=f"leave recorded calls in their branch until open workflows have ended; {NEW_NAME}",
    )


def _given_to_asyncio(error: BaseException) -> str | None:
    """Return the key of the call that `create_task` has rejected with this error."""
    if isinstance(error, BaseExceptionGroup):
        return next(filter(None, map(_given_to_asyncio, error.exceptions)), None)
    found = _NOT_A_COROUTINE.match(str(error)) if type(error) is TypeError else None
    return found[1] if found else None


def current_replay(call: str) -> Replay:
    """Return the replay that is running. Raises WorkflowError outside the body of a workflow."""
    replay: Replay | None = CURRENT_REPLAY.get()
    if replay is None:
        raise WorkflowError(
            f"{call} was called outside the body of a workflow",
            hint="call it in a function with @client.workflow, not in a task or an inline step; "
            "elsewhere, use enqueue to start a job",
        )
    return replay
