"""Move all waiting jobs of a queue with a batch operation: speed, evenness, and the effect on other
jobs.

The rate covers the whole operation including its scan. The maintenance leader and the worker of the
other queue run in separate processes.
"""

import time
from dataclasses import dataclass
from itertools import pairwise
from statistics import harmonic_mean
from typing import Any

from bench.figures import median, percentile, rate
from bench.lines import Figure, Line, at_least, at_most
from bench.peers import AWA, BenchError, run, running
from bench.rows.engine import enqueue
from bench.rows.steps import WARM_UP_JOBS
from bench.statements import statement
from bench.testbed import Testbed

QUEUE = "bench"
OTHER = "other"
RATE = 100
SCAN_MAX_S = 120
POLL_S = 0.05
UPDATES_PER_MOVE = 2

LINES = (
    Line("move-rate", "move", "move a million jobs", (at_least(0.25, of="plain UPDATE"),)),
    Line("move-chunk", "move", "during that move: p99 duration of a chunk"),
    Line(
        "move-pickup-p50",
        "move",
        "during that move: median pickup latency of another queue",
        (at_most(2, of="without the operation"),),
    ),
    Line(
        "move-pickup",
        "move",
        "during that move: p99 pickup latency of another queue",
        (at_most(2, of="without the operation"),),
    ),
    Line("move-pause", "move", "during that move: longest time between two chunks"),
)


@dataclass(frozen=True, slots=True)
class Moved:
    """The results of a move."""

    jobs_per_s: float
    chunks_ms: list[float]


@dataclass(frozen=True, slots=True)
class UnderLoad:
    """Pickup latencies of the other queue with and without the operation."""

    alone_ms: list[float]
    scanning_ms: list[float]
    moving_ms: list[float]
    longest_pause_ms: float


def measure(testbed: Testbed) -> dict[str, Figure]:
    """Measure a move, a plain UPDATE, and a move while another queue runs."""
    million = testbed.scaled(1_000_000, 1_200)
    # In turns, because the speed of a shared machine varies every few seconds.
    moves, updates = [], [_update_rate(testbed, million)]
    for _ in range(testbed.rounds):
        moves.append(_move(testbed, million))
        updates += [_update_rate(testbed, million) for _ in range(UPDATES_PER_MOVE)]
    large = harmonic_mean([moved.jobs_per_s for moved in moves])
    plain = harmonic_mean(updates)
    loaded = [_under_load(testbed, million) for _ in range(testbed.rounds)]
    chunks = [ms for moved in moves for ms in moved.chunks_ms]
    spread = f"median {median(chunks):.0f}, longest {max(chunks):.0f} ms, {len(chunks)} chunks"
    return {
        "move-rate": Figure(large, "jobs/s", plain),
        "move-chunk": Figure(percentile(chunks, 0.99), "ms", note=spread),
        "move-pickup-p50": _latency(loaded, 0.5),
        "move-pickup": _latency(loaded, 0.99),
        "move-pause": Figure(max(one.longest_pause_ms for one in loaded), "ms"),
    }


def _latency(rounds: list[UnderLoad], share: float) -> Figure:
    """Return a percentile of the pickups during the scan or the changes, whichever is worse."""
    alone = median([percentile(one.alone_ms, share) for one in rounds])
    scanning = median([percentile(one.scanning_ms, share) for one in rounds])
    moving = median([percentile(one.moving_ms, share) for one in rounds])
    note = f"{scanning:.1f} during the scan, {moving:.1f} during the chunks"
    return Figure(max(scanning, moving), "ms", alone, note)


def _move(testbed: Testbed, jobs: int) -> Moved:
    with testbed.fresh(AWA) as url:
        _load(testbed, url, jobs)
        with running(AWA, "maintain", url) as leader:
            leader.event("ready")
            moved = _complete(run(AWA, "move", url), jobs)
            chunks_ms: list[float] = leader.finish()["chunks_ms"]
    testbed.log(f"{jobs:,} jobs moved")
    return Moved(rate(jobs, moved["seconds"]), chunks_ms)


def _under_load(testbed: Testbed, jobs: int) -> UnderLoad:
    """Measure pickups of another queue alone, during the scan, and during the changes."""
    count = testbed.scaled(1_000, 40) + WARM_UP_JOBS
    with testbed.fresh(AWA) as url:
        _load(testbed, url, jobs)
        with running(AWA, "maintain", url) as leader:
            leader.event("ready")
            alone = _pickups(url, count)
            with running(AWA, "move", url) as operation:
                operation.event("submitted")
                scanning = _pickups(url, count // 2 + WARM_UP_JOBS)
                _wait_until_it_moves(testbed, url)
                changing = _pickups(url, count)
            ends_s = leader.finish()["ends_s"]
    p99 = [percentile(waits, 0.99) for waits in (alone, scanning, changing)]
    testbed.log("pickup p99 alone {:.1f}, scanning {:.1f}, moving {:.1f} ms".format(*p99))
    return UnderLoad(
        alone,
        scanning,
        changing,
        max((after - before for before, after in pairwise(ends_s)), default=0.0) * 1000,
    )


def _wait_until_it_moves(testbed: Testbed, url: str) -> None:
    deadline = time.monotonic() + SCAN_MAX_S
    while not testbed.value(url, "items_processed"):
        if time.monotonic() > deadline:
            raise BenchError(f"the operation has moved nothing after {SCAN_MAX_S} s")
        time.sleep(POLL_S)


def _pickups(url: str, count: int) -> list[float]:
    with running(AWA, "listen", url, count=count, queue=OTHER, worker_only=True) as worker:
        worker.event("ready")
        run(AWA, "produce", url, count=count, rate=RATE, queue=OTHER)
        seen: list[float] = worker.result()["latencies_ms"]
    return seen[WARM_UP_JOBS:]


def _load(testbed: Testbed, url: str, jobs: int) -> None:
    with testbed.connect(url) as connection:
        enqueue(connection, QUEUE, jobs)
        connection.execute(statement("analyze").encode())
    testbed.settle()


def _complete(moved: dict[str, Any], jobs: int) -> dict[str, Any]:
    """Return the result if every job was moved. Otherwise it isn't valid."""
    if moved["processed"] != jobs:
        raise BenchError(f"the move of {jobs:,} jobs is incomplete: {moved}")
    return moved


def _update_rate(testbed: Testbed, rows: int) -> float:
    with testbed.fresh(AWA) as url, testbed.connect(url) as connection:
        connection.execute(statement("plain_jobs").encode())
        connection.execute(statement("plain_insert").encode(), {"jobs": rows})
        connection.execute(statement("analyze").encode())
        began = time.monotonic()
        connection.execute(statement("plain_update").encode())
        return rate(rows, time.monotonic() - began)
