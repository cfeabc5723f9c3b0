"""A small host: the cost of an idle worker, and its speed with four connections.

Awa runs as `awa worker run`, with its supervisor and its maintenance process. Memory is the
proportional set size, which counts a page that several processes share only once.
"""

import os
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import NamedTuple

import awa
from bench.figures import in_turns, median
from bench.lines import Figure, Line, at_least, at_most
from bench.peers import AWA, PGQUEUER, PROCRASTINATE, BenchError, System, running
from bench.rows.busy_leader import HANDLER_S, WAIT_MAX_S, WORK_JOBS
from bench.rows.steps import fill
from bench.statements import statement
from bench.testbed import Testbed

DATABASE = "bench"
BUDGET = 4
SETTLE_S = 20
MINUTE_S = 60
POLL_S = 0.05
IDLE = (
    ("connections", 3, "connections of an idle worker with 3 queues", 5, ""),
    ("connections", 30, "connections of an idle worker with 30 queues", 5, ""),
    ("transactions", 3, "transactions per minute of an idle worker with 3 queues", 60, ""),
    ("transactions", 30, "transactions per minute of an idle worker with 30 queues", 90, ""),
    ("memory", 3, "memory of an idle worker with all its processes", 100, "MB"),
)
LINES = (
    *(
        Line(f"small-{key}-{queues}", "small-idle", what, (at_most(most, unit),), "Procrastinate")
        for key, queues, what, most, unit in IDLE
    ),
    Line(
        "small-drain",
        "small-budget",
        f"drain with AWA_MAX_CONNECTIONS={BUDGET}",
        (at_least(0.5, of="default settings"),),
    ),
    Line(
        "small-operation",
        "small-budget",
        f"cancel 50,000 jobs beside handlers that compute, AWA_MAX_CONNECTIONS={BUDGET}",
        of="default settings",
    ),
)


class Cost(NamedTuple):
    """The most connections, the transactions per minute, and the memory in MB."""

    connections: float
    transactions: float
    memory: float


def measure_small_idle(testbed: Testbed) -> dict[str, Figure]:
    """Observe each idle worker for a minute. Once is enough, because little depends on chance."""
    costs = {
        queues: [_idle(testbed, system, queues) for system in (AWA, PROCRASTINATE, PGQUEUER)]
        for queues in (3, 30)
    }
    figures = {}
    for key, queues, _, _, unit in IDLE:
        own, procrastinate, pgqueuer = (getattr(cost, key) for cost in costs[queues])
        note = f"PgQueuer {pgqueuer:.0f} {unit}".rstrip()
        figures[f"small-{key}-{queues}"] = Figure(own, unit, procrastinate, note)
    return figures


def measure_small_budget(testbed: Testbed) -> dict[str, Figure]:
    """Drain and cancel a backlog with the smallest budget and without one, in turns."""
    figures = {}
    for key, run, unit in (("small-drain", _drain, "jobs/s"), ("small-operation", _cancel, "s")):
        runs = {"budget": partial(run, testbed, BUDGET), "default": partial(run, testbed, 0)}
        seen = in_turns(testbed.rounds, runs)
        figures[key] = Figure(median(seen["budget"]), unit, median(seen["default"]))
    return figures


def _idle(testbed: Testbed, system: System, queues: int) -> Cost:
    with testbed.fresh(system, DATABASE) as url:
        if system is AWA:
            names = ["email", *(f"queue{number}" for number in range(1, queues))]
            with _worker(url, "small_runner", names) as pid:
                return _observe(testbed, pid)
        with running(system, "run_worker_defaults", url, count=queues) as worker:
            return _observe(testbed, worker.event("ready")["pid"])


def _observe(testbed: Testbed, pid: int) -> Cost:
    # From another database, so that the questions aren't counted.
    read = partial(testbed.value, testbed.url("postgres"), params={"database": DATABASE})
    time.sleep(testbed.scaled(SETTLE_S, 1))
    began_s, before, connections = time.monotonic(), read("transactions"), []
    for _ in range(testbed.scaled(MINUTE_S, 1)):
        time.sleep(1)
        connections.append(read("connections"))
    per_minute = (read("transactions") - before) * MINUTE_S / (time.monotonic() - began_s)
    return Cost(max(connections), per_minute, _memory_bytes(pid) / 1e6)


def _memory_bytes(pid: int) -> int:
    """Return the proportional set size of a process and its descendants."""
    folder = Path(f"/proc/{pid}")
    own_kib = int((folder / "smaps_rollup").read_text().split("\nPss:")[1].split()[0])
    children = " ".join(file.read_text() for file in folder.glob("task/*/children")).split()
    return own_kib * 1024 + sum(_memory_bytes(int(child)) for child in children)


def _drain(testbed: Testbed, budget: int) -> float:
    count = testbed.scaled(200_000, 2_000)
    with testbed.fresh(AWA) as url:
        fill(url, AWA, count)
        with _worker(url, "small_runner", ["bench=500"], budget), testbed.connect(url) as conn:
            began_s = time.monotonic()
            while conn.execute(statement("awa_completed").encode()).fetchall() < [(count,)]:
                if time.monotonic() > began_s + WAIT_MAX_S:
                    raise BenchError("the worker didn't drain its queue")
                time.sleep(POLL_S)
            return count / (time.monotonic() - began_s)


def _cancel(testbed: Testbed, budget: int) -> float:
    count = testbed.scaled(50_000, 2_000)
    with testbed.fresh(AWA) as url, awa.Client(url) as client:
        fill(url, AWA, count)
        client.insert_many([{"seconds": HANDLER_S}] * WORK_JOBS, kind="sync", queue="work")
        with _worker(url, "busy_runner", ["work"], budget):
            began_s = time.monotonic()
            operation = client.submit_batch_operation("cancel", {}, {"queue": "bench"})
            operation = client.wait_batch_operation(operation["id"], timeout=WAIT_MAX_S)
            assert operation["processed"] == count, operation
            return time.monotonic() - began_s


@contextmanager
def _worker(url: str, runner: str, queues: Sequence[str], budget: int = 0) -> Iterator[int]:
    """Yield the process id of a worker's supervisor, once the worker runs."""
    command = [sys.executable, "-m", "awa", "worker", "run", f"bench.runners.{runner}:client"]
    with subprocess.Popen(
        [*command, *(f"--queue={queue}" for queue in queues)],
        cwd=Path(__file__).parents[2],
        env={**os.environ, "AWA_DATABASE_URL": url, "AWA_MAX_CONNECTIONS": str(budget)},
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
    ) as worker:
        try:
            if worker.stdout is None or not worker.stdout.readline():
                raise BenchError("awa worker run didn't start")
            yield worker.pid
        finally:
            worker.terminate()
            worker.communicate()
