"""Claims and look-ups with a backlog of ten million jobs, compared with 100,000."""

import asyncio
import random
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import awa
from bench.figures import in_turns, median, rate
from bench.lines import Figure, Line, at_least
from bench.peers import AWA
from bench.rows.engine import claim, complete, enqueue, register
from bench.statements import statement
from bench.testbed import Testbed

QUEUE = "bench"
CLAIM_JOBS = 500
LOOK_UPS = 200

LINES = (
    Line(
        "backlog",
        "backlog",
        "claim rate with a backlog of 10 million",
        (at_least(0.8, of="100,000"),),
    ),
    Line("get-job", "backlog", "look-up of a job by id among 10 million, median"),
)


def measure(testbed: Testbed) -> dict[str, Figure]:
    """Make single claims from both backlogs alternately, then look up jobs in the large one."""
    small, large = testbed.scaled(100_000, 2_000), testbed.scaled(10_000_000, 20_000)
    claims = small // 2 // CLAIM_JOBS
    with testbed.fresh(AWA) as url, testbed.fresh(AWA, "beside") as beside:
        _load(testbed, url, large)
        _load(testbed, beside, small)
        with _claimer(testbed, url) as of_large, _claimer(testbed, beside) as of_small:
            seen = in_turns(claims, {"large": of_large, "small": of_small})
        look_ups_ms = asyncio.run(_look_ups(url, _ids(testbed, url, large)))
    return {
        "backlog": Figure(median(seen["large"]), "jobs/s", median(seen["small"])),
        "get-job": Figure(
            median(look_ups_ms), "ms", note=f"slowest of {LOOK_UPS}: {max(look_ups_ms):.1f} ms"
        ),
    }


def _load(testbed: Testbed, url: str, jobs: int) -> None:
    with testbed.connect(url) as connection:
        enqueue(connection, QUEUE, jobs)
        connection.execute(statement("analyze").encode())
    testbed.log(f"{jobs:,} jobs stored")


@contextmanager
def _claimer(testbed: Testbed, url: str) -> Iterator[Callable[[], float]]:
    """Yield a function that claims once and returns the jobs per second. It then completes them."""
    with testbed.connect(url) as connection:
        runtime_id = register(connection)

        def claim_rate() -> float:
            found, took_s = claim(connection, QUEUE, CLAIM_JOBS, runtime_id)
            complete(connection, found, runtime_id)
            return rate(len(found), took_s)

        yield claim_rate


def _ids(testbed: Testbed, url: str, jobs: int) -> list[int]:
    """Return ids from the whole table, including completed jobs."""
    newest = int(testbed.value(url, "newest_job"))
    return [newest - random.randrange(jobs) for _ in range(LOOK_UPS)]


async def _look_ups(url: str, ids: list[int]) -> list[float]:
    """Return the duration of each look-up through the client in milliseconds."""
    seen = []
    async with awa.AsyncClient(url) as client:
        await client.get_job(ids[0])
        for job_id in ids:
            began = time.monotonic()
            await client.get_job(job_id)
            seen.append((time.monotonic() - began) * 1000)
    return seen
