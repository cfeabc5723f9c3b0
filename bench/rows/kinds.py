"""Run every kind of batch operation on jobs in every state, and one operation after the other on
the same jobs. The time from submission to end is compared with one plain UPDATE of as many rows.

Statistics are stale if they date from before the jobs were added. Autovacuum doesn't renew them.
"""

import asyncio
import gzip
import json
import time
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import cache
from itertools import product
from typing import Any
from uuid import uuid4

import psycopg

from awa.batch import read
from awa.batch.runner.runner import Runner
from awa.batch.submit import submit
from awa.batch.undo import undo
from awa.core.db.pool import connection, make_pool
from awa.core.engine import leases
from awa.core.settings import Settings
from bench.arena import Arena
from bench.figures import median
from bench.kind_cells import ARGUMENTS, CELLS, DEAD_LETTER, STEPS, UNDO, Cell
from bench.peers import AWA, BenchError
from bench.rows.engine import claim, register
from bench.rows.steps import real_payloads
from bench.statements import statement
from bench.wanted import Figure

QUEUE = "bench"
FILL_JOBS = 1_000
EARLIER_JOBS = 20
UPDATES = 3
LEASE_S = 3_600
OUTCOMES = {
    "completed": "completed",
    "retryable": "retried",
    "failed": "failed",
    DEAD_LETTER: "failed",
    "cancelled": "cancelled",
    "waiting_external": "waiting",
}

Operate = Callable[[Sequence[Cell], str, int], Awaitable[list[float]]]


@dataclass(frozen=True, slots=True)
class Jobs:
    """A number of jobs in one state, with small or real arguments."""

    state: str
    args: str
    count: int


def measure(arena: Arena) -> dict[str, Figure]:
    """Measure each cell with stale and with fresh statistics. The slower one counts."""
    figures = {}
    for args in ARGUMENTS:
        jobs = arena.scaled(10_000 if args == "small" else 2_500, 20)
        for state in dict.fromkeys(cell.state for cell in CELLS):
            plain_ms = _update_ms(arena, jobs, args)
            with arena.fresh(AWA) as url, arena.connect(url) as conn:
                _outdate_statistics(conn)
                seen = asyncio.run(_cells(url, conn, Jobs(state, args, jobs), arena.rounds))
            for name, times in seen.items():
                medians = {statistics: median(ms) for statistics, ms in times.items()}
                note = ", ".join(f"{key} {ms / plain_ms:.1f}" for key, ms in medians.items())
                figures[f"{name}, {args}"] = Figure(max(medians.values()), "ms", plain_ms, note)
            arena.say(f"{jobs:,} {state} jobs with {args} arguments")
    return figures


def measure_sequence(arena: Arena) -> dict[str, Figure]:
    """Measure the sequence at two sizes."""
    many = arena.scaled(100_000, 200)
    rounds = [
        (_sequence(arena, many // 10), _update_ms(arena, many, "small"), _sequence(arena, many))
        for _ in range(arena.rounds)
    ]
    plain_ms = median([ms for _, ms, _ in rounds])
    small = [median(ms) for ms in zip(*(one[0] for one in rounds), strict=True)]
    large = [median(ms) for ms in zip(*(one[2] for one in rounds), strict=True)]
    worst = max(range(len(STEPS)), key=lambda n: large[n] / small[n])
    growth = Figure(large[worst], "ms", small[worst], STEPS[worst].names[0])
    figures = {f"sequence-{n}": Figure(ms, "ms", plain_ms) for n, ms in enumerate(large, 1)}
    return figures | {"sequence-growth": growth}


async def _cells(
    url: str, conn: psycopg.Connection[Any], jobs: Jobs, rounds: int
) -> dict[str, dict[str, list[float]]]:
    """Return the milliseconds by operation and statistics. Each has new jobs in its own queue."""
    seen: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    cells = [cell for cell in CELLS if cell.state == jobs.state] * rounds
    async with _leading(url) as operate:
        for number, (statistics, cell) in enumerate(product(("stale", "fresh"), cells)):
            queue = f"{QUEUE}{number}"
            _add(conn, queue, jobs)
            if statistics == "fresh":
                conn.execute(statement("analyze_jobs").encode())
            steps = [cell, Cell(UNDO, jobs.state)][: len(cell.names)]
            for name, ms in zip(cell.names, await operate(steps, queue, jobs.count), strict=True):
                seen[name][statistics].append(ms)
    return seen


def _sequence(arena: Arena, jobs: int) -> list[float]:
    async def run(url: str) -> list[float]:
        async with _leading(url) as operate:
            return await operate(STEPS, QUEUE, jobs)

    with arena.fresh(AWA) as url, arena.connect(url) as conn:
        conn.execute(statement("keep_statistics").encode())
        _add(conn, QUEUE, Jobs("available", "small", jobs))
        conn.execute(statement("analyze").encode())
        return asyncio.run(run(url))


def _outdate_statistics(conn: psycopg.Connection[Any]) -> None:
    """Make statistics that know only a few jobs."""
    conn.execute(statement("keep_statistics").encode())
    for state in ("scheduled", "failed", "available"):
        _add(conn, "earlier", Jobs(state, "small", EARLIER_JOBS))
    conn.execute(statement("analyze").encode())


def _add(conn: psycopg.Connection[Any], queue: str, jobs: Jobs) -> None:
    runtime_id, state = register(conn), jobs.state
    if state == DEAD_LETTER:
        conn.execute(statement("keep_dead_letters").encode(), {"queue": queue})
    for first in range(0, jobs.count, FILL_JOBS):
        count = min(FILL_JOBS, jobs.count - first)
        params = {"queue": queue, "jobs": count, "args": _arguments(jobs.args), "state": state}
        conn.execute(statement("enqueue_tagged").encode(), params)
        if state in {"available", "scheduled"}:
            continue
        claimed, _ = claim(conn, queue, count, runtime_id)
        if state in OUTCOMES:
            _, lanes, claims, seqs, _ = map(list, zip(*claimed, strict=True))
            params = {"lanes": lanes, "claims": claims, "seqs": seqs}
            params |= {"runtime_id": runtime_id, "outcome": OUTCOMES[state]}
            conn.execute(statement("end_alike").encode(), params)


@cache
def _arguments(args: str) -> list[str]:
    if args == "small":
        return ['{"n": 1}']
    with gzip.open(real_payloads(), "rt", encoding="utf-8") as lines:
        return [json.dumps(json.loads(line)["args"], separators=(",", ":")) for line in lines]


@asynccontextmanager
async def _leading(url: str) -> AsyncIterator[Operate]:
    """Yield a function that runs operations with the leader's runner, and returns their times."""
    holder, stop = uuid4(), asyncio.Event()
    async with make_pool(url, max_size=2) as pool, connection(pool) as conn:
        lease = await leases.take(conn, leases.LEASE_NAME, holder, ttl_s=LEASE_S)
        runner = Runner(pool, leases.LeaseGuard(holder, lease.fence), Settings())
        await runner.step()

        async def operate(steps: Sequence[Cell], queue: str, jobs: int) -> list[float]:
            took: list[float] = []
            ended: dict[str, Any] = {}
            for step in steps:
                began = time.monotonic()
                if step.kind == UNDO:
                    submitted = await undo(conn, ended["id"])
                else:
                    submitted = await submit(conn, step.kind, {"queue": queue}, step.spec)
                while await runner.guarded_step(stop):
                    pass
                took.append(1000 * (time.monotonic() - began))
                ended = await read.get(conn, submitted["id"])
                if (ended["state"], ended["processed"]) != ("completed", jobs):
                    raise BenchError(f"{step.names[0]} ended so: {ended}")
            return took

        yield operate


def _update_ms(arena: Arena, rows: int, args: str) -> float:
    """Return the median time of a plain UPDATE of all rows of a new table."""
    took = []
    with arena.connect("postgres") as conn:
        for _ in range(UPDATES):
            conn.execute(statement("plain_jobs").encode())
            conn.execute(statement("plain_fill").encode(), {"jobs": rows, "args": _arguments(args)})
            began = time.monotonic()
            conn.execute(statement("plain_update").encode())
            took.append(1000 * (time.monotonic() - began))
            conn.execute(b"drop table plain_jobs")
    return median(took)
