"""Calls of tasks in a workflow, which run as child jobs."""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from typing import Any, Final, Generic, NamedTuple, NoReturn, TypeVar
from weakref import WeakKeyDictionary

from pydantic_core import from_json, to_json

from awa.core import tracing
from awa.core.checks import check_tags
from awa.core.errors import ValidationError, invalid_field
from awa.core.options import Options
from awa.core.prepare import NewJob
from awa.core.signature import Signature
from awa.core.task import Task
from awa.workflows.definition import CHILDREN_MAX_JOBS, PARENT_KEY
from awa.workflows.errors import ChildFailed, ChildFailure, WorkflowError
from awa.workflows.journal import OUTCOME, Entry
from awa.workflows.replay import NEW_NAME, Replay, current_replay
from awa.workflows.unreached import likeness_of
from awa.workflows.values import Reader, combined, digest_of, result_reader

T_co = TypeVar("T_co", covariant=True)

# The children of a larger fan-out get traces of their own, with a link.
TRACED_MAX_CHILDREN: Final = 100
NOT_DETERMINISTIC: Final = (
    "get times, random values and outside data with awa.step; if the code has changed, deploy "
    "code that passes the same arguments"
)

_readers: WeakKeyDictionary[Signature, Reader] = WeakKeyDictionary()


class Child(Generic[T_co]):
    """A call of a task in a workflow. Its job starts at the first `await`.

    The key is fixed when the call is made, so it doesn't matter which branch awaits it first.
    """

    __slots__ = ("__weakref__", "is_named", "job", "key", "name", "number", "place", "task")

    def __init__(
        self,
        task: Task[Any],
        step: str | None,
        arguments: Callable[[], Mapping[str, Any]],
        prepare: Callable[[], NewJob],
    ) -> None:
        replay = current_replay(f"{task.kind}.run")
        path, name = replay.branch.path, step or task.kind
        self.task, self.is_named = task, step is not None
        self.name, self.number = path + name, replay.branch.next_number(name)
        self.key = f"{self.name}#{self.number}"
        self.job: NewJob | None = None
        self.place = replay.covering(self.name, self.number)
        for alias in () if self.is_named else task.aliases:
            self.place = self.place or replay.covering(path + alias, self.number)
        if self.place is not None:
            replay.reached.add(self.place[1].key)
        digests = replay.digests.setdefault(self.name, [])
        digests += [b""] * (self.number - len(digests))  # an inline step may have the same name
        try:
            digests[-1] = digest_of(arguments())
            if self.place is None:  # now, because the arguments may change before the `await`
                self.job = prepare()
                replay.expect_await(self.key, self)
                if "unique_opts" in self.job.options:
                    hint = "remove unique_opts, or enqueue the job in an awa.step"
                    raise invalid_field("unique_opts", "a child can't be unique", hint=hint)
        except ValidationError as problem:
            remedy = problem.hint or "correct the call"
            replay.refuse(f"step {self.key} can't start: {problem.message}", remedy)

    def __bool__(self) -> NoReturn:  # noqa: PLE0304 -- a call as a condition lacks its `await`
        current_replay(f"step {self.key}").refuse_unawaited(self.key)

    def __repr__(self) -> str:
        return f"<step {self.key}>"

    def __await__(self) -> Generator[Any, None, T_co]:
        return self._result().__await__()

    async def _result(self) -> T_co:
        replay = current_replay(f"{self.task.kind}.run")
        replay.enter(self.key)
        if self.place is None:
            start(replay, [self])
        if not have_ended(replay, [self]):
            replay.suspend()
        (result,) = results_of(replay, [self])
        if isinstance(result, ChildFailed):
            raise result
        value: T_co = result
        return value


class _Ended(NamedTuple):
    """The children of an entry, which have all ended."""

    ids: list[int]
    failures: dict[int, dict[str, Any]]
    handled: Entry | None  # to add if the workflow goes on after a failure


def start(replay: Replay, calls: Sequence[Child[Any]]) -> None:
    """Add entries for the calls that have none: one for all consecutive calls of a task."""
    for series in _consecutive([call for call in calls if call.place is None]):
        first = series[0]
        if len(series) > CHILDREN_MAX_JOBS:
            replay.refuse(
                f"step {first.key} has {len(series)} children, and the limit is "
                f"{CHILDREN_MAX_JOBS}",
                "give each child several items, or fan out to child workflows",
            )
        _reader(replay, first)  # before the job runs in vain
        try:
            jobs = _as_children(replay, [call.job for call in series if call.job is not None])
        except ValidationError as problem:
            remedy = "children inherit the tags of their workflow, so use fewer"
            replay.refuse(f"step {first.key} can't start: {problem.message}", remedy)
        entry = Entry(first.key, "children", child_count=len(series), jobs=jobs)
        entry.digest = None if first.is_named else _digest(replay, first, first.number, len(series))
        if not first.is_named and replay.unreached.may_have_twins():
            each = replay.digests[first.name][first.number - 1 : series[-1].number]
            digests = {entry.digest, *(combined([one]) for one in each)}
            names = (first.task.kind, *first.task.aliases)
            replay.refuse_repeat(first.key, [(name, one) for name in names for one in digests])
        replay.add(entry)
        place = first.number, entry
        for call in series:
            call.place, call.job = place, None
            replay.unawaited.pop(call.key, None)


def _consecutive(calls: list[Child[Any]]) -> Iterator[list[Child[Any]]]:
    by_name: dict[str, dict[int, Child[Any]]] = {}
    for call in calls:
        by_name.setdefault(call.name, {})[call.number] = call
    for numbered in by_name.values():
        series: list[Child[Any]] = []
        for number in sorted(numbered):
            if series and number != series[-1].number + 1:
                yield series
                series = []
            series.append(numbered[number])
        yield series


def _as_children(replay: Replay, jobs: list[NewJob]) -> list[NewJob]:
    """Add what children inherit. Neighbours with equal options share one object."""
    tags, link = replay.job.tags, {PARENT_KEY: replay.job.id}
    children: list[NewJob] = []
    distinct: list[Options] = []
    previous = None
    for job in jobs:
        if job.options != previous:
            previous = job.options
            distinct.append(previous | {"metadata": previous.get("metadata", {}) | link})
            if tags:
                distinct[-1]["tags"] = check_tags([*tags, *previous.get("tags", ())])
        children.append(NewJob(job.args_json, distinct[-1]))
    if replay.run_step is not None:
        with tracing.producer("send", distinct, len(jobs) if jobs[TRACED_MAX_CHILDREN:] else 1):
            pass
    return children


def _digest(replay: Replay, call: Child[Any], first: int, count: int) -> int:
    return combined(replay.digests[call.name][first - 1 : first - 1 + count])


def have_ended(replay: Replay, calls: Sequence[Child[Any]]) -> bool:
    """Return whether the jobs of all calls have ended. Otherwise the workflow awaits the others."""
    ended, previous, taken_over = True, None, replay.unreached.taken_over
    for call in calls:
        assert call.place is not None
        first, entry = call.place
        if taken_over and not call.is_named and entry.key in taken_over.values():
            replay.changed(entry.key, "is shared by a named call and an unnamed one", NEW_NAME)
        if entry is previous:
            continue
        previous = entry
        if entry.key not in replay.children:
            _check_arguments(replay, call, first, entry)
            replay.children[entry.key] = _how_ended(replay, entry)
        if replay.children[entry.key] is None:
            replay.awaited_steps[entry.key], ended = None, False
    return ended


def _check_arguments(replay: Replay, call: Child[Any], first: int, entry: Entry) -> None:
    count = entry.child_count or 0
    if entry.digest is None or _digest(replay, call, first, count) == entry.digest:
        return
    if call.is_named:
        replay.unreached.taken_over[likeness_of(entry)] = entry.key
        return
    made = min(len(replay.digests[call.name]) - first + 1, count)
    problem = "has other arguments than when it started"
    if made < count:
        problem = f"has started {count} children, but now has {made} calls"
    replay.changed(entry.key, problem, f"{NOT_DETERMINISTIC}; {NEW_NAME}")


def _how_ended(replay: Replay, entry: Entry) -> _Ended | None:
    journal = replay.journal
    if (handled := replay.find(entry.key + OUTCOME, "handled")) is not None:
        # The recorded failures count, whatever has happened to their jobs since.
        stored = from_json(handled.value or "[]")
        return _Ended(entry.child_ids(), {one["job_id"]: one for one in stored}, None)
    if not entry.id or entry.id in journal.open_steps:
        return None
    if not (failures := journal.failures.get(entry.id)):
        return _Ended(entry.child_ids(), {}, None)
    value = to_json([failure | {"job_id": job_id} for job_id, failure in failures.items()])
    return _Ended(entry.child_ids(), failures, Entry(entry.key + OUTCOME, "handled", value=value))


def results_of(replay: Replay, calls: Sequence[Child[Any]]) -> list[Any]:
    """Return the result of each ended call, or its ChildFailed."""
    results: list[Any] = []
    unhandled: dict[str, Entry | None] = {}
    previous = None
    for call in calls:
        assert call.place is not None
        first, entry = call.place
        if entry is not previous:
            replay.branch.get_past(previous := entry)
        ended: _Ended = replay.children[entry.key]
        job_id = ended.ids[call.number - first]
        if (failure := ended.failures.get(job_id)) is not None:
            state, kind, error = map(failure.get, ("state", "kind", "error"))
            found = ChildFailure(call.key, job_id, state or "failed", kind, error)
            results.append(ChildFailed([found]))
            unhandled[entry.key] = ended.handled
        else:
            text = replay.journal.results.get(job_id)
            results.append(None if text is None else _read(replay, call, text))
    if unhandled:
        replay.note_failure(filter(None, unhandled.values()))
    return results


def _read(replay: Replay, call: Child[Any], text: str | bytes) -> Any:
    if not text:
        problem = f"the result of step {call.key} was erased"
        replay.stop(WorkflowError(problem, hint="enqueue a new workflow, or erase this one"))
    try:
        return _reader(replay, call).read(text)
    except ValueError as problem:
        hint = f"give {call.task.kind} a return annotation that accepts the stored result"
        replay.changed(call.key, f"has a result that can't be read, because {problem}", hint)


def _reader(replay: Replay, call: Child[Any]) -> Reader:
    signature = call.task.signature
    assert signature is not None
    if (reader := _readers.get(signature)) is None:
        try:
            reader = _readers[signature] = result_reader(signature.function, signature.names)
        except ValueError as problem:
            remedy = f"annotate {signature.name} with a type that exists at run time and fits JSON"
            replay.refuse(f"the result of step {call.key} can't be stored: {problem}", remedy)
    return reader
