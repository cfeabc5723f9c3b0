"""`awa bench`: measure this database and this machine, in less than a minute.

The jobs do nothing and use a queue of their own. Retention removes them like any others. `make
bench` compares Awa with other queues.
"""

import asyncio
import time
from typing import Annotated, Any, Final

import typer

from awa.apps.client.client import AsyncClient
from awa.core.engine.inserting.enqueue import enqueue_many
from awa.core.job import Job
from awa.core.tasks.prepare import NewJob
from awa.toolkit.cli.output import Column
from awa.toolkit.cli.progress import progress
from awa.toolkit.cli.session import Session, require_choice, run_in_turn

QUEUE: Final = "awa-bench"
KIND: Final = "awa_bench.nothing"
CHUNK_JOBS: Final = 1_000
POLL_INTERVAL_S: Final = 0.05

_COLUMNS: Final = (
    Column("what", "WHAT", plain=True),
    Column("jobs", "JOBS", right=True),
    Column("seconds", "SECONDS", right=True),
    Column("rate_per_s", "JOBS/S", right=True),
)


def bench(
    context: typer.Context,
    *,
    jobs: Annotated[int, typer.Option(help="Number of jobs.", min=1, max=10_000_000)] = 20_000,
    args_bytes: Annotated[
        int, typer.Option(help="Size of each job's arguments.", min=2, max=1_000_000)
    ] = 40,
    width: Annotated[
        int, typer.Option(help="Number of jobs that run at once.", min=1, max=10_000)
    ] = 1_000,
) -> None:
    """Measure how fast empty jobs are enqueued and run, in the queue awa-bench."""
    require_choice(context)
    run_in_turn(context, lambda session: _bench(session, jobs, args_bytes, width), AsyncClient)


async def _bench(session: Session[AsyncClient], jobs: int, args_bytes: int, width: int) -> None:
    session.if_interrupted = (
        f"Interrupted. The queue {QUEUE} may still contain jobs. To cancel them: awa bulk cancel "
        f"queue:{QUEUE}"
    )
    phases = [await _enqueue(session, jobs, args_bytes), await _drain(session, jobs, width)]
    session.out.listing(phases, _COLUMNS, empty="")


async def _enqueue(session: Session[AsyncClient], jobs: int, args_bytes: int) -> dict[str, Any]:
    job = NewJob(_args(args_bytes), {"kind": KIND, "queue": QUEUE})
    began = time.perf_counter()
    enqueued = 0
    with progress(session.out, "Enqueueing", jobs, "jobs") as bar:
        while enqueued < jobs:
            chunk = [job] * min(CHUNK_JOBS, jobs - enqueued)
            async with session.connection() as conn:
                enqueued += len(await enqueue_many(conn, chunk))
            bar.at(enqueued)
    return _measured("bulk enqueue", jobs, began)


async def _drain(session: Session[AsyncClient], jobs: int, width: int) -> dict[str, Any]:
    handled = 0

    async def nothing(job: Job[dict[str, Any]]) -> None:
        nonlocal handled
        handled += 1

    session.client.task(dict, kind=KIND)(nothing)
    began = time.perf_counter()
    await session.client.start([(QUEUE, width)], roles=["worker"])
    try:
        with progress(session.out, "Draining", jobs, "jobs") as bar:
            while handled < jobs:
                await asyncio.sleep(POLL_INTERVAL_S)
                bar.at(handled)
    finally:
        # Included in the time, because it returns when every completion is stored.
        await session.client.shutdown()
    return _measured("claim, run, complete", jobs, began)


def _args(size: int) -> bytes:
    frame = b'{"x":""}'
    return b'{"x":"' + b"x" * max(size - len(frame), 0) + b'"}'


def _measured(phase: str, jobs: int, began: float) -> dict[str, Any]:
    seconds = time.perf_counter() - began
    rate = round(jobs / seconds)
    return {"what": phase, "jobs": jobs, "seconds": round(seconds, 3), "rate_per_s": rate}
