"""Notice when the application's code has left something behind in the asyncio task that ran it.

A task per job would cost more than the rest of a small job, so tasks are reused. But a timer such
as `loop.call_later(1, asyncio.current_task().cancel)` would then cancel another job. Whatever can
reach a task later holds a reference to it, so a task is reused only if it has gained none.
"""

import asyncio
from contextvars import copy_context
from sys import getrefcount
from typing import Final
from weakref import getweakrefcount

_UNKNOWN: Final = (0, 0)


class ReusedTask:
    """The asyncio task that creates this object."""

    __slots__ = ("_context", "_references", "task")

    def __init__(self) -> None:
        task = asyncio.current_task()
        assert task is not None
        self.task = task
        self._context = copy_context()
        self._references = _UNKNOWN

    def is_untouched(self) -> bool:
        """Return whether the task may run other code. Call it before each use, from one place."""
        task = self.task
        references = getrefcount(task), getweakrefcount(task)
        if self._references is _UNKNOWN:
            self._references = references
        # Before Python 3.13, `uncancel` leaves a cancellation pending that wasn't delivered yet.
        if references != self._references or task.cancelling() or task._must_cancel:  # type: ignore[attr-defined]
            return False
        try:
            return self._context == copy_context()
        except Exception:  # values that can't be compared
            return False
