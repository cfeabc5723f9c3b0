"""Run the branches of a workflow in turns, each until it has to wait.

All run in the asyncio task of the attempt, and only one at a time. So the order of events alone
decides in which order their code runs.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Coroutine, Generator, Hashable, Iterator, Sequence
from contextlib import suppress
from contextvars import Context
from dataclasses import dataclass, field
from types import coroutine
from typing import Any, Final
from weakref import WeakSet

from awa.core.interpreter.frames import primitive_of, take_over, timeouts_in
from awa.workflows.errors import Stopped, Suspended
from awa.workflows.journal import Entry

# After this many turns, the branches let the event loop run.
CHUNK_TURNS: Final = 1_000
# `asyncio.wait_for` needs this many turns of the event loop for a call that doesn't have to wait.
_PARKED: Final = object()
_SHOWN: Final = object()


@dataclass(slots=True, eq=False, weakref_slot=True)
class Branch:
    """The function of a workflow, or a call or coroutine that was passed to `gather` or `first`."""

    path: str = ""  # the beginning of its keys
    body: Any = None
    context: Context | None = None
    group: Group | None = None
    is_compensating: bool = False  # it began while an exception was being handled
    # Each group around it with its index there, such as "gather#1/0/first#1/2/".
    position: str = ""
    counts: dict[str, int] = field(default_factory=dict)
    # Entries for the failures that were raised in it. They are added if the branch goes on.
    unhandled: list[Entry] = field(default_factory=list)
    parked_at: str | None = None  # the key of what it waits for
    awaited: Any = None  # a group, a future or waits
    open_waits: int = 0
    count_gather: Callable[[], dict[str, Any]] | None = None  # while it waits for a `gather`
    throw: BaseException | None = None  # at its next turn
    signal: str | None = None  # the name of the last received signal, until the next `receive`
    has_begun: bool = False
    has_ended: bool = False
    result: Any = None
    error: BaseException | None = None

    def next_number(self, name: str) -> int:
        """Count a call with this name."""
        self.counts[name] = number = self.counts.get(name, 0) + 1
        return number

    def lineage(self) -> Iterator[Branch]:
        """Yield this branch and those that it is part of."""
        yield self
        if self.group is not None:
            yield from self.group.parent.lineage()

    def waits(self) -> Iterator[Any]:
        """Yield the calls that it or its branches wait for."""
        if isinstance(self.awaited, Group):
            for inner in self.awaited.branches:
                yield from inner.waits()
        elif type(self.awaited) is list:
            yield from self.awaited


@dataclass(slots=True, eq=False)
class Group:
    """The branches of one `gather` or `first`. In a race, the first to end cancels the others."""

    parent: Branch
    is_race: bool
    branches: Sequence[Branch] = ()
    open_branches: int = 0
    waits: bool = True  # for the threads and handlers of its losers
    winner: Branch | None = None
    queued: deque[Branch] = field(default_factory=deque)  # beyond its limit


@coroutine
def _yield(value: object) -> Generator[Any]:
    try:
        yield value
    finally:
        del value  # a future keeps its error, whose traceback refers to this frame


class Branches:
    """The open branches of a replay.

    `on_park` and `on_unpark` are called when a branch begins to wait, and when it is taken away
    from its waits. `on_suspend` is called once the frames of a branch can be read.
    """

    def __init__(
        self, on_park: Callable[[Branch], None], on_unpark: Callable[[Branch], None]
    ) -> None:
        self.current = self.root = Branch()
        self.open: dict[Branch, None] = {self.root: None}
        self.ready: deque[Branch] = deque([self.root])
        self.lines: dict[Hashable, deque[Branch]] = {}  # see `primitive_of`
        self.expired: deque[tuple[Branch, asyncio.Timeout]] = deque()
        self.cancelled_steps: list[asyncio.Task[None]] = []  # nothing goes on until they have ended
        self.waits_for_cancelled = True  # false while a race with `wait=False` cancels its losers
        self.on_suspend: Callable[[Branch], None] | None = None
        self.is_stopped = False
        self.cancellation: asyncio.CancelledError | None = None  # that a branch has caught
        task = asyncio.current_task()
        assert task is not None
        self.task = task
        self._on_park = on_park
        self._on_unpark = on_unpark
        self._cancels = task.cancelling()
        self._ended: WeakSet[Branch] = WeakSet()
        self._noted: set[asyncio.Timeout] = set()
        self.turns = 0

    def park(self, key: str, awaited: object) -> Any:
        """Return what the current branch awaits to give up its turn."""
        self.current.parked_at = key
        self.current.awaited = awaited
        self._on_park(self.current)
        return _yield(_PARKED)

    async def show_frames(self, key: str) -> None:
        """Suspend the current branch for `on_suspend`, without giving up its turn."""
        self.current.parked_at = key
        await _yield(_SHOWN)
        self.current.parked_at = None

    def resume(self, branch: Branch) -> None:
        """Give a parked branch a turn."""
        branch.parked_at = branch.awaited = None
        self.ready.append(branch)

    async def run_group(
        self,
        key: str,
        branches: list[Branch],
        *,
        is_race: bool,
        waits: bool = True,
        limit: int | None = None,
    ) -> Group:
        """Run new branches before all others, and return when they have ended. With a limit, each
        further branch begins when one ends.
        """
        group = Group(self.current, is_race, branches, len(branches), waits)
        position = self.current.position + key.rpartition("/")[2]
        for index, branch in enumerate(branches):
            branch.group = group
            self.open[branch] = None
            branch.position = f"{position}/{index}/"
        first = branches[:limit]
        group.queued.extend(branches[len(first) :])
        self.ready.extendleft(reversed(first))
        await self.park(key, group)
        return group

    async def run(self) -> None:
        """Give turns until all branches are parked."""
        while (self.ready or self.wake_lines()) and not self.is_stopped:
            while self.cancelled_steps:
                if await self.guarded(asyncio.wait(self.cancelled_steps)):
                    self.cancelled_steps.clear()
            await self._turn(self.ready.popleft())
            self.turns += 1
            if self.turns % CHUNK_TURNS == 0:
                await self.guarded(asyncio.sleep(0))

    def wake_lines(self) -> bool:
        """Resume the branches whose lock or the like is free. Returns whether there are any."""
        for primitive, line in list(self.lines.items()):
            while line and line[0].awaited.done():
                self.resume(line.popleft())
            if not line:
                del self.lines[primitive]
        return bool(self.ready)

    async def _turn(self, branch: Branch) -> None:
        self.current = branch
        branch.has_begun = True
        while True:
            throw, branch.throw = branch.throw, None
            method = branch.body.send if throw is None else branch.body.throw
            try:
                yielded = branch.context.run(method, throw) if branch.context else method(throw)
            except StopIteration as end:
                self._end(branch, end.value, None)
                break
            except BaseException as error:
                self._end(branch, None, error)
                break
            throw = None  # the branch has handled it
            if yielded is _PARKED or yielded is _SHOWN:
                if self.on_suspend is not None:
                    self.on_suspend(branch)
                if yielded is _PARKED:
                    break
            elif len(self.open) == 1:
                try:
                    await _yield(yielded)
                except (Exception, asyncio.CancelledError) as error:
                    branch.throw = error
            elif self.is_stopped or (primitive := primitive_of(branch.body, yielded)) is None:
                await self._wait_outside(branch, yielded)
            else:
                take_over(yielded)
                self.lines.setdefault(primitive, deque()).append(branch)
                self.park(f"lock#{branch.next_number('#lock')}", yielded)
                if self.on_suspend is not None:
                    self.on_suspend(branch)
                break
        throw = yielded = None  # the tracebacks of their errors refer to this frame

    async def _wait_outside(self, branch: Branch, future: Any) -> None:
        """Wait for time or I/O. The branch keeps its turn, because the end isn't recorded."""
        if future is not None:
            take_over(future)
        while True:
            try:
                await (asyncio.sleep(0) if future is None else asyncio.wait([future]))
            except asyncio.CancelledError as error:
                if self._note_timeouts(branch):
                    continue
                if future is not None:
                    future.cancel()
                branch.throw = error
            return

    def _end(self, branch: Branch, result: Any, error: BaseException | None) -> None:
        branch.has_ended = True
        branch.result = result
        branch.error = error
        del self.open[branch]
        self._ended.add(branch)
        branch.body = None
        if self.is_stopped and isinstance(error, Suspended | Stopped):
            error.__traceback__ = None  # its frames refer to the branch
        if (group := branch.group) is None:
            return
        if isinstance(error, KeyboardInterrupt | SystemExit):
            raise error
        group.open_branches -= 1
        if group.queued:
            self.ready.append(group.queued.popleft())
        if not group.open_branches:
            group.parent.parked_at = group.parent.awaited = None
            self.ready.appendleft(group.parent)
        if group.is_race and group.winner is None:
            group.winner = branch
            if not self.is_stopped:
                self.waits_for_cancelled = group.waits
                for loser in group.branches:
                    self.cancel(loser)
                self.waits_for_cancelled = True

    def cancel(self, branch: Branch) -> None:
        """Raise CancelledError in a branch. If it has branches, they end in the same way first."""
        if branch.has_ended:
            return
        branch.throw = asyncio.CancelledError()
        awaited = branch.awaited
        if isinstance(awaited, Group):
            awaited.is_race = False
            for inner in awaited.branches:
                self.cancel(inner)
        elif branch.parked_at is not None:
            if isinstance(awaited, asyncio.Future):
                awaited.cancel()
                next(line for line in self.lines.values() if branch in line).remove(branch)
            else:
                self._on_unpark(branch)
            self.resume(branch)

    async def guarded(self, work: Coroutine[Any, Any, object]) -> bool:
        """Await something while branches are parked. Returns False if one of their
        `asyncio.timeout` blocks has expired and interrupted it.
        """
        try:
            await work
        except asyncio.CancelledError:
            if not self._note_timeouts():
                raise
            return False
        if self.task.cancelling() > self._cancels:  # a step has caught the cancellation
            self._note_timeouts()
        return True

    def explain_cancellation(self) -> None:
        """Raise the cancellation that a parked branch has caught, unless it is a timeout's."""
        error, self.cancellation = self.cancellation, None
        if error is not None and not self._note_timeouts():
            raise error

    def _note_timeouts(self, running: Branch | None = None) -> bool:
        """Undo the cancellations that timeouts caused. Returns whether they were the only ones."""
        before = len(self._noted)
        for branch in self.open:
            for timeout in timeouts_in(branch.body) if branch is not running else ():
                if timeout.expired() and timeout not in self._noted:
                    self._noted.add(timeout)
                    self.expired.append((branch, timeout))
                    self.task.uncancel()
        return len(self._noted) > before and self.task.cancelling() <= self._cancels

    def release(self) -> None:
        """Forget the callbacks."""
        del self._on_park, self._on_unpark, self.on_suspend

    def forget_ends(self) -> None:
        """Drop the results and errors of the branches, and their links to each other."""
        self.cancellation = None
        for branch in self._ended:
            branch.result = branch.error = branch.group = branch.context = branch.awaited = None

    async def close(self, error: type[BaseException]) -> None:
        """Unwind all branches, the inner ones first."""
        self.is_stopped = True
        self.on_suspend = None
        in_line = [branch for line in self.lines.values() for branch in line]
        for branch in in_line:  # so that no lock is passed on
            branch.awaited.cancel()
        self.lines.clear()
        for branch in reversed(list(self.open)):
            # Locks only keep their count right after CancelledError.
            is_in_line = waits_in_line(branch)
            branch.throw = asyncio.CancelledError() if is_in_line else error()
            await self._turn(branch)
            if not branch.has_ended:
                with suppress(RuntimeError):  # it ignores GeneratorExit, too
                    branch.body.close()
            self.turns += 1
            if self.turns % CHUNK_TURNS == 0:
                await self.guarded(asyncio.sleep(0))


def waits_in_line(branch: Branch) -> bool:
    """Return whether a branch waits for a lock or the like."""
    return isinstance(branch.awaited, asyncio.Future)
