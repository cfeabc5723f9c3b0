"""The jobs of the row `flood`, for every system. Like `protocol`, it needs no packages."""

import asyncio
import random
import time
from pathlib import Path

QUEUE = "mail"
NEWSLETTER = "newsletter"
RESET = "reset"
RESETS = 20
TENANTS = 100
SLOTS = 10  # Awa's default
JOB_RANGE_S = (0.05, 0.15)


async def send(records: str, kind: str) -> None:
    """Note the start of a job in the folder `records`, and take as long as an e-mail does."""
    with Path(records, kind).open("a") as starts:  # noqa: ASYNC230 - a thread would add a delay
        starts.write(f"{time.monotonic()}\n")
    await asyncio.sleep(random.uniform(*JOB_RANGE_S))


def starts_of(records: str, kind: str) -> list[float]:
    """Return when the jobs of a kind have started."""
    path = Path(records, kind)
    complete_lines = path.read_text().split("\n")[:-1] if path.exists() else []
    return [float(line) for line in complete_lines]
