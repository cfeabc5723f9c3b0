"""Run every kind of batch operation on jobs in every state, and one operation after the other on
the same jobs. The time from submission to end is compared with the operation's floor, which
`bench.floor` measures in the same database just before, and with one plain UPDATE of as many rows.

Statistics are stale if they date from before the jobs were added. Autovacuum doesn't renew them.

CELLS="retry of,cancel of scheduled jobs real" measures the cells that contain one of the texts.
JOBS=5000 sets the number of jobs. Cells with real arguments have half as many.
"""

import asyncio
import os
import time
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass
from itertools import product
from typing import Any
from uuid import UUID, uuid4

import psycopg

from awa.batch.request.records import read
from awa.batch.run.runner import Runner
from awa.batch.submit.submit import submit
from awa.batch.submit.undo import undo
from awa.core.db.pool import connection, make_pool
from awa.core.engine.maintaining import leases
from awa.core.settings import Settings
from bench.figures import median
from bench.floor import floors_ms, update_ms
from bench.kind_cells import ARGUMENTS, CELLS, DEAD_LETTER, FLOOR, STEPS, UNDO, Cell
from bench.lines import Figure, Line, at_most
from bench.peers import AWA, BenchError
from bench.rows.engine import claim, register
from bench.rows.steps import real_arguments
from bench.statements import statement
from bench.testbed import Testbed

QUEUE = "bench"
FILL_JOBS = 1_000
EARLIER_JOBS = 20
CELL_JOBS = 10_000
SEQUENCE_JOBS = 100_000
LEAST_JOBS = 20
STATISTICS = ("stale", "fresh")
LEASE_S = 3_600
PAUSE_POLL_S = 0.005
PAUSE_TIMEOUT_S = 60
OUTCOMES = {
    "completed": "completed",
    "retryable": "retried",
    "failed": "failed",
    DEAD_LETTER: "failed",
    "cancelled": "cancelled",
    "waiting_external": "waiting",
}

Operate = Callable[[Sequence[Cell], str, int], Awaitable[list[float]]]

LINES = (
    *(
        Line(f"{name}, {args}", "kinds", f"{name}, {args} arguments", of=FLOOR)
        for cell in CELLS
        for name in cell.names
        for args in ARGUMENTS
    ),
    *(
        Line(
            f"sequence-{n}",
            "sequence",
            f"operation {n} on the same jobs: {step.names[0]}",
            of=FLOOR,
        )
        for n, step in enumerate(STEPS, 1)
    ),
    Line(
        "sequence-growth",
        "sequence",
        "of ten operations on the same jobs, the one that grows most with their number",
        (at_most(12, of="a tenth"),),
    ),
)


@dataclass(frozen=True, slots=True)
class Jobs:
    """A number of jobs in one state."""

    state: str
    count: int


def measure(testbed: Testbed) -> dict[str, Figure]:
    """Measure each cell with stale and with fresh statistics. The slower one counts."""
    figures = {}
    small = _size(testbed, CELL_JOBS, 2 * LEAST_JOBS)
    for (args, state), cells in _chosen_cells().items():
        jobs = Jobs(state, small if args == "small" else small // 2)
        with _database(testbed, args) as (url, conn):
            _outdate_statistics(conn)
            plain_ms = median([update_ms(conn, jobs.count) for _ in range(testbed.rounds)])
            seen = asyncio.run(_cells(url, conn, cells * testbed.rounds, jobs))
        for name, times in seen.items():
            floor_ms, ms = median(times[FLOOR]), [median(times[one]) for one in STATISTICS]
            note = (
                f"stale {ms[0] / floor_ms:.2f}, fresh {ms[1] / floor_ms:.2f}; "
                f"{max(ms) / plain_ms:.1f} times a plain UPDATE"
            )
            figures[f"{name}, {args}"] = Figure(max(ms), _unit(jobs.count), floor_ms, note)
        testbed.log(f"{jobs.count:,} {state} jobs with {args} arguments")
    return figures


def measure_sequence(testbed: Testbed) -> dict[str, Figure]:
    """Measure the sequence at two sizes."""
    many = _size(testbed, SEQUENCE_JOBS, 10 * LEAST_JOBS)
    seen = defaultdict(list)
    for _ in range(testbed.rounds):
        seen["small"].append(_sequence(testbed, many // 10))
        with _database(testbed, "small") as (_, conn):
            seen["plain"].append([update_ms(conn, many)])
            seen[FLOOR].append(floors_ms(conn, STEPS, many))
        seen["large"].append(_sequence(testbed, many))
    small, (plain_ms,), floors, large = (
        [median(ms) for ms in zip(*rounds, strict=True)] for rounds in seen.values()
    )
    worst = max(range(len(STEPS)), key=lambda n: large[n] / small[n])
    growth = Figure(large[worst], _unit(many), small[worst], STEPS[worst].names[0])
    return {"sequence-growth": growth} | {
        f"sequence-{number}": Figure(
            ms, _unit(many), floor_ms, f"{ms / plain_ms:.1f} times a plain UPDATE"
        )
        for number, (ms, floor_ms) in enumerate(zip(large, floors, strict=True), 1)
    }


def _size(testbed: Testbed, full: int, quick: int) -> int:
    requested = os.environ.get("JOBS", "")
    if requested and not (requested.isdecimal() and int(requested) >= LEAST_JOBS):
        raise BenchError(f"JOBS must be a number from {LEAST_JOBS} on, got {requested!r}")
    return int(requested) if requested else testbed.scaled(full, quick)


def _unit(jobs: int) -> str:
    return f"ms for {jobs:,}"


def _chosen_cells() -> dict[tuple[str, str], list[Cell]]:
    """Return the cells that CELLS selects, by arguments and state."""
    texts = [text.strip() for text in os.environ.get("CELLS", "").split(",") if text.strip()]
    lines = {
        (args, cell): " ".join(f"{name} {args}" for name in cell.names)
        for args in ARGUMENTS
        for cell in CELLS
    }
    if unknown := [text for text in texts if not any(text in line for line in lines.values())]:
        raise BenchError(f"no cell contains {unknown[0]!r}; try 'cancel of available jobs'")
    chosen = defaultdict(list)
    for (args, cell), line in lines.items():
        if not texts or any(text in line for text in texts):
            chosen[args, cell.state].append(cell)
    return chosen


async def _cells(
    url: str, conn: psycopg.Connection[Any], cells: Sequence[Cell], jobs: Jobs
) -> dict[str, dict[str, list[float]]]:
    """Return the milliseconds by operation and statistics. Each has new jobs in its own queue."""
    seen: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    async with _leading(url) as operate:
        _add_for(conn, cells[0], "first", Jobs(jobs.state, LEAST_JOBS))
        await operate(cells[0].steps, "first", LEAST_JOBS)  # fills the caches of a new connection
        for number, (statistics, cell) in enumerate(product(STATISTICS, cells)):
            queue = f"{QUEUE}{number}"
            _add_for(conn, cell, queue, jobs)
            if statistics == "fresh":
                conn.execute(statement("analyze_jobs").encode())
            floors = floors_ms(conn, cell.steps, jobs.count)
            took = await operate(cell.steps, queue, jobs.count)
            for name, floor_ms, ms in zip(cell.names, floors, took, strict=True):
                seen[name][FLOOR].append(floor_ms)
                seen[name][statistics].append(ms)
    return seen


def _sequence(testbed: Testbed, jobs: int) -> list[float]:
    async def run(url: str) -> list[float]:
        async with _leading(url) as operate:
            return await operate(STEPS, QUEUE, jobs)

    with _database(testbed, "small") as (url, conn):
        _add(conn, QUEUE, Jobs("available", jobs))
        conn.execute(statement("analyze").encode())
        return asyncio.run(run(url))


@contextmanager
def _database(testbed: Testbed, args: str) -> Iterator[tuple[str, psycopg.Connection[Any]]]:
    """Yield a new database whose jobs get these arguments."""
    with testbed.fresh(AWA) as url, testbed.connect(url) as conn:
        conn.execute(statement("keep_statistics").encode())
        conn.execute(statement("payloads").encode())
        texts = ['{"n": 1}'] if args == "small" else real_arguments()
        conn.execute(statement("payloads_fill").encode(), {"args": texts})
        yield url, conn


def _outdate_statistics(conn: psycopg.Connection[Any]) -> None:
    """Make statistics that know only a few jobs."""
    for state in ("scheduled", "failed", "available"):
        _add(conn, "earlier", Jobs(state, EARLIER_JOBS))
    conn.execute(statement("analyze").encode())


def _add_for(conn: psycopg.Connection[Any], cell: Cell, queue: str, jobs: Jobs) -> None:
    """Add jobs that the operation of a cell changes."""
    _add(conn, queue, jobs)
    if cell.kind == "set_concurrency":
        conn.execute(statement("give_keys").encode(), {"queue": queue})


def _add(conn: psycopg.Connection[Any], queue: str, jobs: Jobs) -> None:
    runtime_id, state = register(conn), jobs.state
    if state == DEAD_LETTER:
        conn.execute(statement("keep_dead_letters").encode(), {"queue": queue})
    for first in range(0, jobs.count, FILL_JOBS):
        count = min(FILL_JOBS, jobs.count - first)
        params = {"queue": queue, "jobs": count, "state": state}
        conn.execute(statement("enqueue_tagged").encode(), params)
        if state in {"available", "scheduled"}:
            continue
        claimed, _ = claim(conn, queue, count, runtime_id)
        if state in OUTCOMES:
            _, lanes, claims, seqs, _ = map(list, zip(*claimed, strict=True))
            params = {"lanes": lanes, "claims": claims, "seqs": seqs}
            params |= {"runtime_id": runtime_id, "outcome": OUTCOMES[state]}
            conn.execute(statement("end_alike").encode(), params)


@asynccontextmanager
async def _leading(url: str) -> AsyncIterator[Operate]:
    """Yield a function that runs operations with the leader's runner, and returns their times."""
    holder, stop = uuid4(), asyncio.Event()
    async with make_pool(url, max_size=2) as pool, connection(pool) as conn:
        lease = await leases.take(conn, leases.LEASE_NAME, holder, ttl_s=LEASE_S)
        runner = Runner(pool, leases.LeaseGuard(holder, lease.fence), Settings())
        await runner.step()

        async def run_to_end(operation_id: UUID) -> tuple[dict[str, Any], float]:
            """Return the operation and when it ended. An erasure pauses before its last phase."""
            deadline_s = time.monotonic() + PAUSE_TIMEOUT_S
            while True:
                while await runner.guarded_step(stop):
                    deadline_s = time.monotonic() + PAUSE_TIMEOUT_S
                idle_s = time.monotonic()
                operation = await read.get(conn, operation_id)
                if operation["state"] != "running" or idle_s > deadline_s:
                    return operation, idle_s
                await asyncio.sleep(PAUSE_POLL_S)

        async def operate(steps: Sequence[Cell], queue: str, jobs: int) -> list[float]:
            took: list[float] = []
            ended: dict[str, Any] = {}
            for step in steps:
                began = time.monotonic()
                if step.kind == UNDO:
                    submitted = await undo(conn, ended["id"])
                else:
                    submitted = await submit(conn, step.kind, step.filter(queue), step.spec)
                ended, ended_s = await run_to_end(submitted["id"])
                took.append(1000 * (ended_s - began))
                if (ended["state"], ended["processed"]) != ("completed", jobs - step.kept_jobs):
                    raise BenchError(f"{step.names[0]} ended so: {ended}")
            return took

        yield operate
