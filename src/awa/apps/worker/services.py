"""Keep the asyncio tasks of a worker running, and end them."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

from awa.apps.worker.exceptions import only_exceptions
from awa.core.logs import Log

RESTART_S: Final = 1.0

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
