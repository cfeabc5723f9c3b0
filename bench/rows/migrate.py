"""The longest wait of an enqueue while `awa migrate` upgrades the schema of a release.

A million jobs wait. A worker of the release runs the new jobs, and as the leader it reprioritises
the backlog meanwhile. A producer enqueues single jobs, from before the command until it has ended.
"""

import os
import subprocess
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import psycopg

from bench.lines import Figure, Line
from bench.peers import BenchError, System, released, run, running
from bench.statements import statement
from bench.testbed import Testbed

RELEASES = {
    "0.3.1": "ecda541f57691cea15213a088422c61f88065175",
    "0.3": "7c86e4afe6db3e49bdf4b55f7daebd5ceb1306fc",
    "0.2": "0dffc37851cdd4126d665045e3e50d21720f6edb",
}
PAUSE_S = 0.005
# The first enqueues after the migration plan their statements again.
AFTERWARDS_S = 0.5

LINES = tuple(
    Line(
        f"migrate-{commit[:8]}",
        "migrate",
        f"longest enqueue during awa migrate from {name}, a million jobs",
    )
    for name, commit in RELEASES.items()
)


def measure(testbed: Testbed) -> dict[str, Figure]:
    """Upgrade from each release once. The longest wait is no median."""
    figures = {}
    for commit in RELEASES.values():
        with released(commit) as release:
            figures[f"migrate-{commit[:8]}"] = _upgrade(testbed, release)
    return figures


def _upgrade(testbed: Testbed, release: System) -> Figure:
    with testbed.fresh(release) as url:
        run(
            release,
            "enqueue",
            url,
            count=testbed.scaled(1_000_000, 2_000),
            queue="backlog",
            batch=5_000,
        )
        testbed.settle()
        with running(release, "run_worker", url) as worker, testbed.connect(url) as producer:
            worker.event("ready")
            producer.execute(statement("reprioritise").encode(), {"queue": "backlog"})
            with ThreadPoolExecutor(1) as thread:
                migration = thread.submit(_migrate, url)
                waits_s = _enqueue_until(producer, migration.done)
            took_s = migration.result()
    testbed.log(f"{release.release[:8]}: {took_s:.1f} s, longest enqueue {max(waits_s):.2f} s")
    return Figure(1000 * max(waits_s), "ms", note=f"{len(waits_s):,} enqueues in {took_s:.1f} s")


def _migrate(url: str) -> float:
    """Run the command, and return its duration."""
    began_s = time.monotonic()
    done = subprocess.run(
        [sys.executable, "-m", "awa", "migrate"],
        env=os.environ | {"AWA_DATABASE_URL": url},
        capture_output=True,
        text=True,
        check=False,
    )
    if done.returncode:
        raise BenchError(f"awa migrate failed: {done.stderr.strip()}")
    took_s = time.monotonic() - began_s
    time.sleep(AFTERWARDS_S)
    return took_s


def _enqueue_until(
    producer: psycopg.Connection[object], is_done: Callable[[], bool]
) -> list[float]:
    """Return the duration of each enqueue."""
    enqueue, waits_s = statement("enqueue_kind").encode(), []
    while not is_done():
        began_s = time.monotonic()
        producer.execute(enqueue, {"kind": "noop", "n": 1, "queue": "bench"})
        waits_s.append(time.monotonic() - began_s)
        time.sleep(PAUSE_S)
    return waits_s
