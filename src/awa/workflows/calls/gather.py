"""`awa.gather` and `awa.first`: run calls and branches side by side."""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Coroutine, Iterable
from contextvars import copy_context
from functools import partial
from typing import Any, Literal, overload

from pydantic_core import to_json

from awa.core.context import CURRENT_REPLAY
from awa.workflows.calls.children import CHUNK_CALLS, Child, run_children
from awa.workflows.calls.waiting import Call, set_timeouts
from awa.workflows.errors import ChildFailed
from awa.workflows.journal import FIRST, OUTCOME, Entry, as_notes
from awa.workflows.replay.branches import Branch
from awa.workflows.replay.state import SKIPPED, Replay, current_replay
from awa.workflows.replay.unreached import name_of


@overload
async def gather[A](
    calls: Iterable[Awaitable[A]],
    /,
    *,
    return_exceptions: Literal[False] = False,
    limit: int | None = None,
) -> list[A]: ...
@overload
async def gather[A](
    calls: Iterable[Awaitable[A]], /, *, return_exceptions: bool, limit: int | None = None
) -> list[A | Exception]: ...
@overload
async def gather[A, B](
    a: Awaitable[A],
    b: Awaitable[B],
    /,
    *,
    return_exceptions: Literal[False] = False,
    limit: int | None = None,
) -> tuple[A, B]: ...
@overload
async def gather[A, B](
    a: Awaitable[A], b: Awaitable[B], /, *, return_exceptions: bool, limit: int | None = None
) -> tuple[A | Exception, B | Exception]: ...
@overload
async def gather[A, B, C](
    a: Awaitable[A],
    b: Awaitable[B],
    c: Awaitable[C],
    /,
    *,
    return_exceptions: Literal[False] = False,
    limit: int | None = None,
) -> tuple[A, B, C]: ...
@overload
async def gather[A, B, C, D](
    a: Awaitable[A],
    b: Awaitable[B],
    c: Awaitable[C],
    d: Awaitable[D],
    /,
    *,
    return_exceptions: Literal[False] = False,
    limit: int | None = None,
) -> tuple[A, B, C, D]: ...
@overload
async def gather[A](
    *calls: Awaitable[A], return_exceptions: Literal[False] = False, limit: int | None = None
) -> tuple[A, ...]: ...
@overload
async def gather[A](
    *calls: Awaitable[A], return_exceptions: bool, limit: int | None = None
) -> tuple[A | Exception, ...]: ...
def gather(*calls: Any, return_exceptions: bool = False, limit: int | None = None) -> Any:
    """Run several calls concurrently in a workflow, and wait until all have ended.

    Meanwhile, the workflow's `job.progress` has the `percent` of ended calls and the counts
    `total`, `completed` and `failed`, unless the workflow reports its own progress.

    Args:
        *calls: Workflow calls such as `task.run(…)`, or coroutines that make such calls. Pass them
            as separate arguments, or as one iterable.
        return_exceptions: Whether to return exceptions in place of results, instead of raising
            them.
        limit: The most calls that are under way at once. They start in their order, and each counts
            until it has ended, also while it waits or is retried. A gather that has begun keeps its
            limit after a deploy.

    Returns:
        An awaitable for the results in order: a tuple for separate arguments, or a list for an
        iterable.

    Raises:
        ChildFailed: If child jobs fail. It describes all failures. If a coroutine raises another
            exception, the first such exception is raised instead.
        WorkflowError: If it is called outside a workflow.

    Example:
        >>> @client.task
        ... async def add(a: int, b: int) -> int:
        ...     return a + b
        >>> @client.workflow
        ... async def double_all(numbers: list[int]) -> list[int]:
        ...     return await awa.gather(add.run(number, number) for number in numbers)
        >>> job = await double_all.enqueue([1, 2, 3])
        >>> attempts = await awa.testing.drain(client)  # or start a worker
        >>> await client.result(job)
        [2, 4, 6]
    """
    return _call(
        "gather", calls, partial(_gather, return_exceptions=return_exceptions, limit=limit)
    )


@overload
async def first[A](calls: Iterable[Awaitable[A]], /, *, wait: bool = True) -> tuple[int, A]: ...
@overload
async def first[A, B](
    a: Awaitable[A], b: Awaitable[B], /, *, wait: bool = True
) -> tuple[int, A | B]: ...
@overload
async def first[A, B, C](
    a: Awaitable[A], b: Awaitable[B], c: Awaitable[C], /, *, wait: bool = True
) -> tuple[int, A | B | C]: ...
@overload
async def first[A, B, C, D](
    a: Awaitable[A], b: Awaitable[B], c: Awaitable[C], d: Awaitable[D], /, *, wait: bool = True
) -> tuple[int, A | B | C | D]: ...
@overload
async def first[A](*calls: Awaitable[A], wait: bool = True) -> tuple[int, A]: ...
def first(*calls: Any, wait: bool = True) -> Any:
    """Run several calls concurrently in a workflow, and wait for the first to end.

    The other calls are cancelled, along with their children and steps. A `receive` that loses the
    race consumes no signal.

    Args:
        *calls: Workflow calls such as `task.run(…)`, or coroutines that make such calls. Pass them
            as separate arguments, or as one iterable.
        wait: Whether to wait for the cancelled calls to stop. With False, the workflow continues
            while their threads and handlers are still running.

    Returns:
        An awaitable for `(index, result)` of the first call to end. If that call failed, awaiting
        raises its exception.

    Raises:
        WorkflowError: If it is called outside a workflow.
    """
    return _call("first", calls, partial(_first, wait=wait))


def _call(name: str, calls: tuple[Any, ...], run: Callable[..., Awaitable[Any]]) -> Any:
    replay: Replay | None = CURRENT_REPLAY.get()
    key = f"{replay.branch.path}{name}#{replay.branch.next_number('#' + name)}" if replay else ""
    running: Any = _with_items(name, key, calls, run)
    running.__name__ = running.__qualname__ = name  # inside another, it names a branch
    if replay is not None:
        replay.expect_await(key, running)
    return running


async def _with_items(
    name: str, key: str, calls: tuple[Any, ...], run: Callable[..., Awaitable[Any]]
) -> Any:
    is_iterable = len(calls) == 1 and not isinstance(calls[0], Awaitable)
    items: list[Any] = [] if is_iterable else list(calls)
    try:
        replay = current_replay(f"awa.{name}")
        replay.enter(name)
        replay.unawaited.pop(key, None)
        for item in calls[0] if is_iterable else ():
            items.append(item)
            if len(items) % CHUNK_CALLS == 0:
                await asyncio.sleep(0)
        result = await run(replay, key, items)
    finally:
        for item in [*items, *(calls[0] if is_iterable and type(calls[0]) is list else ())]:
            if type(item) is not Child and isinstance(item, Coroutine):
                item.close()  # it hasn't started if it has lost, or if the replay was stopped
    if replay.is_dry_run and any(part is SKIPPED for part in result):
        return replay.skipped()
    return result if is_iterable else tuple(result)


async def _gather(
    replay: Replay, key: str, items: list[Any], *, return_exceptions: bool, limit: int | None
) -> list[Any]:
    if limit is not None and (type(limit) is not int or limit < 1):
        replay.refuse(f"step {key} has limit={limit!r}", "pass a whole number above 0, or None")
    waiter = replay.branch
    try:
        if all(type(item) is Child for item in items):
            waiter.count_gather = partial(_counts, items, ())
            results = await run_children(replay, items, limit)
            errors: list[Any] = [result for result in results if type(result) is ChildFailed]
        else:
            results, errors = await _with_branches(replay, key, items, limit)
    finally:
        waiter.count_gather = None
    if errors and not return_exceptions:
        if replay.is_dry_run and any(result is SKIPPED for result in results):
            replay.stop(None)  # the error would have these results
        try:
            raise _error_of(errors, results)
        finally:
            del errors, results  # the traceback refers to this frame
    return results


def _error_of(errors: list[Any], results: list[Any]) -> Any:
    """Return the first error that isn't a child's, or else one error for all children."""
    for error in errors:
        if not isinstance(error, ChildFailed):
            return error
    return ChildFailed([failure for error in errors for failure in error.failures], results)


async def _with_branches(
    replay: Replay, key: str, items: list[Any], limit: int | None
) -> tuple[list[Any], list[Any]]:
    """Return the result or the exception of each item, and the exceptions."""
    others: dict[int, Branch] = {}
    for n, item in enumerate(items):
        if type(item) is not Child:
            others[n] = _branch(replay, item)
            if len(others) % CHUNK_CALLS == 0:
                await asyncio.sleep(0)
    if (limit := _limit_of(replay, items, others, limit)) is not None:
        # Each child takes its turn like a branch.
        others = {n: others.get(n) or _branch(replay, item) for n, item in enumerate(items)}
    children = [item for n, item in enumerate(items) if n not in others]
    fan_out = _new_branch(replay, replay.branch.path, run_children(replay, children))
    branches = [fan_out, *others.values()]
    replay.branch.count_gather = partial(_counts, children, others.values())
    try:
        await replay.branches.run_group(key, branches, is_race=False, limit=limit)
    except asyncio.CancelledError:
        if limit is not None:
            replay.note_failure([])  # the calls that haven't had their turn lack no `await`
        raise
    replay.branch.unhandled += [entry for branch in branches for entry in branch.unhandled]
    for branch in branches:
        if branch.error is not None and not isinstance(branch.error, Exception):
            raise branch.error
    errors: list[Any] = [result for result in fan_out.result if type(result) is ChildFailed]
    errors += [branch.error for branch in others.values() if branch.error is not None]
    of_children = iter(fan_out.result)
    return [
        next(of_children) if n not in others else _outcome(others[n]) for n in range(len(items))
    ], errors


def _limit_of(
    replay: Replay, items: list[Any], branches: dict[int, Branch], limit: int | None
) -> int | None:
    """Return the limit with which a gather of branches has begun, and record that of a new one.

    With another limit, a replay would run the code of the branches in another order.
    """

    def name(index: int) -> str:
        return items[index].key if isinstance(items[index], Call | Child) else branches[index].path

    entries = replay.journal.entries
    key = f"{name(0)}#limit{OUTCOME}"
    if key in entries:
        recorded: int = entries[key].noted("limit")
        return recorded
    if limit is None or limit >= len(items):
        return None
    names = tuple(map(name, range(len(items))))
    paths = tuple(name for name in names if name.endswith("/"))
    if (
        any(item.place for item in items if type(item) is Child)
        or any(name in entries or name + OUTCOME in entries for name in names)
        or any(recorded.startswith(paths) for recorded in replay.unreached.entries)
    ):
        return None
    replay.add(Entry(key, "handled", value="[]", notes=as_notes(limit=limit)))
    return limit


def _counts(children: Iterable[Child[Any]], branches: Collection[Branch]) -> dict[str, Any]:
    """Return what the progress of a gather is computed from; see `sql/gather_progress.sql`."""
    ended = [branch.error is None for branch in branches if branch.has_ended]
    return {
        "steps": list(dict.fromkeys(child.place[1].key for child in children if child.place)),
        "total": len(branches),
        "completed": ended.count(True),
        "failed": ended.count(False),
    }


def _outcome(branch: Branch) -> Any:
    return branch.result if branch.error is None else branch.error


async def _first(replay: Replay, key: str, items: list[Any], *, wait: bool) -> tuple[int, Any]:
    if type(wait) is not bool:
        replay.refuse(f"step {key} has wait={wait!r}", "pass True or False")
    if not items:
        replay.refuse(f"step {key} has nothing to wait for", "pass at least one call")
    recorded = replay.find(key, "step")
    branches = [_branch(replay, item) for item in items]
    set_timeouts(items)
    replay.open_races += 1
    try:
        group = await replay.branches.run_group(key, branches, is_race=True, waits=wait)
    finally:
        replay.open_races -= 1
    assert group.winner is not None
    index = branches.index(group.winner)
    if recorded is None and replay.is_dry_run:
        replay.stop(None)  # a probe can't know the winner
    if recorded is not None and recorded.digest != index:
        problem = f"was won by its call {recorded.digest}, but now by {index}"
        hint = "keep the order of its calls, and put a new race before it behind awa.patched"
        replay.changed(key, problem, hint)
    # If the winner's failure fails the workflow, a retry continues the race.
    name = name_of(getattr(items[index], "key", group.winner.path))
    entry = Entry(key, "step", index, to_json([index, name]), function=FIRST)
    ends = [end for branch in branches for end in branch.unhandled]
    replay.note_failure([*ends, *replay.take_given_up(), entry])
    for branch in (group.winner, *branches):  # a loser can fail while it cleans up
        is_cancelled = isinstance(branch.error, asyncio.CancelledError)
        if branch.error is not None and (branch is group.winner or not is_cancelled):
            raise branch.error
    replay.enter(key)
    replay.branch.signal = group.winner.signal or replay.branch.signal
    return index, group.winner.result


def _branch(replay: Replay, item: Any) -> Branch:
    """Return a new branch, named after the function of a coroutine."""
    path = replay.branch.path
    if isinstance(item, Coroutine):
        name = getattr(item, "__name__", "branch")
        path = f"{path}{name}#{replay.branch.next_number(name + '()')}/"
    elif not isinstance(item, Call | Child):
        replay.refuse(
            f"awa.gather or awa.first in {path.rstrip('/') or replay.job.kind} got a value of "
            f"type {type(item).__name__}",
            "pass calls such as task.run(…), or coroutines",
        )
    return _new_branch(replay, path, replay.run_branch(lambda: item))


def _new_branch(replay: Replay, path: str, body: Coroutine[Any, Any, Any]) -> Branch:
    return Branch(path, body, copy_context(), is_compensating=replay.is_compensating())
