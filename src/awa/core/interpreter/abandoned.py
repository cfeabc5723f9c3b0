"""End the tasks of an object that nobody has closed, without asyncio's reports about them.

If asyncio stops reading `_log_destroy_pending`, those reports appear again, and nothing else
changes.
"""

import asyncio
import threading
from collections.abc import Collection
from contextlib import suppress
from typing import Any


def abandon(tasks: Collection[asyncio.Task[Any]], loop: asyncio.AbstractEventLoop) -> None:
    """Cancel tasks, even if their event loop never runs again. Any thread may call it."""
    if not tasks:
        return
    # Before Python 3.12, waiting for an event with a time limit takes a second task.
    waits = [task for task in asyncio.all_tasks(loop) if _waits_for_event(task)]
    is_over = loop.is_closed() or not threading.main_thread().is_alive()
    for task in (*tasks, *waits):
        task._log_destroy_pending = False  # type: ignore[attr-defined]
        with suppress(RuntimeError):  # the loop is closed
            if loop.is_running():
                if task in tasks:
                    loop.call_soon_threadsafe(task.cancel)
            elif task in tasks or is_over:
                task.add_done_callback(_ignore_result)  # it fails if the loop runs again
                task.get_coro().close()


def _ignore_result(task: asyncio.Task[Any]) -> None:
    if not task.cancelled():
        task.exception()


def _waits_for_event(task: asyncio.Task[Any]) -> bool:
    return getattr(task.get_coro(), "__qualname__", None) == asyncio.Event.wait.__qualname__
