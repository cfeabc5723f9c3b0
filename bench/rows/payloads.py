"""Enqueue and drain real webhook deliveries of 1 to 27 KB, on a server that supports lz4.

The server compresses with pglz by default. Awa chooses lz4 where it can, and the other queues don't,
so one line gives them lz4 too. Each system gets enough jobs for a few seconds. Otherwise the start
of its worker dominates.

The limit is the CPU time in which psycopg receives the claimed rows and pydantic parses their
arguments. A worker on one core can't be faster.
"""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any

from psycopg.pq import Format
from pydantic_core import from_json

from bench.figures import in_turns, median, rate
from bench.lines import Figure, Limit, Line, at_least
from bench.peers import (
    AWA,
    AWA_PG,
    GRAPHILE,
    PGQUEUER,
    BenchError,
    System,
    node_systems,
    run,
)
from bench.rows.engine import claim, register
from bench.rows.steps import (
    drain_defaults,
    fill,
    fill_and_drain,
    real_arguments,
    real_payloads,
    reported,
)
from bench.statements import statement
from bench.testbed import Testbed

PAYLOADS = 255
# How often each payload is repeated.
MANY, FEW, ENQUEUED = 80, 20, 12
TUNED = {AWA: MANY, GRAPHILE: MANY, PGQUEUER: 30}
QUEUE = "bench"
FASTEST = "fastest other queue"


def _line(key: str, what: str, *limits: Limit, of: str = "") -> Line:
    return Line(f"real-{key}", "payloads", f"10 KB jobs: {what}", limits, of)


LINES = (
    _line("graphile", "drain, tuned", at_least(1.5, of=GRAPHILE.name)),
    _line("pgqueuer", "drain, tuned", of=PGQUEUER.name),
    _line("limit", "drain, tuned", of="only receiving and parsing"),
    _line("async", "drain of async handlers, defaults", at_least(2.5, of=PGQUEUER.name)),
    _line("sync", "drain of synchronous handlers, defaults", at_least(2, of=PGQUEUER.name)),
    _line("memory", "peak memory of the tuned worker"),
    _line("enqueue", "bulk enqueue", at_least(1.7, of=FASTEST)),
    _line("enqueue-lz4", "bulk enqueue", of=f"{FASTEST} with lz4"),
)


def measure(testbed: Testbed) -> dict[str, Figure]:
    """Measure on the server with lz4, if there is one."""
    with testbed.with_lz4() as other:
        return {} if other is None else _figures(other)


def _figures(testbed: Testbed) -> dict[str, Figure]:
    with _copies(testbed, AWA, PAYLOADS) as url:
        used = testbed.value(url, "compression")
    testbed.log(f"PostgreSQL {testbed.version} compresses Awa's arguments with {used}")
    if used != "lz4" and not testbed.quick:
        raise BenchError(f"this row needs a server on which Awa uses lz4, not {used}")
    peers = (*node_systems(), PGQUEUER)
    seen = in_turns(testbed.rounds, _measurements(testbed, peers))
    own = seen[AWA.name]
    drained, enqueued = [one.drained for one in own], [one.enqueued for one in own]
    others = {peer.name: [one.enqueued for one in seen[peer.name]] for peer in peers}
    figures = {
        "limit": Figure.of(drained, "jobs/s", seen["limit"]),
        "memory": Figure.of([one.peak_mb for one in own], "MB"),
        "enqueue": _against_fastest(enqueued, others | {AWA_PG.name: seen[AWA_PG.name]}),
    }
    for peer in peers:
        rates = [one.drained for one in seen[peer.name]]
        figures[peer.runner.removesuffix("_runner")] = Figure.of(drained, "jobs/s", rates)
    for kind in ("async", "sync"):
        figures[kind] = Figure.of(seen[f"awa {kind}"], "jobs/s", seen[f"PgQueuer {kind}"])
    with_lz4 = {peer.name: seen[f"{peer.name} lz4"] for peer in (*peers, AWA_PG)}
    figures["enqueue-lz4"] = _against_fastest(enqueued, with_lz4)
    return {f"real-{key}": figure for key, figure in figures.items()}


def _measurements(testbed: Testbed, peers: tuple[System, ...]) -> dict[str, Callable[[], Any]]:
    """Return the measurements of a round. Those that are compared follow each other."""

    def jobs(repeats: int) -> int:
        return PAYLOADS * testbed.scaled(repeats, 1)

    steps: dict[str, Callable[[], Any]] = {"limit": partial(_limit, testbed, jobs(MANY))}
    for system in (AWA, *peers):
        count = jobs(TUNED[system])
        steps[system.name] = partial(fill_and_drain, testbed, system, count, real_payloads())
    steps[AWA_PG.name] = partial(_enqueue, testbed, AWA_PG, jobs(ENQUEUED))
    for peer in (*peers, AWA_PG):
        steps[f"{peer.name} lz4"] = partial(_enqueue, testbed, peer, jobs(ENQUEUED), lz4=True)
    for kind, sync in (("async", False), ("sync", True)):
        steps[f"awa {kind}"] = partial(_own_defaults, testbed, jobs(MANY), sync)
        steps[f"PgQueuer {kind}"] = partial(
            drain_defaults, testbed, PGQUEUER, jobs(FEW), real_payloads(), sync=sync
        )
    return steps


@contextmanager
def _copies(testbed: Testbed, system: System, count: int) -> Iterator[str]:
    """Yield a database with waiting calls. Copying compressed payloads is faster than enqueueing."""
    calls = [f'{{"payload":{args}}}' for args in real_arguments()]
    with testbed.fresh(system) as url:
        with testbed.connect(url) as conn:
            conn.execute(statement("payloads").encode())
            conn.execute(statement("payloads_fill").encode(), {"args": calls})
            params = {"queue": QUEUE, "jobs": PAYLOADS, "state": "available"}
            for _ in range(count // PAYLOADS):
                conn.execute(statement("enqueue_tagged").encode(), params)
        yield url


def _limit(testbed: Testbed, count: int) -> float:
    """Return the jobs per CPU second that only the driver and the parser allow."""
    with _copies(testbed, AWA, PAYLOADS) as url, testbed.connect(url) as conn:
        runtime_id = register(conn)
        # The parser takes bytes, so decoding the text would be a needless copy.
        bytea = conn.adapters.get_loader(conn.adapters.types["bytea"].oid, Format.BINARY)
        assert bytea is not None
        conn.adapters.register_loader("text", bytea)
        receive_s = parse_s = 0.0
        for _ in range(count // PAYLOADS):
            with conn.transaction(force_rollback=True):
                began_s = time.thread_time()
                rows, _ = claim(conn, QUEUE, PAYLOADS, runtime_id)
                received_s = time.thread_time()
                for row in rows:
                    from_json(row[-1], cache_strings="keys")
                receive_s += received_s - began_s
                parse_s += time.thread_time() - received_s
            if len(rows) != PAYLOADS:
                raise BenchError(f"a claim returned {len(rows)} of {PAYLOADS} jobs")
    testbed.log(
        f"limit: {receive_s / count * 1e6:.1f} µs to receive, {parse_s / count * 1e6:.1f} to parse"
    )
    return rate(count, receive_s + parse_s)


def _enqueue(testbed: Testbed, system: System, count: int, *, lz4: bool = False) -> float:
    with testbed.fresh(system) as url:
        if lz4 and not testbed.quick:
            with testbed.connect(url) as conn:
                conn.execute(statement("default_to_lz4").encode())
        enqueued = rate(count, fill(url, system, count, real_payloads())["seconds"])
    testbed.log(f"{system.name}{' with lz4' if lz4 else ''}: {enqueued:,.0f} enqueued a second")
    return enqueued


def _own_defaults(testbed: Testbed, count: int, sync: bool) -> float:
    with _copies(testbed, AWA, count) as url:
        done = run(AWA, "drain_defaults", url, count=count, sync=sync)
    return reported(testbed, f"awa, {'sync' if sync else 'async'} handlers", count, done)


def _against_fastest(own: list[float], others: dict[str, list[float]]) -> Figure:
    note = ", ".join(f"{name} {median(rates):,.0f}" for name, rates in others.items())
    return Figure.of(own, "jobs/s", max(others.values(), key=median), note)
