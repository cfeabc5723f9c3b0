"""Break circles of workflows that wait for each other's concurrency keys.

The waits form a graph: a workflow waits for its steps, a step for its children, a parked child for
a key, and a key for the workflows that hold it. The leader reads the part of that graph which it
can reach from some keys, and fails the youngest call of each circle that nothing else can end.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from datetime import datetime
from typing import Final

from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.logs import Log

PAGE_MAX_KEYS: Final = 500
GRAPH_MAX_WORKFLOWS: Final = 5_000
GRAPH_MAX_LEVELS: Final = 100
# The other children end sooner or later, so a later run reads those beyond this limit.
STEP_MAX_CHILDREN: Final = 1_000
NAMED_MAX_JOBS: Final = 12
# A timeout or a race that ends this soon after its wait has begun gets to break the circle itself.
TIMER_MAX_S: Final = 50.0
ERROR_KIND: Final = "KeyDeadlock"

log = Log("awa")


@dataclass(slots=True, eq=False, kw_only=True)
class _Wait:
    """A node of the graph. It never ends if `needed` of its `causes` never end."""

    needed: int = 1
    causes: list[_Wait] = field(default_factory=list)


@dataclass(slots=True, eq=False, kw_only=True)
class _Workflow(_Wait):
    job_id: int
    kind: str = ""
    has_failed: bool = False  # and holds its key for children that were retried without it


@dataclass(slots=True, eq=False, kw_only=True)
class _Call(_Wait):
    """The children of one step that wait for one key."""

    job_ids: list[int]  # in ascending order
    kind: str
    key: str
    workflow_id: int


class DeadlockBreaker:
    """The maintenance task. Each run starts from some keys, and the next run continues there."""

    _after: str | None = None

    async def __call__(self, conn: Connection, now: datetime | None = None) -> int:
        """Return the number of calls that have failed, or 1 if there are only more keys."""
        failed, self._after = await break_deadlocks(conn, after=self._after)
        return failed or int(self._after is not None)


async def break_deadlocks(conn: Connection, after: str | None = None) -> tuple[int, str | None]:
    """Examine a page of keys. Returns how many calls have failed, and the key to continue after."""
    params = {"after": after, "limit": PAGE_MAX_KEYS}
    keys: list[str] = await run.value(conn, "workflows/parked_keys", params)
    failed = 0
    for knot in _knots(_endless(await _Graph().read(conn, keys))):
        failed += await _fail_youngest_call(conn, knot)
    return failed, keys[-1] if len(keys) == PAGE_MAX_KEYS else None


class _Graph:
    """The waits that have been read. A workflow that hasn't been read counts as one that ends."""

    def __init__(self) -> None:
        self._keys: dict[str, Row] = {}
        self._workflows: dict[int, _Workflow] = {}
        self._unread: list[int] = []
        self._steps: dict[int, _Wait] = {}
        self._calls: list[tuple[_Call, int]] = []  # with their concurrency limits

    async def read(self, conn: Connection, keys: list[str]) -> list[_Wait]:
        """Return the waits that can be reached from these keys."""
        for _ in range(GRAPH_MAX_LEVELS):
            await self._read_holders(conn, keys)
            if not self._unread:
                break
            await self._read_workflows(conn)
            keys = list({call.key for call, _ in self._calls} - self._keys.keys())
        calls = [call for call, _ in self._calls]
        return [*self._workflows.values(), *self._steps.values(), *calls, *self._link_keys()]

    async def _read_holders(self, conn: Connection, keys: list[str]) -> None:
        for row in await run.rows(conn, "workflows/key_holders", {"keys": keys}) if keys else ():
            self._keys[row["key"]] = row | {"holders": list(map(self._workflow, row["holders"]))}

    def _workflow(self, job_id: int) -> _Workflow:
        if job_id not in self._workflows:
            self._workflows[job_id] = _Workflow(job_id=job_id)
            if len(self._workflows) <= GRAPH_MAX_WORKFLOWS:
                self._unread.append(job_id)
        return self._workflows[job_id]

    async def _read_workflows(self, conn: Connection) -> None:
        params = {"ids": self._unread, "children_max": STEP_MAX_CHILDREN, "timer_s": TIMER_MAX_S}
        self._unread = []
        for row in await run.rows(conn, "workflows/awaited_children", params):
            step = self._step(row)
            if row["key"] is None:
                step.causes += map(self._workflow, row["job_ids"] or ())
            else:
                call = _Call(
                    job_ids=row["job_ids"],
                    kind=row["child_kind"],
                    key=row["key"],
                    workflow_id=row["workflow_id"],
                )
                self._calls.append((call, row["permits"]))
                step.causes.append(call)

    def _step(self, row: Row) -> _Wait:
        if row["step_id"] not in self._steps:
            workflow = self._workflows[row["workflow_id"]]
            workflow.kind = row["kind"]
            workflow.has_failed = row["has_failed"]
            self._steps[row["step_id"]] = step = _Wait()
            workflow.causes.append(step)
            if row["may_give_up"]:  # any of its steps may win the race
                workflow.needed = len(workflow.causes)
        return self._steps[row["step_id"]]

    def _link_keys(self) -> Iterable[_Wait]:
        """Make each call wait for the holders of its key, and return the nodes in between."""
        full_keys: dict[tuple[str, int], _Wait] = {}
        for call, limit in self._calls:
            if (key := self._keys.get(call.key)) is not None:
                permits = min(limit, key["permits"])  # it can't pass the job that is first in line
                full_key = _Wait(needed=permits, causes=key["holders"])
                call.causes.append(full_keys.setdefault((call.key, permits), full_key))
        return full_keys.values()


def _endless(waits: list[_Wait]) -> set[_Wait]:
    """Return the waits that remain when all that can end have ended."""
    effects = _effects(waits)
    open_causes = {wait: len(wait.causes) for wait in waits}
    ended = [wait for wait in waits if open_causes[wait] < wait.needed]
    for cause in ended:
        for wait in effects[cause]:
            open_causes[wait] -= 1
            if open_causes[wait] == wait.needed - 1:
                ended.append(wait)
    return set(waits).difference(ended)


def _effects(waits: Iterable[_Wait]) -> defaultdict[_Wait, list[_Wait]]:
    """Return the edges of the graph in the opposite direction."""
    effects: defaultdict[_Wait, list[_Wait]] = defaultdict(list)
    for wait in waits:
        for cause in wait.causes:
            effects[cause].append(wait)
    return effects


def _knots(endless: set[_Wait]) -> Iterator[set[_Wait]]:
    """Yield the groups of waits that only wait for each other, without those queued behind them."""
    effects = _effects(endless)
    while endless:
        farthest = next(iter(endless))
        while True:
            ahead = _reach(farthest, lambda wait: wait.causes, endless)
            behind = _reach(farthest, effects.__getitem__, endless)
            if not (beyond := [wait for wait in ahead if wait not in behind]):
                break
            farthest = beyond[-1]
        yield set(ahead)
        endless.difference_update(behind)


def _reach(
    start: _Wait, edges: Callable[[_Wait], list[_Wait]], within: set[_Wait]
) -> dict[_Wait, _Wait]:
    """Return the waits that can be reached, the nearest first, each with the one before it."""
    previous: dict[_Wait, _Wait] = {}
    queue = [start]
    for wait in queue:
        for following in edges(wait):
            if following in within and following not in previous:
                previous[following] = wait
                queue.append(following)
    return {start: start} | previous


async def _fail_youngest_call(conn: Connection, knot: set[_Wait]) -> int:
    """Fail the youngest call, and the calls of its workflow with the same key. Returns how many."""
    calls = [wait for wait in knot if isinstance(wait, _Call)]
    youngest = max(calls, key=lambda call: call.job_ids[-1])
    failing = [
        job_id
        for call in calls
        if (call.workflow_id, call.key) == (youngest.workflow_id, youngest.key)
        for job_id in call.job_ids
    ]
    members = [call.job_ids[-1] for call in calls]
    members += [wait.job_id for wait in knot if isinstance(wait, _Workflow) and not wait.has_failed]
    message = f"a circle of concurrency keys would never end: {_describe(youngest, knot)}"
    params = {"ids": failing, "members": members, "error_kind": ERROR_KIND, "message": message}
    failed: int = await run.value(conn, "awa.fail_deadlocked", params)
    if failed:
        log.error("job %d has failed, because %s", youngest.job_ids[-1], message)
    return failed


def _describe(call: _Call, knot: set[_Wait]) -> str:
    """Describe the shortest circle through a call. It names no key, which may contain a secret."""
    previous = _reach(call, lambda wait: wait.causes, knot)
    circle: list[_Wait] = [call]  # backwards
    while (wait := previous[circle[-1]]) is not call:
        circle.append(wait)
    names: list[str] = []
    is_holder = True
    for wait in reversed(circle):
        if isinstance(wait, _Call):
            names.append(f"job {wait.job_ids[-1]} ({wait.kind})")
            is_holder = True
        elif isinstance(wait, _Workflow):
            names.append(
                f"{'the key of ' if is_holder else ''}workflow {wait.job_id} ({wait.kind})"
            )
            is_holder = False
    if len(names) > NAMED_MAX_JOBS:
        names[NAMED_MAX_JOBS - 2 : -1] = ["a chain of other jobs"]
    return f"{names[-1]} waits for " + ", which waits for ".join(names)
