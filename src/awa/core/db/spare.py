"""Values by event loop."""

import asyncio
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")


def for_this_loop(values: dict[asyncio.AbstractEventLoop, T], create: Callable[[], T]) -> T:
    """Return the value for the running event loop. Adding one removes those of closed loops."""
    loop = asyncio.get_running_loop()
    if loop not in values:
        for other in list(values):
            if other.is_closed():
                values.pop(other, None)
        values[loop] = create()
    return values[loop]
