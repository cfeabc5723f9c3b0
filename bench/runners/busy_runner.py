"""Handlers that compute, for `awa worker run`."""

import asyncio
import time

import awa

client = awa.AsyncClient()


def _compute(seconds: float) -> None:
    until_s = time.thread_time() + seconds
    while time.thread_time() < until_s:
        pass


@client.task(kind="async", queue="work")
async def on_the_event_loop(seconds: float) -> None:
    """Compute without letting the event loop run."""
    _compute(seconds)
    await asyncio.sleep(0)


@client.task(kind="sync", queue="work")
def in_a_thread(seconds: float) -> None:
    """Compute while holding Python's global lock."""
    _compute(seconds)
