"""The application of the README, and a task without work, for `awa worker run`."""

from typing import Any

import awa

client = awa.AsyncClient()


@client.task(queue="email")
async def send_email(to: str, subject: str) -> None:
    """Print instead of sending."""
    print(f"Sending {subject!r} to {to}")


@client.task(dict, kind="noop", queue="bench")
async def noop(job: awa.Job[dict[str, Any]]) -> None:
    """Do nothing."""
