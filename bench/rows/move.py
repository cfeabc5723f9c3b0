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

from bench.arena import Arena
from bench.figures import median, percentile, rate
from bench.peers import AWA, AWA_PG, BenchError, run, running
from bench.rows.engine import enqueue
from bench.rows.latency import RATE, WARM_UP_JOBS
from bench.rows.steps import fill
from bench.statements import statement
from bench.wanted import Figure

QUEUE = "bench"
OTHER = "other"
SCAN_MAX_S = 120
LOOK_S = 0.05
UPDATES_PER_MOVE = 2


@dataclass(frozen=True, slots=True)
class Moved:
    """The results of a move."""

    rows_a_second: float
    chunks_ms: list[float]


@dataclass(frozen=True, slots=True)
class UnderLoad:
    """Pickup latencies of the other queue with and without the operation, and the operation's
    speed.
    """

    alone_ms: list[float]
    scanning_ms: list[float]
    moving_ms: list[float]
    rows_a_second: float
    longest_pause_ms: float


def measure(arena: Arena) -> dict[str, Figure]:
    """Measure three sizes, a plain UPDATE, a move under load, and the move of awa-pg."""
    few, many = arena.scaled(10_000, 300), arena.scaled(100_000, 600)
    million = arena.scaled(1_000_000, 1_200)
    small = median([_move(arena, few).rows_a_second for _ in range(arena.rounds)])
    middle = _move(arena, many)
    # In turns, because the speed of a shared machine varies every few seconds.
    moves, updates = [], [_update_rate(arena, million)]
    for _ in range(arena.rounds):
        moves.append(_move(arena, million))
        updates += [_update_rate(arena, million) for _ in range(UPDATES_PER_MOVE)]
    large = harmonic_mean([moved.rows_a_second for moved in moves])
    plain = harmonic_mean(updates)
    loaded = [_under_load(arena, million) for _ in range(arena.rounds)]
    by_size = f"{few:,}: {small:,.0f}, {many:,}: {middle.rows_a_second:,.0f} rows/s"
    chunks = [ms for moved in moves for ms in moved.chunks_ms]
    spread = f"median {median(chunks):.0f}, longest {max(chunks):.0f} ms, {len(chunks)} chunks"
    return {
        "move-rate": Figure(large, "rows/s", plain, by_size),
        "move-flat": Figure(large, "rows/s", small),
        "move-chunk": Figure(percentile(chunks, 0.99), "ms", note=spread),
        "move-pickup-p50": _latency(loaded, 0.5),
        "move-pickup": _latency(loaded, 0.99),
        "move-pause": Figure(max(one.longest_pause_ms for one in loaded), "ms"),
        "move-awa-pg": Figure(
            median([one.rows_a_second for one in loaded]), "rows/s", _peer_rate(arena)
        ),
    }


def _latency(rounds: list[UnderLoad], share: float) -> Figure:
    """Return a percentile of the pickups during the scan or the changes, whichever is worse."""
    alone = median([percentile(one.alone_ms, share) for one in rounds])
    scanning = median([percentile(one.scanning_ms, share) for one in rounds])
    moving = median([percentile(one.moving_ms, share) for one in rounds])
    note = f"{scanning:.1f} during the scan, {moving:.1f} during the chunks"
    return Figure(max(scanning, moving), "ms", alone, note)


def _move(arena: Arena, jobs: int) -> Moved:
    with arena.fresh(AWA) as url:
        _load(arena, url, jobs)
        with running(AWA, "maintain", url) as leader:
            leader.event("ready")
            moved = _complete(run(AWA, "move", url), jobs)
            chunks_ms: list[float] = leader.finish()["chunks_ms"]
    arena.say(f"{jobs:,} jobs moved")
    return Moved(rate(jobs, moved["seconds"]), chunks_ms)


def _under_load(arena: Arena, jobs: int) -> UnderLoad:
    """Measure pickups of another queue alone, during the scan, and during the changes."""
    count = arena.scaled(1_000, 40) + WARM_UP_JOBS
    with arena.fresh(AWA) as url:
        _load(arena, url, jobs)
        with running(AWA, "maintain", url) as leader:
            leader.event("ready")
            alone = _pickups(url, count)
            with running(AWA, "move", url) as operation:
                operation.event("submitted")
                scanning = _pickups(url, count // 2 + WARM_UP_JOBS)
                _wait_until_it_moves(arena, url)
                began_s, before = time.monotonic(), arena.value(url, "items_processed")
                changing = _pickups(url, count)
                moved = arena.value(url, "items_processed") - before
                seconds = time.monotonic() - began_s
            ends_s = leader.finish()["ends_s"]
    p99 = [percentile(waits, 0.99) for waits in (alone, scanning, changing)]
    arena.say("pickup p99 alone {:.1f}, scanning {:.1f}, moving {:.1f} ms".format(*p99))
    return UnderLoad(
        alone,
        scanning,
        changing,
        rate(moved, seconds),
        max((after - before for before, after in pairwise(ends_s)), default=0.0) * 1000,
    )


def _wait_until_it_moves(arena: Arena, url: str) -> None:
    give_up = time.monotonic() + SCAN_MAX_S
    while not arena.value(url, "items_processed"):
        if time.monotonic() > give_up:
            raise BenchError(f"the operation has moved nothing after {SCAN_MAX_S} s")
        time.sleep(LOOK_S)


def _pickups(url: str, count: int) -> list[float]:
    with running(AWA, "listen", url, count=count, queue=OTHER, worker_only=True) as worker:
        worker.event("ready")
        run(AWA, "produce", url, count=count, rate=RATE, queue=OTHER)
        seen: list[float] = worker.result()["latencies_ms"]
    return seen[WARM_UP_JOBS:]


def _load(arena: Arena, url: str, jobs: int) -> None:
    with arena.connect(url) as connection:
        enqueue(connection, QUEUE, jobs)
        connection.execute(statement("analyze").encode())
    arena.settle()


def _complete(moved: dict[str, Any], jobs: int) -> dict[str, Any]:
    """Return the result if every job was moved. Otherwise it isn't valid."""
    if moved["processed"] != jobs:
        raise BenchError(f"the move of {jobs:,} jobs ended so: {moved}")
    return moved


def _update_rate(arena: Arena, rows: int) -> float:
    with arena.fresh(AWA) as url, arena.connect(url) as connection:
        connection.execute(statement("plain_jobs").encode())
        connection.execute(statement("plain_insert").encode(), {"jobs": rows})
        connection.execute(statement("analyze").encode())
        began = time.monotonic()
        connection.execute(statement("plain_update").encode())
        return rate(rows, time.monotonic() - began)


def _peer_rate(arena: Arena) -> float:
    jobs = arena.scaled(2_000, 50)
    with arena.fresh(AWA_PG) as url:
        fill(url, AWA_PG, jobs)
        moved = run(AWA_PG, "move", url, lead=True)
    arena.say(f"awa-pg moved {moved['processed']:,} of {jobs:,} in {moved['seconds']:.0f} s")
    return rate(moved["processed"], moved["seconds"])
