"""Find a handler's processes, and wait until they have ended."""

import asyncio
from typing import Any

import awa
from tests.fixtures.processes import is_alive


async def pids_of(client: awa.AsyncClient, job: awa.Job[Any]) -> list[str]:
    """Wait for the handler's last progress, which names its processes."""
    while True:
        progress = (await client.get_job(job.id)).progress
        if progress and progress["percent"] == 50:
            return str(progress["message"]).split()
        await asyncio.sleep(0.02)


async def gone(pids: list[str]) -> None:
    while any(map(is_alive, pids)):  # noqa: ASYNC110
        await asyncio.sleep(0.02)
