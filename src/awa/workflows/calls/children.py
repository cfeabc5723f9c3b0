"""Calls of tasks in a workflow, which run as child jobs."""

import asyncio
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from typing import Any, Final, NoReturn

from pydantic_core import from_json, to_json

from awa.core.checks import check_tags
from awa.core.context import with_scope
from awa.core.errors import ValidationError, invalid_field
from awa.core.options import Options, check_metadata
from awa.core.tasks.prepare import NewJob
from awa.core.tasks.task import Task
from awa.core.telemetry import tracing
from awa.workflows.calls.child_results import result_reader_of, value_of, was_refused
from awa.workflows.definition import CHILDREN_MAX_JOBS, COMPENSATES_KEY, PARENT_KEY
from awa.workflows.errors import ChildFailed, ChildFailure
from awa.workflows.journal import FIRST, OUTCOME, ChildError, Entry, Window, as_notes
from awa.workflows.replay.protocols import Host
from awa.workflows.replay.state import Replay, current_replay
from awa.workflows.replay.unreached import (
    NEW_ARGUMENTS,
    NEW_NAME,
    SORT,
    name_of,
    other_arguments_hint,
    repeat_error,
)
from awa.workflows.replay.wait import ENDED_S, Wait
from awa.workflows.values.renames import linked_kinds, renamed_calls
from awa.workflows.values.same_call import are_recorded
from awa.workflows.values.storing import are_scalars, combined, digest_of

# The children of a larger fan-out get traces of their own, with a link.
TRACED_MAX_CHILDREN: Final = 100
# In a race, only this many of a fan-out's last children determine when it ended.
TIMED_MAX_CHILDREN: Final = 1_000
# After this many calls, a fan-out lets the event loop run.
CHUNK_CALLS: Final = 1_000
# Appended to the name of a call, for the child that replaces one with a refused result.
AGAIN: Final = "~again"
_GIVEN_UP: Final[ChildError] = {
    "state": "cancelled",
    "kind": "Cancelled",
    "error": "it is no longer awaited",
}
NOT_DETERMINISTIC: Final = (
    "get times, random values and outside data with awa.step; if the code has changed, deploy "
    "code that passes the same arguments"
)


class Child[T]:
    """A call of a task in a workflow. Its job starts at the first `await`.

    The key is fixed when the call is made, so it doesn't matter which branch awaits it first.
    If the child's result was refused before a retry, `again` is the call that replaces it.
    """

    __slots__ = (
        "__weakref__",
        "again",
        "is_named",
        "job",
        "key",
        "name",
        "number",
        "place",
        "task",
    )

    def __init__(
        self,
        task: Task[Any],
        step: str | None,
        arguments: Callable[[], Mapping[str, Any]],
        prepare: Callable[[], NewJob],
        replaces: Child[T] | None = None,
    ) -> None:
        replay = current_replay(f"{task.kind}.run")
        path = replay.branch.path
        self.task = task
        self.is_named = step is not None
        if replaces is None:
            name = replay.recorded_name(step) if step else task.kind
            self.name: str = path + name
            self.number: int = replay.branch.next_number(name)
        else:
            self.name = replaces.name + AGAIN
            self.number = replaces.number
        self.key = f"{self.name}#{self.number}"
        self.job: NewJob | None = None
        self.place = replay.covering(self.name, self.number)
        for alias in () if self.is_named or replaces is not None else _former_kinds(replay, task):
            self.place = self.place or replay.covering(path + alias, self.number)
        digests = replay.digests.setdefault(self.name, [])
        digests += [b""] * (self.number - len(digests))  # an inline step may have the same name
        try:
            digests[-1] = digest_of(values := arguments())
            if self.place and (
                (self.place[1].child_count or 0) <= CHUNK_CALLS
                or replay.journal.renames
                or not are_scalars(values.values())
            ):
                replay.arguments[self.key] = values
            if self.place is None:  # now, because the arguments may change before the `await`
                self.job = prepare()
                if replaces is None:
                    replay.expect_await(self.key, self)
                if "unique_opts" in self.job.options:
                    hint = "remove that option, or enqueue the job in an awa.step"
                    reason = "a child can't be unique or debounced"
                    raise invalid_field("unique_opts", reason, hint=hint)
        except ValidationError as problem:
            remedy = problem.hint or "correct the call"
            replay.refuse(f"step {self.key} can't start: {problem.message}", remedy)
        self.again: Child[T] | None = None
        if self.place and was_refused(replay, self.place[1], self.number - self.place[0]):
            self.again = Child(task, step, arguments, prepare, replaces=self)

    def __bool__(self) -> NoReturn:  # noqa: PLE0304 -- a call as a condition lacks its `await`
        current_replay(f"step {self.key}").refuse_unawaited(self.key)

    def __repr__(self) -> str:
        return f"<step {self.key}>"

    def __await__(self) -> Generator[Any, None, T]:
        return self._result().__await__()

    async def _result(self) -> T:
        replay = current_replay(f"{self.task.kind}.run")
        replay.enter(self.key)
        if self.place is not None and _has_completed(replay, self, *self.place):
            result = value_of(replay, self, self.place[1], self.place[1].child_ids()[0])
        else:
            (result,) = await run_children(replay, [self])
        if isinstance(result, ChildFailed):
            try:
                raise result
            finally:
                del result  # its traceback refers to this frame
        value: T = result
        return value


def _former_kinds(replay: Replay, task: Task[Any]) -> Sequence[str]:
    """Return a task's aliases, and the kinds that operators have renamed and the code has lost."""
    if not replay.journal.renames:
        return task.aliases
    if task.kind not in replay.former_kinds:
        linked = linked_kinds([task.kind, *task.aliases], replay.journal.renames)
        lost = [kind for kind in linked - {*replay.workflow.removed} if not replay.tasks.get(kind)]
        replay.former_kinds[task.kind] = [*task.aliases, *sorted({*lost} - {task.kind})]
    return replay.former_kinds[task.kind]


class _Children(Wait[Replay]):
    """Waits for the child jobs of an entry.

    Failure and success are separate events, because an operator can retry failed children until the
    workflow has handled the failure.
    """

    __slots__ = ("ended_s", "entry", "failures", "handled", "ids")

    def __init__(self, entry: Entry) -> None:
        super().__init__(entry.key)
        self.entry = entry
        self.ids: list[int] = []
        self.ended_s: float | None = None
        self.failures: Mapping[int, ChildError] | None = {}  # None: all were given up
        self.handled: Entry | None = None  # to add if the workflow continues after a failure

    def due_s(self, replay: Replay) -> float | None:
        journal = replay.journal
        if (handled := journal.entries.get(self.key + OUTCOME)) is not None:
            # If they have lost a race, the replay gives them up again before this counts.
            return replay.clock() if handled.function == FIRST else ENDED_S
        if not self.entry.id or self.entry.id in journal.open_steps:
            return None
        if self.ended_s is None and replay.open_races:
            replay.untimed[self] = None
        return self.ended_s or ENDED_S

    def _event(self, replay: Replay) -> str:
        journal = replay.journal
        has_failed = self.entry.id in journal.failures or self.key + OUTCOME in journal.entries
        return self.key + OUTCOME if has_failed else self.key

    def rank(self, replay: Replay, ranks: Mapping[str, int]) -> int | None:
        return None if self.due_s(replay) is None else ranks.get(self._event(replay))

    def end(self, replay: Replay) -> str:
        self.ids = self.entry.child_ids()
        if (handled := replay.find(self.key + OUTCOME, "handled")) is not None:
            # The recorded failures count, whatever has happened to their jobs since.
            stored = {failure["job_id"]: failure for failure in from_json(handled.value or "[]")}
            self.failures = None if handled.function == FIRST else stored
        elif failures := replay.journal.failures.get(self.entry.id):
            value = to_json([{**failure, "job_id": job_id} for job_id, failure in failures.items()])
            self.failures = failures
            self.handled = Entry(self.key + OUTCOME, "handled", value=value)
        return self._event(replay)

    def note_left(self, replay: Replay) -> None:
        """Cancel the jobs, or don't start them."""
        self.has_ended = True
        self.failures = None
        self.ids = self.entry.child_ids()
        if self.key in replay.new and not self.entry.is_kept:
            del replay.new[self.key], replay.journal.entries[self.key]
        else:
            given_up = Entry(self.key + OUTCOME, "handled", value="[]", function=FIRST)
            given_up.notes = as_notes(goes_on=not replay.branches.waits_for_cancelled)
            replay.given_up.append(given_up)
            replay.may_have_losers = True
            replay.has_losers |= given_up.key not in replay.journal.entries

    def note_awaited(self, replay: Replay) -> None:
        replay.awaited_steps[self.key] = None


async def time_children(replay: Replay, host: Host) -> None:
    """Read when the children in a race have ended, because the workflow may have woken late."""
    waits = [wait for wait in replay.untimed if wait in replay.events.parked]
    replay.untimed.clear()
    ids = {wait: wait.entry.child_ids()[-TIMED_MAX_CHILDREN:] for wait in waits}
    if ids:
        times = await host.ended_at([job_id for child_ids in ids.values() for job_id in child_ids])
        for wait, child_ids in ids.items():
            wait.ended_s = min(
                max(times.get(job_id, ENDED_S) for job_id in child_ids), replay.clock()
            )
        replay.events.reorder(waits)


def _has_completed(replay: Replay, call: Child[Any], first: int, entry: Entry) -> bool:
    """Return whether the result of a single child needs no event. Chains replay many of these."""
    journal = replay.journal
    if (
        entry.child_count != 1
        or call.again is not None
        or not entry.id
        or entry.id in journal.open_steps
        or entry.id in journal.failures
        or entry.key in replay.children
        or entry.key + OUTCOME in journal.entries
        or not replay.events.has_no_choice()
    ):
        return False
    _check_call(replay, call, first, entry)
    replay.children[entry.key] = None
    replay.events.note_returned(entry.id)
    return True


async def run_children(
    replay: Replay, calls: Sequence[Child[Any]], limit: int | None = None
) -> list[Any]:
    """Start the calls, and return the result or the ChildFailed of each when all have ended."""
    _start(replay, [call for call in calls if call.place is None], limit)
    if not await replay.events.wait_for(_waits_of(replay, calls)):
        equal = replay.unreached.equal_to(calls[0].key)
        ids = equal.child_ids() if equal else []
        if equal and len(ids) == len(calls) == 1 and ids[0] in replay.journal.results:
            return [value_of(replay, calls[0], equal, ids[0])]
        return [replay.skipped()] * len(calls)
    replacements = [call.again for call in calls if call.again is not None]
    outcomes = await run_children(replay, replacements, limit) if replacements else []
    replaced = dict(zip(replacements, outcomes, strict=True))
    results: list[Any] = []
    for first in range(0, len(calls), CHUNK_CALLS):
        if first:
            await asyncio.sleep(0)
        results += _results_of(replay, calls[first : first + CHUNK_CALLS], replaced)
    return results


def _start(replay: Replay, calls: list[Child[Any]], limit: int | None) -> None:
    """Add entries for new calls: one for all consecutive calls of a task."""
    has_window = limit is not None and len(calls) > limit
    ranks = {call: rank for rank, call in enumerate(dict.fromkeys(calls))} if has_window else {}
    for series in _consecutive(calls, keeps_order=has_window):
        first = series[0]
        if len(series) > CHILDREN_MAX_JOBS:
            replay.refuse(
                f"step {first.key} has {len(series)} children, and the limit is "
                f"{CHILDREN_MAX_JOBS}",
                "give each child several items, or fan out to child workflows",
            )
        result_reader_of(replay, first)  # fail early if the result can't be stored
        try:
            prepared = [call.job for call in series if call.job is not None]
            jobs = as_children(replay, prepared, link=_link(replay), priority=replay.job.priority)
        except ValidationError as problem:
            remedy = "children inherit the tags and context of their workflow, so shorten them"
            replay.refuse(f"step {first.key} can't start: {problem.message}", remedy)
        entry = Entry(first.key, "children", child_count=len(series), jobs=jobs)
        entry.branch = replay.branch.position
        if limit is not None and has_window:
            entry.window = Window(calls[0].key, limit, [ranks[call] for call in series])
        if first.is_named:
            digests = _named_digests(replay, first, first.number, len(series))
            replay.unreached.refuse_displaced(replay, first.key, (first.name, *digests))
            entry.notes = as_notes(digests=digests)
        else:
            entry.digest = _digest(replay, first, first.number, len(series))
        entry.function = first.task.kind
        entry.compensates = replay.is_compensating()
        if replay.unreached.entries or replay.unreached.displaced:
            call_digests = replay.digests[first.name][first.number - 1 : series[-1].number]
            candidates = {
                combined(call_digests),
                *(combined([call_digest]) for call_digest in call_digests),
            }
            names = (first.task.kind, *_former_kinds(replay, first.task))
            signatures = [(name, digest) for name in names for digest in candidates]
            for recorded in filter(None, map(replay.unreached.displaced.get, signatures)):
                if not first.is_named:
                    replay.stop(repeat_error(first.key, recorded))
            replay.note_new(first.key, *signatures)
        replay.add(entry)
        place = first.number, entry
        for call in series:
            call.place = place
            call.job = None
            replay.unawaited.pop(call.key, None)


def _link(replay: Replay) -> dict[str, int]:
    """Return the metadata that ties a child to its workflow."""
    link = {PARENT_KEY: replay.job.id}
    if (cancelled := replay.job.metadata.get(COMPENSATES_KEY)) is not None:
        link[COMPENSATES_KEY] = cancelled
    return link


def _consecutive(calls: list[Child[Any]], *, keeps_order: bool) -> Iterator[list[Child[Any]]]:
    by_name: dict[str, dict[int, Child[Any]]] = {}
    for call in calls:
        by_name.setdefault(call.name, {})[call.number] = call
    for numbered in by_name.values():
        series: list[Child[Any]] = []
        for number in numbered if keeps_order else sorted(numbered):
            if series and number != series[-1].number + 1:
                yield series
                series = []
            series.append(numbered[number])
        yield series


def as_children(
    replay: Replay, jobs: list[NewJob], *, link: Mapping[str, int], **defaults: object
) -> list[NewJob]:
    """Add what children inherit. Neighbours with equal options share one object."""
    tags = replay.job.tags
    children: list[NewJob] = []
    distinct: list[Options] = []
    previous = None
    for job in jobs:
        if job.options != previous:
            previous = job.options
            own = previous.get("metadata", {})
            metadata = with_scope(own, replay.job.metadata, whole_context=True)
            if metadata is not own:
                metadata = check_metadata(metadata)
            distinct.append(defaults | previous | {"metadata": {**metadata, **link}})
            if tags:
                distinct[-1]["tags"] = check_tags([*tags, *previous.get("tags", ())])
        children.append(NewJob(job.args_json, distinct[-1]))
    if replay.host is not None:
        with tracing.producer("send", distinct, len(jobs) if jobs[TRACED_MAX_CHILDREN:] else 1):
            pass
    return children


def _digest(replay: Replay, call: Child[Any], first: int, count: int) -> int:
    return combined(replay.digests[call.name][first - 1 : first - 1 + count])


def _named_digests(replay: Replay, call: Child[Any], first: int, count: int) -> list[int]:
    """Return the digest of consecutive calls, and one that doesn't depend on their order."""
    digests = replay.digests[call.name][first - 1 : first - 1 + count]
    return [combined(digests), combined(sorted(digests))]


def _waits_of(replay: Replay, calls: Sequence[Child[Any]]) -> list[_Children]:
    waits: dict[_Children, None] = {}
    previous = None
    for call in calls:
        assert call.place is not None
        first, entry = call.place
        if not call.is_named and entry.key in replay.unreached.taken_over:
            replay.changed(entry.key, "is shared by a named call and an unnamed one", NEW_NAME)
        if entry is previous:
            continue
        previous = entry
        if entry.key not in replay.children:
            _check_call(replay, call, first, entry)
            replay.children[entry.key] = _Children(entry)
        elif replay.children[entry.key] is None:
            ended = replay.children[entry.key] = _Children(entry)
            ended.has_ended = True
            ended.ids = entry.child_ids()
        waits[replay.children[entry.key]] = None
    return list(waits)


def _check_call(replay: Replay, call: Child[Any], first: int, entry: Entry) -> None:
    if entry.function not in (None, call.task.kind, *_former_kinds(replay, call.task)):
        if call.is_named and entry.digest is None:
            replay.unreached.taken_over[entry.key] = "a named call of another task"
            return
        problem = f"has started {entry.function}, but now calls {call.task.kind}"
        replay.changed(entry.key, problem, f"keep an old kind in `aliases`; {NEW_NAME}")
    if replay.originals is not None:
        replay.originals.note_compared(replay.job.id, entry.key)
    count = entry.child_count or 0
    if call.is_named and entry.notes is not None:
        _check_order(replay, call, _named_digests(replay, call, first, count), entry)
    if entry.digest is None or _digest(replay, call, first, count) == entry.digest:
        return
    digests = enumerate(replay.digests[call.name][first - 1 : first - 1 + count], first)
    calls = [replay.arguments.get(f"{call.name}#{number}", digest) for number, digest in digests]
    kinds = (call.task.kind, *_former_kinds(replay, call.task))
    renames = [rename for rename in replay.journal.renames if rename.path and rename.kind in kinds]
    if (signature := call.task.signature) and any(
        are_recorded(spelled, signature._defaults, entry.digest)
        for spelled in renamed_calls(calls, renames)
    ):
        return
    if call.is_named:
        replay.unreached.displaced[name_of(entry.key), entry.digest] = entry.key
        replay.unreached.taken_over[entry.key] = NEW_ARGUMENTS
        return
    if len(calls) < count:
        problem = f"has started {count} children, but now has {len(calls)} calls"
        replay.changed(entry.key, problem, f"{NOT_DETERMINISTIC}; {NEW_NAME}")
    hint = other_arguments_hint(f"task.options(step={name_of(entry.key)!r})")
    replay.differs(entry.key, "has other arguments than when it started", hint)


def _check_order(replay: Replay, call: Child[Any], digests: list[int], entry: Entry) -> None:
    """Named calls may change their arguments, but must not swap them."""
    if digests != (recorded := entry.noted("digests")):
        if digests[1] == recorded[1]:
            replay.changed(entry.key, "has started its children in another order", SORT)
        replay.unreached.refuse_displaced(replay, entry.key, (call.name, *digests))
        replay.unreached.displacing[call.name, *recorded] = entry.key


def _results_of(
    replay: Replay, calls: Sequence[Child[Any]], replaced: Mapping[Child[Any], Any]
) -> list[Any]:
    results: list[Any] = []
    unhandled: dict[str, Entry | None] = {}
    for call in calls:
        assert call.place is not None
        first, entry = call.place
        ended: _Children = replay.children[entry.key]
        job_id = ended.ids[call.number - first] if ended.ids else 0
        failure = _GIVEN_UP if ended.failures is None else ended.failures.get(job_id)
        if failure is not None:
            state = failure.get("state") or "failed"
            child_failure = ChildFailure(
                call.key, job_id, state, failure.get("kind"), failure.get("error")
            )
            results.append(ChildFailed([child_failure]))
            unhandled[entry.key] = ended.handled
        elif call.again is not None:
            results.append(replaced[call.again])
        else:
            results.append(value_of(replay, call, entry, job_id))
    if unhandled:
        replay.note_failure(filter(None, unhandled.values()))
    return results
