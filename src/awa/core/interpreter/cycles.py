"""Free the local variables in a traceback that only a reference cycle keeps alive.

urllib3, psycopg and asyncio leave such cycles when a call fails. A full garbage collection after
each failure would take too long, and `traceback.clear_frames` also clears frames that are in use.
So this module applies the collector's test to the objects near the frames: an object is in use if
it has more references than these objects account for, or if an object in use refers to it.

Whatever lies beyond the limits counts as in use, and is left to the garbage collector. So is
everything, if this Python counts references in another way.
"""

import asyncio
import gc
import sys
from collections import Counter, deque
from contextlib import AbstractContextManager, nullcontext, suppress
from functools import cache, partial
from itertools import chain
from traceback import walk_tb
from types import FrameType, ModuleType, TracebackType
from typing import Any, Final

from awa.core.support.cleanups import CLEANUPS

CHAIN_MAX_EXCEPTIONS: Final = 100
NEARBY_MAX_OBJECTS: Final = 2_000
# The distance from a frame or an exception: for example, a variable, its list, and a task in it.
NEARBY_MAX_REFERENCES: Final = 3
CONTAINER_MAX_ITEMS: Final = 200
# A list has one reference to its item, and the call of `sys.getrefcount` has another.
_OWN_REFERENCES: Final = 2
_CONTAINERS: Final = (list, tuple, dict, set, frozenset, deque)
_TRACEBACK_PARTS: Final = (FrameType, TracebackType, BaseException)
_LASTING: Final = (type, ModuleType, asyncio.AbstractEventLoop)


def free_soon(error: BaseException | None, *, on_loop: bool = False) -> None:
    """Free an exception's variables after this turn of the event loop, unless it is still used.

    That happens in a thread, because the cleanup of a generator can block. Whoever drops an
    exception on the loop calls this, so that the last reference to its frames isn't dropped there.
    """
    if error is None or not (frames := frames_of(error)):
        return
    if on_loop:
        asyncio.get_running_loop().call_soon(free_unused, frames)
    else:
        # Without the lock, two searches would take each other's references for uses.
        cleanup = partial(free_unused, frames, CLEANUPS.turn)
        asyncio.get_running_loop().call_soon(CLEANUPS.start, cleanup)


def frames_of(error: BaseException) -> list[FrameType]:
    """Return the frames of an exception, its causes and its members, with callers first."""
    pending: list[BaseException | None] = [error]
    seen: set[int] = set()
    frames: list[FrameType] = []
    while pending and len(seen) < CHAIN_MAX_EXCEPTIONS:
        if (current := pending.pop()) is not None and id(current) not in seen:
            seen.add(id(current))
            frames += (frame for frame, _ in walk_tb(current.__traceback__))
            pending += current.__cause__, current.__context__
            if isinstance(current, BaseExceptionGroup):
                pending += current.exceptions
    return list(dict.fromkeys(frames))


def free_unused(
    frames: list[FrameType], search_lock: AbstractContextManager[object] | None = None
) -> None:
    """Empty the list, and clear those of its frames that the program can no longer reach."""
    while frames and sys.getrefcount(frames[-1]) == _OWN_REFERENCES:
        frames.pop()  # without a cycle, this frees them all
    if frames and can_count_references():
        with search_lock or nullcontext():
            unreachable = _unreachable_frames(frames)
        for frame in unreachable:
            with suppress(RuntimeError):  # an abandoned coroutine, which the collector closes
                frame.clear()
    frames.clear()


def _unreachable_frames(frames: list[FrameType]) -> list[FrameType]:
    objects: list[Any] = frames.copy()  # the frames may refer to the caller's list
    frames.clear()
    _add_nearby(objects)
    # One call reads both, so that other threads can't move references in between.
    facts: list[Any] = list(chain(map(sys.getrefcount, objects), map(gc.get_referents, objects)))
    counts = facts[: len(objects)]
    referents = facts[len(objects) :]
    internal = Counter(map(id, chain.from_iterable(referents)))
    unreached = dict(zip(map(id, objects), referents, strict=True))
    in_use = [
        key
        for key, count in zip(unreached, counts, strict=True)
        if count != internal[key] + _OWN_REFERENCES
    ]
    while in_use:
        in_use += map(id, unreached.pop(in_use.pop(), ()))
    return [value for value in objects if type(value) is FrameType and id(value) in unreached]


def _add_nearby(objects: list[Any]) -> None:
    """Append the objects through which a cycle may lead back to these frames."""
    distances = dict.fromkeys(map(id, objects), 0)
    for value in objects:
        for part in filter(gc.is_tracked, gc.get_referents(value)):
            if len(objects) >= NEARBY_MAX_OBJECTS:
                return
            distance = 0 if issubclass(type(part), _TRACEBACK_PARTS) else distances[id(value)] + 1
            if distance <= NEARBY_MAX_REFERENCES and id(part) not in distances and _is_small(part):
                distances[id(part)] = distance
                objects.append(part)


def _is_small(value: Any) -> bool:
    """Return whether an object is worth examining. This runs none of its class's own code."""
    if issubclass(type(value), _CONTAINERS):
        base: Any = next(base for base in _CONTAINERS if issubclass(type(value), base))
        return bool(base.__len__(value) <= CONTAINER_MAX_ITEMS)
    return not issubclass(type(value), _LASTING)


@cache
def can_count_references() -> bool:
    """Test this module on a cycle, once while it is in use and once afterwards."""

    def fail() -> BaseException:
        try:
            raise ValueError
        except ValueError as raised:
            in_cycle = raised
        return in_cycle

    if not getattr(sys, "_is_gil_enabled", lambda: True)():
        return False
    error = fail()
    if _unreachable_frames(frames_of(error)):
        return False
    frames = frames_of(error)
    del error
    return len(_unreachable_frames(frames)) == 1
