"""End the tasks of an object that nobody has closed, without asyncio's reports about them.

If asyncio stops reading `_log_destroy_pending`, those reports appear again, and nothing else
changes.
"""

import asyncio
from collections.abc import Collection
from contextlib import suppress
from typing import Any


def abandon(tasks: Collection[asyncio.Task[Any]], loop: asyncio.AbstractEventLoop) -> None:
    """Cancel tasks, even if their event loop never runs again. Any thread may call it."""
    if not tasks:
        return
    # Before Python 3.12, waiting for an event with a time limit takes a second task.
    waits = [task for task in asyncio.all_tasks(loop) if _waits_for_event(task)]
    for task in (*tasks, *waits):
        task._log_destroy_pending = False  # type: ignore[attr-defined]
        with suppress(RuntimeError):  # the loop is closed
            if loop.is_closed():
                task.get_coro().close()
            elif task in tasks:
                loop.call_soon_threadsafe(task.cancel)


def _waits_for_event(task: asyncio.Task[Any]) -> bool:
    return getattr(task.get_coro(), "__qualname__", None) == asyncio.Event.wait.__qualname__
