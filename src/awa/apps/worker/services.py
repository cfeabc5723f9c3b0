"""Keep the asyncio tasks of a worker running, and end them."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Final

from awa.apps.worker.exceptions import only_exceptions
from awa.core.logs import Log

RESTART_S: Final = 1.0
CANCEL_AGAIN_S: Final = 0.2

log = Log("awa.worker")


async def kept_alive(name: str, run: Callable[[], Awaitable[None]]) -> None:
    """Run until it returns. After an unexpected error, log it and start again."""
    while True:
        try:
            with only_exceptions():
                await run()
            return
        except Exception:
            log.exception("%s failed unexpectedly, restarting in %g s", name, RESTART_S)
            await asyncio.sleep(RESTART_S)


async def end_tasks(tasks: Sequence[asyncio.Task[Any]], timeout_s: float) -> None:
    """Wait for tasks to end, then cancel them.

    Cancel repeatedly if necessary: the pool ignores a cancellation that arrives together with the
    connection that it waited for.
    """
    late = set(tasks)
    if late:
        _, late = await asyncio.wait(late, timeout=max(timeout_s, 0.0))
    while late:
        for task in late:
            task.cancel()
        _, late = await asyncio.wait(late, timeout=CANCEL_AGAIN_S)
