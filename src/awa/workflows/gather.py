"""`awa.gather`: fan out to calls and branches, and fan in when all have ended."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Coroutine, Iterable
from typing import Any, Final, Literal, TypeVar, overload

from awa.core.outcome import Decision
from awa.workflows.calls import Call
from awa.workflows.children import Child, have_ended, results_of, start
from awa.workflows.definition import CURRENT_REPLAY
from awa.workflows.errors import ChildFailed, Suspended
from awa.workflows.journal import Entry
from awa.workflows.replay import Branch, Replay, current_replay

A = TypeVar("A")
B = TypeVar("B")
C = TypeVar("C")
D = TypeVar("D")

# After this many calls, a fan-out lets the event loop run.
CHUNK_CALLS: Final = 1_000


@overload
async def gather(
    calls: Iterable[Awaitable[A]], /, *, return_exceptions: Literal[False] = False
) -> list[A]: ...
@overload
async def gather(
    calls: Iterable[Awaitable[A]], /, *, return_exceptions: bool
) -> list[A | Exception]: ...
@overload
async def gather(
    a: Awaitable[A], b: Awaitable[B], /, *, return_exceptions: Literal[False] = False
) -> tuple[A, B]: ...
@overload
async def gather(
    a: Awaitable[A], b: Awaitable[B], /, *, return_exceptions: bool
) -> tuple[A | Exception, B | Exception]: ...
@overload
async def gather(
    a: Awaitable[A],
    b: Awaitable[B],
    c: Awaitable[C],
    /,
    *,
    return_exceptions: Literal[False] = False,
) -> tuple[A, B, C]: ...
@overload
async def gather(
    a: Awaitable[A],
    b: Awaitable[B],
    c: Awaitable[C],
    d: Awaitable[D],
    /,
    *,
    return_exceptions: Literal[False] = False,
) -> tuple[A, B, C, D]: ...
@overload
async def gather(
    *calls: Awaitable[A], return_exceptions: Literal[False] = False
) -> tuple[A, ...]: ...
@overload
async def gather(*calls: Awaitable[A], return_exceptions: bool) -> tuple[A | Exception, ...]: ...
def gather(*calls: Any, return_exceptions: bool = False) -> Any:
    """Run calls of tasks, or coroutines that make such calls, side by side in a workflow.

    Returns when all have ended, with the results in order: a list for an iterable, a tuple for
    several arguments. Raises ChildFailed with all failures, or the first other exception of a
    coroutine. With `return_exceptions`, the exceptions are returned in place of results.
    """
    replay: Replay | None = CURRENT_REPLAY.get()
    key = f"{replay.branch.path}gather#{replay.branch.next_number('#gather')}" if replay else ""
    gathering: Any = _gather(key, calls, return_exceptions)
    gathering.__name__ = gathering.__qualname__ = "gather"  # inside another, it names a branch
    if replay is not None:
        replay.expect_await(key, gathering)
    return gathering


async def _gather(key: str, calls: tuple[Any, ...], return_exceptions: bool) -> Any:
    is_iterable = len(calls) == 1 and not isinstance(calls[0], Awaitable)
    items: list[Any] = [] if is_iterable else list(calls)
    try:
        replay = current_replay("awa.gather")
        replay.enter("gather")
        replay.unawaited.pop(key, None)
        for item in calls[0] if is_iterable else ():
            items.append(item)
            if len(items) % CHUNK_CALLS == 0:
                await asyncio.sleep(0)
        results, errors = await _run(replay, items)
    finally:
        for item in [*items, *(calls[0] if is_iterable and type(calls[0]) is list else ())]:
            if type(item) is not Child and isinstance(item, Coroutine):
                item.close()  # it hasn't started if the replay was stopped
    if errors and not return_exceptions:
        for error in errors:
            if not isinstance(error, ChildFailed):
                raise error
        raise ChildFailed([failure for error in errors for failure in error.failures], results)
    return results if is_iterable else tuple(results)


async def _run(replay: Replay, items: list[Any]) -> tuple[list[Any], list[Any]]:
    """Return the result or the exception of each item, and the exceptions."""
    children = [item for item in items if type(item) is Child]
    others = {n: item for n, item in enumerate(items) if type(item) is not Child}
    branches = {n: _branch(replay, item) for n, item in others.items()}
    start(replay, children)
    waits = not have_ended(replay, children)
    values: dict[int, Any] = {}
    errors: list[Exception] = []
    unhandled: list[Entry] = []
    for n, branch in branches.items():
        try:
            values[n] = await replay.run_branch(branch, _awaited(others[n]))
        except Suspended:
            waits = True
        except Decision as decision:
            replay.stop(decision)
        except Exception as error:
            values[n] = error
            errors.append(error)
            unhandled += branch.unhandled
        if (n + 1) % CHUNK_CALLS == 0:
            await asyncio.sleep(0)
    if waits:
        replay.suspend()
    replay.branch.unhandled += unhandled
    replay.branch.latest = max(one.latest for one in (replay.branch, *branches.values()))
    results: list[Any] = []
    for first in range(0, len(children), CHUNK_CALLS):
        if first:
            await asyncio.sleep(0)
        results += results_of(replay, children[first : first + CHUNK_CALLS])
    errors = [result for result in results if type(result) is ChildFailed] + errors
    if others:
        of_children = iter(results)
        results = [values[n] if n in others else next(of_children) for n in range(len(items))]
    return results, errors


def _branch(replay: Replay, item: object) -> Branch:
    """Return a new branch, named after the function of a coroutine."""
    if isinstance(item, Call):
        return Branch(replay.branch.path, latest=replay.branch.latest)
    if not isinstance(item, Coroutine):
        place = replay.branch.path.rstrip("/") or replay.job.kind
        replay.refuse(
            f"awa.gather in {place} got a value of type {type(item).__name__}",
            "pass calls such as task.run(…), or coroutines",
        )
    name = getattr(item, "__name__", "branch") + "()"
    path = f"{replay.branch.path}{name[:-2]}#{replay.branch.next_number(name)}/"
    replay.unreached.expect(path)
    return Branch(path, latest=replay.branch.latest)


async def _awaited(item: Awaitable[A]) -> A:
    return await item
