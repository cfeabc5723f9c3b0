"""Run every kind of batch operation on jobs in every state, and one operation after the other on
the same jobs. The time from submission to end is compared with one plain UPDATE of as many rows.

Statistics are stale if they date from before the jobs were added. Autovacuum doesn't renew them.
"""

import asyncio
import gzip
import json
import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import cache
from typing import Any
from uuid import uuid4

import psycopg
from psycopg import sql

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
    "retryable": "retried",
    "failed": "failed",
    DEAD_LETTER: "failed",
    "cancelled": "cancelled",
    "waiting_external": "waiting",
}


def measure(arena: Arena) -> dict[str, Figure]:
    """Measure each cell with stale and with fresh statistics. The slower one counts."""
    figures = {}
    for args in ARGUMENTS:
        jobs = arena.scaled(20_000 if args == "small" else 4_000, 20)
        for state in dict.fromkeys(cell.state for cell in CELLS):
            figures |= _cells(arena, state, args, jobs)
            arena.say(f"{jobs:,} {state} jobs with {args} arguments")
    return figures


def measure_sequence(arena: Arena) -> dict[str, Figure]:
    """Measure the sequence at two sizes."""
    many = arena.scaled(100_000, 200)
    rounds = [
        (_sequence(arena, many // 10), update_ms(arena, many), _sequence(arena, many))
        for _ in range(arena.rounds)
    ]
    plain_ms = median([ms for _, ms, _ in rounds])
    small = [median(ms) for ms in zip(*(one[0] for one in rounds), strict=True)]
    large = [median(ms) for ms in zip(*(one[2] for one in rounds), strict=True)]
    worst = max(range(len(STEPS)), key=lambda n: large[n] / small[n])
    growth = Figure(large[worst], "ms", small[worst], STEPS[worst].names[0])
    figures = {f"sequence-{n}": Figure(ms, "ms", plain_ms) for n, ms in enumerate(large, 1)}
    return figures | {"sequence-growth": growth}


def _cells(arena: Arena, state: str, args: str, jobs: int) -> dict[str, Figure]:
    seen: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    plain_ms = update_ms(arena, jobs, args)
    with arena.fresh(AWA, "filled") as filled:
        prepare(arena, filled, state, args, jobs)
        for statistics in ("stale", "fresh"):
            if statistics == "fresh":
                with arena.connect(filled) as conn:
                    conn.execute(statement("analyze").encode())
            for cell in [cell for cell in CELLS if cell.state == state] * arena.rounds:
                steps = [cell, Cell(UNDO, state)][: len(cell.names)]
                with copy_of(arena, "filled") as url:
                    took = asyncio.run(operate(url, steps, jobs))
                for name, ms in zip(cell.names, took, strict=True):
                    seen[f"{name}, {args}"][statistics].append(ms)
    return {
        key: Figure(
            max(median(ms) for ms in times.values()),
            "ms",
            plain_ms,
            ", ".join(f"{name} {median(ms) / plain_ms:.1f}" for name, ms in times.items()),
        )
        for key, times in seen.items()
    }


@contextmanager
def copy_of(arena: Arena, template: str) -> Iterator[str]:
    """Yield the URL of a copy of a database, and drop it afterwards."""
    names = {"name": sql.Identifier("copied"), "template": sql.Identifier(template)}
    with arena.connect("postgres") as admin:
        admin.execute(sql.SQL(statement("create_database")).format(**names))
        try:
            yield arena.url("copied")
        finally:
            admin.execute(sql.SQL(statement("drop_database")).format(**names))


def _sequence(arena: Arena, jobs: int) -> list[float]:
    with arena.fresh(AWA) as url, arena.connect(url) as conn:
        _add(conn, QUEUE, "available", "small", jobs)
        conn.execute(statement("analyze").encode())
        conn.execute(statement("keep_statistics").encode())
        return asyncio.run(operate(url, STEPS, jobs))


def prepare(arena: Arena, url: str, state: str, args: str, jobs: int) -> None:
    """Add the jobs to a database whose statistics know only a few others."""
    with arena.connect(url) as conn:
        conn.execute(statement("keep_statistics").encode())
        for earlier in ("scheduled", "failed", "available"):
            _add(conn, "earlier", earlier, "small", EARLIER_JOBS)
        conn.execute(statement("analyze").encode())
        _add(conn, QUEUE, state, args, jobs)


def _add(conn: psycopg.Connection[Any], queue: str, state: str, args: str, jobs: int) -> None:
    runtime_id = register(conn)
    if state == DEAD_LETTER:
        conn.execute(statement("keep_dead_letters").encode(), {"queue": queue})
    for first in range(0, jobs, FILL_JOBS):
        count = min(FILL_JOBS, jobs - first)
        params = {"queue": queue, "jobs": count, "args": _arguments(args), "state": state}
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


async def operate(url: str, steps: Sequence[Cell], jobs: int) -> list[float]:
    """Run the operations with the leader's runner, and return the milliseconds of each."""
    pool, holder, stop = make_pool(url, max_size=2), uuid4(), asyncio.Event()
    took: list[float] = []
    ended: dict[str, Any] = {}
    async with pool, connection(pool) as conn:
        lease = await leases.take(conn, leases.LEASE_NAME, holder, ttl_s=LEASE_S)
        runner = Runner(pool, leases.LeaseGuard(holder, lease.fence), Settings())
        await runner.step()
        for step in steps:
            began = time.monotonic()
            if step.kind == UNDO:
                submitted = await undo(conn, ended["id"])
            else:
                submitted = await submit(conn, step.kind, {"queue": QUEUE}, step.spec)
            while await runner.guarded_step(stop):
                pass
            took.append(1000 * (time.monotonic() - began))
            ended = await read.get(conn, submitted["id"])
            if (ended["state"], ended["processed"]) != ("completed", jobs):
                raise BenchError(f"{step.names[0]} ended so: {ended}")
    return took


def update_ms(arena: Arena, rows: int, args: str = "small") -> float:
    """Return the median time of a plain UPDATE of all rows of a new table."""
    took = []
    with arena.fresh(AWA) as url, arena.connect(url) as conn:
        for _ in range(UPDATES):
            conn.execute(statement("plain_jobs").encode())
            conn.execute(statement("plain_fill").encode(), {"jobs": rows, "args": _arguments(args)})
            began = time.monotonic()
            conn.execute(statement("plain_update").encode())
            took.append(1000 * (time.monotonic() - began))
            conn.execute(b"drop table plain_jobs")
    return median(took)
