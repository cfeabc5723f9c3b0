"""Shared steps: fill a queue, drain it, and return the speed."""

import gzip
import json
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

import awa
from bench.figures import rate
from bench.peers import System, run
from bench.statements import statement
from bench.testbed import Testbed

WARM_UP_JOBS = 20
"""The first jobs of a worker, whose latency isn't counted."""
BATCHES = {
    "awa": 5_000,
    "awa canonical": 5_000,
    "PgQueuer": 2_000,
    "awa-pg": 5_000,
    "Graphile Worker": 5_000,
}
"""Jobs per bulk call. For each system, this was the fastest size between 500 and 10,000."""
REAL_BATCHES = {"awa": 250, "PgQueuer": 250, "awa-pg": 250, "Graphile Worker": 250}
"""The same for real payloads: 2.5 MB per call."""


def real_payloads() -> str:
    """Return the file of real webhook deliveries that the package contains for its demo."""
    return str(Path(awa.__file__).parent / "apps" / "demo" / "data" / "github-webhooks.ndjson.gz")


@cache
def real_arguments() -> list[str]:
    """Return the arguments in that file, as JSON."""
    with gzip.open(real_payloads(), "rt", encoding="utf-8") as lines:
        return [json.dumps(json.loads(line)["args"], separators=(",", ":")) for line in lines]


def fill(url: str, system: System, count: int, payloads: str | None = None) -> dict[str, Any]:
    """Enqueue in bulk in a separate process."""
    batch = (BATCHES if payloads is None else REAL_BATCHES)[system.name]
    return run(system, "enqueue", url, count=count, batch=batch, payloads=payloads)


def vacuum(testbed: Testbed, url: str) -> None:
    """Do now what autovacuum and the operating system would do during the measurement."""
    with testbed.connect(url) as connection:
        connection.execute(statement("vacuum").encode())
    testbed.settle()


@dataclass(frozen=True, slots=True)
class Drained:
    """Jobs per second of a bulk enqueue and of the following drain, and the CPU time per job."""

    enqueued: float
    drained: float
    cpu_us: float
    """CPU time of the worker and the server together, which other programs hardly affect."""
    peak_mb: float
    """The worker's most resident memory. Only programs in Python report it."""


def fill_and_drain(
    testbed: Testbed, system: System, count: int, payloads: str | None = None
) -> Drained:
    """Enqueue in bulk, then run all jobs with one worker process."""
    with testbed.fresh(system) as url:
        filled = fill(url, system, count, payloads)
        before_s = testbed.server_cpu_s(url)
        drained = run(system, "drain", url, count=count)
        server_s = testbed.server_cpu_s(url) - before_s
    seen = Drained(
        rate(count, filled["seconds"]),
        rate(count, drained["seconds"]),
        (server_s + drained["cpu_seconds"]) / count * 1e6,
        drained.get("peak_mb", 0.0),
    )
    testbed.log(
        f"{system.name}: {seen.enqueued:,.0f} enqueued, {seen.drained:,.0f} drained a second,"
        f" {seen.cpu_us:.1f} µs of CPU a job (server {server_s / count * 1e6:.1f})"
    )
    return seen


def drain_defaults(
    testbed: Testbed, system: System, count: int, payloads: str | None = None, *, sync: bool
) -> float:
    """Return the jobs per second of a function task with the default settings, as in the README."""
    batch = (BATCHES if payloads is None else REAL_BATCHES)[system.name]
    with testbed.fresh(system) as url:
        run(system, "enqueue_calls", url, count=count, batch=batch, payloads=payloads)
        done = run(system, "drain_defaults", url, count=count, sync=sync)
    return reported(testbed, f"{system.name}, {'sync' if sync else 'async'} handlers", count, done)


def reported(testbed: Testbed, what: str, count: int, done: dict[str, float]) -> float:
    """Print the result of a program, and return its jobs per second."""
    per_s, cpu_us = rate(count, done["seconds"]), done["cpu_seconds"] / count * 1e6
    testbed.log(f"{what}: {per_s:,.0f} a second, {cpu_us:.1f} µs of the program's CPU a job")
    return per_s
