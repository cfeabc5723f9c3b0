"""Keep a task's cancellation from leaving a transaction open on the program's connection."""

import asyncio
from collections.abc import AsyncIterator, Awaitable
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager, suppress
from time import monotonic
from typing import Final

# How long a cancellation waits for a statement such as BEGIN or ROLLBACK, which takes a round trip.
DELAY_MAX_S: Final = 1.0


@asynccontextmanager
async def shielded(transaction: AbstractAsyncContextManager[object]) -> AsyncIterator[None]:
    """Run a block in a transaction, whose beginning and end a cancellation doesn't interrupt.

    The block itself can be cancelled. A cancel scope of anyio, as in Starlette, would then cancel
    the rollback too.
    """
    stack = AsyncExitStack()
    try:
        await _finish(stack.enter_async_context(transaction))
        yield
    except BaseException as error:
        await _finish(stack.__aexit__(type(error), error, error.__traceback__))
        raise
    await _finish(stack.aclose())


async def _finish(step: Awaitable[object]) -> None:
    """Await a step, and raise a cancellation only after the step has ended or taken too long."""
    running = asyncio.ensure_future(step)
    try:
        await asyncio.shield(running)
    except asyncio.CancelledError:
        until_s = monotonic() + DELAY_MAX_S
        while not running.done() and (left_s := until_s - monotonic()) > 0:
            with suppress(asyncio.CancelledError):  # the first one is raised below
                await asyncio.wait([running], timeout=left_s)
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)
        raise
