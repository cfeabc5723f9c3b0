"""The time that an operator waits for a batch operation, with PostgreSQL's default settings."""

import time
from typing import Any

import awa
from bench.arena import Arena
from bench.figures import in_turns
from bench.peers import AWA, OBAN, BenchError, run, running
from bench.rows.engine import enqueue
from bench.wanted import Figure

TIMEOUT_S = 600


def measure(arena: Arena) -> dict[str, Figure]:
    """Measure from submission to end in one queue, and the scan over many queues."""
    figures, jobs = {}, arena.scaled(100_000, 100)
    with arena.with_defaults() as plain:
        waits = [
            _operate(plain, "set_priority", {"priority": 1}, 1, jobs)[0]
            for _ in range(arena.rounds)
        ]
        figures["wait-set_priority"] = Figure.of(waits, "s")
        for queues in (1_000, 10_000):
            size = arena.scaled(queues, 10)
            whole_s, scan_s = _operate(plain, "set_priority", {"priority": 1}, size, 5)
            figures[f"scan-{queues}"] = Figure(scan_s, "s", note=f"{whole_s:.1f} s to the end")
    return figures


def measure_cancel(arena: Arena) -> dict[str, Figure]:
    """Cancel the jobs of a queue, in turns with Oban, whose single UPDATE records nothing."""
    jobs = arena.scaled(100_000, 100)
    with arena.with_defaults() as plain:
        steps = {
            "awa": lambda: _operate(plain, "cancel", {}, 1, jobs)[0],
            "peer": lambda: _peer_s(plain, jobs),
        }
        seen = in_turns(arena.rounds, steps)
    return {"cancel": Figure.of(seen["awa"], "s", seen["peer"])}


def _peer_s(arena: Arena, jobs: int) -> float:
    with arena.fresh(OBAN) as url:
        seconds = float(run(OBAN, "cancel", url, count=jobs)["seconds"])
    arena.say(f"Oban cancels {jobs:,} jobs in {seconds:.2f} s")
    return seconds


def _operate(
    arena: Arena, kind: str, spec: dict[str, Any], queues: int, jobs_each: int
) -> tuple[float, float]:
    """Return the seconds until the client sees the end, and those until the end of the scan."""
    with arena.fresh(AWA) as url, running(AWA, "maintain", url) as leader:
        with arena.connect(url) as connection:
            connection.execute("set synchronous_commit = off")
            for number in range(queues):
                enqueue(connection, f"queue-{number}", jobs_each)
        arena.settle()
        leader.event("ready")
        with awa.Client(url) as client:
            began = time.monotonic()
            submitted = client.submit_batch_operation(kind, spec, filter={"kind": "noop"})
            ended = client.wait_batch_operation(submitted["id"], timeout=TIMEOUT_S)
            seconds = time.monotonic() - began
        if ended["processed"] != queues * jobs_each:
            raise BenchError(f"{kind} didn't change all jobs: {ended}")
        arena.say(f"{kind} of {ended['processed']:,} jobs, queues: {queues:,}: {seconds:.2f} s")
        return seconds, arena.value(url, "scan_seconds")
