"""A healthy and a crashing kind. Each handler appends the time to the file of its kind."""

import asyncio
import os
import time
from pathlib import Path

import awa

HANDLER_S = 0.05

client = awa.AsyncClient()


def _note(kind: str) -> None:
    with Path(os.environ["BENCH_RECORDS"], kind).open("a") as file:
        print(time.time(), file=file)


@client.task(kind="healthy", queue="mail")
async def healthy() -> None:
    """Wait, as for a service."""
    await asyncio.sleep(HANDLER_S)
    _note("healthy")


@client.task(kind="crashing", queue="images")
async def crashing() -> None:
    """End the process."""
    _note("crashing")
    os._exit(1)
