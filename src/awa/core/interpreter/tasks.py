"""Notice when the application's code has left something behind in the asyncio task that ran it.

A task per job would cost more than the rest of a small job, so tasks are reused. But a timer such
as `loop.call_later(1, asyncio.current_task().cancel)` would then cancel another job. Whatever can
reach a task later holds a reference to it, so a task is reused only if it has gained none. If the
interpreter's reference counts don't show that, each job gets a new task.
"""

import asyncio
import sys
from collections.abc import Callable
from contextvars import copy_context
from functools import cache
from typing import Final
from weakref import getweakrefcount

_UNKNOWN: Final = (0, 0)

_count_references: Callable[[object], int] = getattr(sys, "getrefcount", lambda _: 0)


class ReusedTask:
    """The asyncio task that creates this object."""

    __slots__ = ("_context", "_references", "task")

    def __init__(self) -> None:
        task = asyncio.current_task()
        assert task is not None
        self.task = task
        self._context = copy_context()
        self._references: tuple[int, int] | None = _UNKNOWN

    def is_untouched(self) -> bool:
        """Return whether the task may run other code. Call it before each use, from one place."""
        task = self.task
        references = _count_references(task), getweakrefcount(task)
        if references != self._references:
            if self._references is not _UNKNOWN:
                return False
            # No later count equals None, so the first use is then the only one.
            self._references = references if _can_be_watched(type(task)) else None
        if task.cancelling():
            return False
        try:
            return self._context == copy_context()
        except Exception:  # values that can't be compared
            return False


@cache
def _can_be_watched(kind: type) -> bool:
    """Return whether the current task, of this class, shows what code has left behind in it."""
    task = asyncio.current_task()
    holders: list[object] = []
    before = _count_references(task)
    holders.append(task)
    return _count_references(task) == before + 1
