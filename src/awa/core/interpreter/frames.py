"""Find out what a suspended coroutine waits in. asyncio has no public way to ask that.

There is no fallback: a replay that overlooked a timeout or a lock could take another path than the
first run. So workflows run only where `can_read_frames` is true.
"""

import asyncio
import gc
from collections import deque
from collections.abc import AsyncIterator, Hashable, Iterator
from contextlib import AsyncExitStack, asynccontextmanager
from functools import cache
from itertools import pairwise
from types import AsyncGeneratorType, FrameType, FunctionType, MethodType
from typing import Any, Final

_WORKFLOWS: Final = "awa.workflows"
_PRIMITIVES: Final = ("asyncio.locks", "asyncio.queues")


def _awaiting(coroutine: Any) -> Iterator[tuple[Any, FrameType]]:
    """Yield a coroutine and those that it awaits, with their frames."""
    while coroutine is not None:
        if (frame := getattr(coroutine, "cr_frame", None)) is not None:
            yield coroutine, frame
            coroutine = coroutine.cr_await
        else:  # the result of an `__await__`, or the generator behind a context manager
            inner = gc.get_referents(coroutine)
            if (frame := getattr(coroutine, "ag_frame", None)) is not None:
                yield coroutine, frame
                inner = [coroutine.ag_await]
            elif hasattr(coroutine, "gi_frame"):
                inner = [coroutine.gi_yieldfrom]
            elif asyncio.isfuture(coroutine):
                return
            coroutine = next((part for part in inner if _is_resumable(part)), None)


def _is_resumable(value: object) -> bool:
    return hasattr(type(value), "throw") or hasattr(type(value), "athrow")


def timeouts_in(coroutine: Any) -> list[asyncio.Timeout]:
    """Return the `asyncio.timeout` blocks around the point of suspension, outermost first."""
    referents = [
        value
        for suspended, frame in _awaiting(coroutine)
        if frame.f_globals.get("__package__") != _WORKFLOWS
        for value in gc.get_referents(suspended)
    ]
    return list(dict.fromkeys(_timeouts_among(referents)))


def _timeouts_among(referents: list[Any]) -> Iterator[asyncio.Timeout]:
    """Look into the open `async with` blocks. A frame keeps the `__aexit__` of each."""
    for value, following in pairwise([*referents, None]):
        if type(value) is MethodType and getattr(value, "__name__", "") == "__aexit__":
            manager = value.__self__
        elif type(value) is FunctionType and value.__name__ == "__aexit__":
            manager = following
        else:
            continue
        for part in (manager, *getattr(manager, "__dict__", {}).values()):
            if type(part) is asyncio.Timeout:
                yield part
            elif isinstance(part, AsyncGeneratorType):  # of `asynccontextmanager`
                yield from _timeouts_among(gc.get_referents(part))
            elif isinstance(manager, AsyncExitStack) and type(part) is deque:
                yield from _timeouts_among([callback for _, callback in part])


def primitive_of(coroutine: Any, future: object) -> Hashable | None:
    """Return the line in which a coroutine waits for other branches: at a lock, a semaphore,
    an event, a condition, a queue or a bare future. Each line is woken in order.

    Returns None for a wait that time or I/O ends.
    """
    if type(future) is not asyncio.Future:
        return None
    frames = [frame for _, frame in _awaiting(coroutine)]
    modules = [str(frame.f_globals.get("__name__")) for frame in frames]
    if modules[-1] in _PRIMITIVES:
        return id(frames[-1].f_locals.get("self")), frames[-1].f_code
    application = next((name for name in modules if not name.startswith(f"{_WORKFLOWS}.")), None)
    return (
        future if modules[-1] == application and not getattr(future, "_callbacks", None) else None
    )


def take_over(future: Any) -> None:
    """Accept a future that a coroutine has yielded, as a task does, to await it again."""
    future._asyncio_future_blocking = False


@cache
def can_read_frames() -> bool:
    """Test this module on waits with known results. Call it in an asyncio task."""
    blocks = [asyncio.timeout(None) for _ in range(3)]
    bare = asyncio.Future[None]()
    watched = asyncio.Future[None]()
    watched.add_done_callback(id)

    @asynccontextmanager
    async def wrapped() -> AsyncIterator[None]:
        async with blocks[1]:
            yield

    async def wait() -> None:
        async with blocks[0], wrapped(), AsyncExitStack() as stack:
            await stack.enter_async_context(blocks[2])
            await bare
            await watched
            await asyncio.Event().wait()

    coroutine = wait()
    is_primitive = []
    try:
        for _ in range(3):
            future = coroutine.send(None)
            take_over(future)
            is_primitive.append(primitive_of(coroutine, future) is not None)
            if timeouts_in(coroutine) != blocks:
                return False
            future.set_result(None)
    except AttributeError, LookupError:
        return False
    finally:
        coroutine.close()
    return is_primitive == [True, False, True]
