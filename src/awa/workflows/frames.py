"""Find out what a suspended coroutine waits in. asyncio has no public way to ask that."""

from __future__ import annotations

import asyncio
import gc
from collections.abc import Hashable, Iterator
from types import FrameType, MethodType
from typing import Any, Final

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
    found: dict[asyncio.Timeout, None] = {}
    for suspended, _ in _awaiting(coroutine):
        # A frame keeps the `__aexit__` of each open block. Since Python 3.14, it isn't bound.
        held = gc.get_referents(suspended)
        for value, following in zip(held, [*held[1:], None], strict=True):
            if type(value) is MethodType and type(value.__self__) is asyncio.Timeout:
                found[value.__self__] = None
            for method, owner in ((value, following), (following, value)):
                if method is asyncio.Timeout.__aexit__ and type(owner) is asyncio.Timeout:
                    found[owner] = None
    return list(found)


def primitive_of(coroutine: Any, future: object) -> Hashable | None:
    """Return the line in which a coroutine waits for other branches: that of a lock, a semaphore,
    an event, a condition, a queue or a bare future. Each line is woken in order.

    Returns None for a wait that time or I/O ends.
    """
    if type(future) is not asyncio.Future:
        return None
    frames = [frame for _, frame in _awaiting(coroutine)]
    modules = [str(frame.f_globals.get("__name__")) for frame in frames]
    if modules[-1] in _PRIMITIVES and "asyncio.tasks" not in modules:  # which has `wait_for`
        return id(frames[-1].f_locals.get("self")), frames[-1].f_code
    own = next((name for name in modules if not name.startswith("awa.workflows.")), None)
    return future if modules[-1] == own and not getattr(future, "_callbacks", None) else None
