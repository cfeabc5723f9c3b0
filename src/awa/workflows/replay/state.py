"""The state of one run of a workflow's function from the top, as its calls see it.

A replay collects new entries, and leaves writing them to its host. Without a host, it only notes
which steps would run.
"""

import asyncio
import re
import sys
from bisect import bisect
from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Mapping
from functools import cached_property
from inspect import currentframe
from itertools import takewhile
from math import inf
from operator import itemgetter
from traceback import walk_stack
from typing import Any, Final, NoReturn
from weakref import ref

from awa.core.context import CURRENT_REPLAY
from awa.core.interpreter.bytecode import discards_result
from awa.core.interpreter.cycles import free_soon
from awa.core.interpreter.reachable import Names, names_behind
from awa.core.job import Job
from awa.core.logs import Log
from awa.core.outcome import Decision
from awa.core.tasks.prepare import NewJob
from awa.core.tasks.task import Tasks
from awa.workflows.definition import Workflow
from awa.workflows.errors import (
    Stopped,
    Suspended,
    WorkflowChanged,
    WorkflowError,
)
from awa.workflows.journal import OUTCOME, Entry, Journal
from awa.workflows.replay.branches import Branch, Branches
from awa.workflows.replay.cancelled_children import new_losers, stop_for_losers, wait_for_losers
from awa.workflows.replay.deadlines import EXPIRED
from awa.workflows.replay.events import Events
from awa.workflows.replay.late_signals import AwaitedSignals
from awa.workflows.replay.names import is_named
from awa.workflows.replay.originals import Originals
from awa.workflows.replay.progress import Progress
from awa.workflows.replay.protocols import Host, Outcome
from awa.workflows.replay.unreached import CallSignature, Unreached

KEY_MAX_BYTES: Final = 2_000  # of an index entry
LOST_MAX_CALLS: Final = 100  # a page of steps
RETRY_HINT: Final = "then retry the workflow, which continues from this step"
# The value that concludes a failure which has failed its workflow. A retry makes the call again.
UNHANDLED: Final = '"unhandled"'
SKIPPED: Final = object()  # the result of a call that a probe has passed

_USE_GATHER: Final = "use awa.gather instead of asyncio.gather, create_task or a TaskGroup"
_NOT_A_COROUTINE: Final = re.compile(r"a coroutine was expected, got <step (.+)>")

log = Log("awa.worker")


class Replay:
    """One run of a workflow's function. It uses up its journal.

    Afterwards, `outcome` is returned (with `result`), continued (with a `NewJob` as `result`),
    raised (with `error`), waiting, probed (the code fits, and has to replay again), or stopped
    (with an `error` that the function couldn't catch). `new` has the entries that aren't recorded.
    `clock` returns the database's time in seconds, and timers up to `due_s` count as expired.
    """

    may_give_up = False  # any branch waits in `awa.first` or in a timeout

    def __init__(
        self,
        workflow: Workflow,
        job: Job[Any],
        tasks: Tasks,
        journal: Journal,
        clock: Callable[[], float],
        *,
        host: Host | None = None,
        due_s: float = 0.0,
        is_probed: bool = False,
        is_rerun: bool = False,
        originals: Originals | None = None,
    ) -> None:
        self.workflow = workflow
        self.job = job
        self.tasks = tasks
        self.journal = journal
        self.clock = clock
        self.due_s = due_s
        self.host = host
        self.originals = originals
        self.listening = AwaitedSignals()
        self.progress = Progress(job)
        self.events: Events[Replay] = Events(self, journal)
        self.branches = self.events.branches
        self.steps: dict[Any, None] = {}  # the inline steps that wait for their start
        self.running: dict[asyncio.Task[None], Any] = {}
        self.outcome: Outcome | None = None
        self.result: Any = None
        self.error: BaseException | None = None
        self.causes: dict[Any, Exception] = {}  # errors of inline steps, until they are raised
        self.new: dict[str, Entry] = {}
        self.digests: dict[str, list[bytes]] = {}  # of the calls of tasks, by path and name
        self.arguments: dict[str, Mapping[str, Any]] = {}  # of recorded ones; see `same_call`
        self.children: dict[str, Any] = {}  # the waits for the children of entries, by key
        self.former_kinds: dict[str, list[str]] = {}  # by kind; see `renames`
        self.repeated: dict[Any, Any] = {}  # see `changed_arguments`
        self.shared: dict[int, object] | None = None  # see `lost_changes`
        self.is_handed_back = False  # its worker is stopping, and has refused a step
        self.open_races = 0
        self.is_racing = False  # the function itself waits in `awa.first`
        self.untimed: dict[Any, None] = {}  # children that have ended in a race, at an unknown time
        self.lost: deque[str] = deque(maxlen=LOST_MAX_CALLS)  # sleeps and receives
        self.passed_s = 0.0  # the end of the latest timer, which is ahead of the clock in tests
        self.unawaited: dict[str, ref[Any]] = {}  # calls that were made, but haven't started
        # Entries that cancel children. They count once the workflow goes on without them.
        self.given_up: list[Entry] = []
        self.up_to_losers: list[str] = []  # new entries before a wait; see `cancelled_children`
        self.unreached = Unreached(journal.entries.values(), workflow.removed)
        self.may_have_losers = False  # also losers of earlier replays
        self.has_added = self.has_on_cancel = self.has_enqueued = self.has_losers = False
        self.awaited_steps: dict[str, None] = {}
        self.awaited_signals: dict[str, None] = {}
        self.awaited_gather: dict[str, Any] | None = None  # the counts of the outermost one
        self.wake_at_s: float | None = None
        self.replay_at_s = inf  # without a timer
        self.is_dry_run = False  # see `probe`
        self.is_probed = is_probed  # see `probe`
        self.is_rerun = is_rerun  # the previous replay has run all code up to the first new call
        self._outer_error = sys.exception()
        self._dropped: list[ref[Any]] = []
        self._fan_outs: dict[str, list[tuple[int, Entry]]] = {}
        for entry in journal.entries.values():
            if (entry.child_count or 0) > 1:
                self._index(entry)

    @property
    def branch(self) -> Branch:
        """The branch whose turn it is."""
        return self.branches.current

    @property
    def can_poll(self) -> bool:
        """True if the replay polls for signals before it gives up on them."""
        return self.host is not None and not self.is_dry_run

    async def record(self, host: Host) -> None:
        """Record all new entries. Effects that depend on them can begin afterwards."""
        while self.up_to_losers:
            await wait_for_losers(self)
        self.add_round()
        if self.has_on_cancel and (entry := host.announce_steps()) is not None:
            self.new[entry.key] = entry
        if self.new:
            await self.record_entries(host, list(self.new.values()))
        progress = self.progress.catch_up()
        if progress is not None or self.progress.has_deferred_flush:
            self.progress.has_deferred_flush = False
            await host.save_progress(progress)

    def admit_step(self) -> None:
        """Raise Stopped if the worker starts no more steps. The caller may be in another thread."""
        # After an enqueue in the body, the next replay would fail, so this one has to go on.
        if self.host is not None and not self.host.starts_steps() and not self.has_enqueued:
            self.is_handed_back = True
            raise Stopped

    async def record_entries(self, host: Host, entries: list[Entry]) -> None:
        """Record some of the new entries."""
        self.listening.given_up.clear()
        for entry in entries:
            entry.is_kept = True
        await host.record(entries)
        for entry in entries:
            del self.new[entry.key]

    def forget_errors(self) -> None:
        """Drop all exceptions. Their tracebacks refer back to this replay, so the variables of the
        function and its steps would otherwise wait for the garbage collector.
        """
        self.error = None
        for cause in self.causes.values():
            free_soon(cause)
        self.causes.clear()
        self.branches.forget_ends()

    def add_round(self) -> None:
        """Add the events that have led to the new entries."""
        if (entry := self.events.take_round()) is not None:
            self.new[entry.key] = entry

    def followers(self) -> list[NewJob]:
        """Return the follow-ups of the attempt."""
        return getattr(getattr(self.job, "_attempt", None), "followers", None) or []

    def skipped(self) -> Any:
        """Pass a call that hasn't ended, or end the probe if the code would see its result."""
        frames = (frame for frame, _ in walk_stack(currentframe()))
        of_branch = takewhile(lambda frame: frame.f_code is not Branches._turn.__code__, frames)
        if not discards_result(
            frame
            for frame in of_branch
            if not frame.f_globals.get("__name__", "").startswith("awa.workflows.")
        ):
            self.stop(None)
        return SKIPPED

    @cached_property
    def names(self) -> Names:
        """The names in the workflow's code."""
        return names_behind(self.workflow.signature.function, self.job.args)

    def names_call(self, key: str) -> bool:
        """Return whether the code still names the function of a call that it hasn't reached."""
        module = self.workflow.signature.function.__module__
        entry = self.unreached.entries.get(key) or self.journal.entries[key]
        return is_named(entry, self.names, self.tasks, module)

    def note_new(self, key: str, *signatures: CallSignature) -> None:
        """Note a call that the journal lacks."""
        if self.unreached.entries:
            self.unreached.note_new(key, signatures, compensates=self.is_compensating())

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

    def take_given_up(self) -> list[Entry]:
        """Return the entries that cancel the children for which no branch waits any more."""
        entries, self.given_up = self.given_up, []
        return entries

    def is_compensating(self) -> bool:
        """Return whether the branch is handling an exception."""
        return self.branches.current.is_compensating or sys.exception() is not self._outer_error

    async def run_branch(self, body: Callable[[], Awaitable[Any]]) -> Any:
        """Return the result of a branch. A stop counts even if its code has caught it."""
        try:
            result = await body()
        except (Exception, BaseExceptionGroup) as error:
            self._raise_again()
            if step := _given_to_asyncio(error):
                self.refuse(f"step {step} can't be an asyncio task", _USE_GATHER)
            if isinstance(error, Decision) and self.branch.group is not None:
                self.stop(error)
            self._refuse_dropped()
            self.unawaited.clear()
            raise
        # A function that asks for another attempt hasn't gone on after its timeouts, unless they
        # cancel children.
        unhandled = self.branch.unhandled
        expired = [entry for entry in unhandled if entry.type == EXPIRED]
        has_losers = any(entry.cancels_children for entry in unhandled)
        self.enter()
        if expired and isinstance(result, Decision) and not has_losers:
            self.branch.unhandled += expired
        return result

    def enter(self, step: str = "") -> None:
        """Begin a call. The branch continues, so it has handled its failures."""
        if asyncio.current_task() is not self.branches.task:
            problem = WorkflowError(
                f"step {step} was awaited in another asyncio task than its workflow",
                hint=_USE_GATHER,
            )
            self.note_stop(problem)
            raise problem
        if self.branches.is_stopped:
            self._raise_again()
        if self._dropped:
            self._refuse_dropped()
        losers = new_losers(self, is_call=bool(step)) if self.may_have_losers else ()
        if unhandled := self.branches.current.unhandled:
            self.branch.unhandled = []
            for entry in unhandled:
                if entry.key not in self.journal.entries and entry.type != EXPIRED:
                    self.add(entry)
        if losers:
            stop_for_losers(self, losers)

    def _raise_again(self) -> None:
        """Keep `finally` blocks from starting anything while the workflow unwinds."""
        if self.outcome is not None:
            raise Suspended if self.outcome == "waiting" else Stopped

    def find(self, key: str, *types: str) -> Entry | None:
        """Return the entry with this key, which must have one of these types."""
        entry = self.journal.entries.get(key)
        if entry is not None:
            if entry.type not in types:
                hint = 'put the new call under `if await awa.patched("…"):`, the old under `else:`'
                self.changed(key, f"is recorded as another kind of call ({entry.type})", hint)
            self.unreached.entries.pop(key, None)
        return entry

    def covering(self, name: str, number: int) -> tuple[int, Entry] | None:
        """Return the entry with the child of a call, and the number of the entry's first call."""
        if self._fan_outs and (place := self._fan_out_with(name, number)):
            self.unreached.entries.pop(place[1].key, None)
            return place
        entry = self.find(f"{name}#{number}", "children")
        return None if entry is None else (number, entry)

    def _fan_out_with(self, name: str, number: int) -> tuple[int, Entry] | None:
        if fan_outs := self._fan_outs.get(name):
            first, entry = fan_outs[bisect(fan_outs, number, key=itemgetter(0)) - 1]
            if first <= number < first + (entry.child_count or 0):
                return first, entry
        return None

    def recorded_name(self, name: str) -> str:
        """Return the name of the next call in the journal, which may have an original's ID."""
        if self.originals is None:
            return name
        entries = self.journal.entries
        recorded = {}
        for other in self.originals.names(self.job.id, name):
            series = self.branch.path + other
            number = self.branch.counts.get(other, 0) + 1
            key = f"{series}#{number}"
            place = self._fan_out_with(series, number)
            if entry := place[1] if place else entries.get(key) or entries.get(key + OUTCOME):
                recorded[entry.id] = other
        return recorded[min(recorded)] if recorded else name

    def _index(self, entry: Entry) -> None:
        name, _, first = entry.key.rpartition("#")
        fan_outs = self._fan_outs.setdefault(name, [])
        fan_outs.insert(bisect(fan_outs, int(first), key=itemgetter(0)), (int(first), entry))

    def check_room(self, key: str) -> None:
        """Stop unless the journal can take another entry."""
        if len(self.journal.entries) + len(self.steps) >= self.workflow.max_steps:
            self.refuse(
                f"step {key} exceeds the limit of {self.workflow.max_steps} steps",
                "pass the calls of a loop to awa.gather, call awa.continue_as_new, or raise "
                "max_steps in @client.workflow",
            )
        if len(key.encode()) > KEY_MAX_BYTES:
            self.refuse(f"step {key[:200]}… is nested too deeply", "use a child workflow")

    def add(self, entry: Entry) -> None:
        """Add a new entry. One that concludes a call, or whose step has run, always has room."""
        if not entry.is_kept and not entry.key.endswith(OUTCOME):
            self.check_room(entry.key)
        self.journal.entries[entry.key] = self.new[entry.key] = entry
        self.has_added = True
        if (entry.child_count or 0) > 1:
            self._index(entry)
        if entry.value is not None:  # it is kept even if it is too much, because the step has run
            self.journal.size += len(entry.value) + len(entry.notes or "")
            self.check_size(f"step {entry.key}")

    def check_size(self, culprit: str) -> None:
        """Stop if the values of the journal are too large."""
        if self.journal.size > self.workflow.max_bytes:
            self.refuse(
                f"with {culprit}, {self.workflow.signature.name} has {self.journal.size} bytes of "
                f"values, and the limit is {self.workflow.max_bytes}",
                "return ids instead of data, and raise max_bytes in @client.workflow",
            )

    def after(self, seconds: float) -> float:
        """Return the end of a timer that begins now."""
        return max(self.clock(), self.passed_s) + seconds

    def is_due(self, at_s: float | None) -> bool:
        """Return whether a timer has expired."""
        return at_s is not None and (at_s <= self.due_s or at_s <= self.clock())

    def wake_at(self, at_s: float | None) -> None:
        """Have the workflow replay at this time, or earlier."""
        if at_s is not None and (self.wake_at_s is None or at_s < self.wake_at_s):
            self.wake_at_s = at_s

    def note_stop(self, error: BaseException | None) -> None:
        """End the replay as soon as possible. Without an error, it restarts."""
        if self.outcome is None or (self.outcome == "stopped" and self.error is None):
            self.outcome = "stopped"
            self.error = error
            self.branches.is_stopped = True

    def stop(self, error: BaseException | None) -> NoReturn:
        """End the replay in a way that the function can't catch."""
        self.note_stop(error)
        raise Stopped

    def refuse(self, problem: str, remedy: str) -> NoReturn:
        """Stop because of a mistake that another attempt would repeat."""
        self.stop(WorkflowError(problem, hint=f"{remedy}; {RETRY_HINT}"))

    def refuse_repeated(self, action: str, instead: str) -> None:
        """Stop because of an effect outside of a step. The caller may be in another thread."""
        problem = WorkflowError(
            f"the workflow {self.job.kind} would {action} again in each replay",
            hint=f"{instead}, or do it in an awa.step; {RETRY_HINT}",
        )
        self.note_stop(problem)
        raise problem

    def allow_once(self, action: str, instead: str) -> None:
        """Stop if an earlier replay has had this effect outside of a step, and otherwise warn."""
        key = f"{self.branch.path}#effect{self.branch.next_number('#effect')}{OUTCOME}"
        is_repeated = self.events.is_replaying or self.unreached.missed()
        if is_repeated or key in self.journal.entries or self.outcome is not None:
            self.refuse_repeated(action, instead)
        if self.host is None or self.is_dry_run:
            self.stop(None)
        self.journal.entries[key] = self.new[key] = Entry(key, "handled", value="[]", is_kept=True)
        self.has_enqueued = True
        message = "job %d (%s) fails if it replays, because it would %s again; %s, or use awa.step"
        log.warning(message, self.job.id, self.job.kind, action, instead)

    def differs(self, key: str, problem: str, hint: str) -> None:
        """Stop because a call differs from its entry, unless a copy's new `job.id` is the cause."""
        if self.originals is None or not self.originals.accepts_difference(self.job.id, key):
            self.changed(key, problem, hint)

    def changed(self, key: str, problem: str, hint: str | None = None) -> NoReturn:
        """Stop because the function doesn't fit the journal."""
        self.stop(
            WorkflowChanged.at(key, problem, hint=hint or "deploy code that fits the journal")
        )


def _given_to_asyncio(error: BaseException) -> str | None:
    """Return the key of the call that `create_task` has rejected with this error."""
    if isinstance(error, BaseExceptionGroup):
        return next(filter(None, map(_given_to_asyncio, error.exceptions)), None)
    match = _NOT_A_COROUTINE.match(str(error)) if type(error) is TypeError else None
    return match[1] if match else None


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
