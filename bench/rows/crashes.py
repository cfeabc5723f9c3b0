"""The rate of a healthy kind beside a kind whose jobs all crash, in one `awa worker run`."""

import os
import subprocess
import sys
import time
from pathlib import Path
from tempfile import TemporaryDirectory

import awa
from bench.lines import Figure, Limit, Line
from bench.peers import AWA
from bench.testbed import Testbed

CRASHING_JOBS = 200
HEALTHY_JOBS = 30_000  # enough for 75 s
QUEUES = ("--queue", "mail=20", "--queue", "images=20")
AFTER_CRASH_S = 30
WARM_UP_S = 3.0
WINDOW_S = 15
WAIT_MAX_S = 60.0
LINES = (
    Line(
        "crashing-kind",
        "crashes",
        "other kinds, from 30 s after the first crash of a kind with 200 crashing jobs",
        (Limit("at least", 0.9, of="without that kind"),),
    ),
)


def measure(testbed: Testbed) -> dict[str, Figure]:
    """Count the healthy jobs that end in a window, with and without the crashing kind."""
    return {"crashing-kind": Figure(_rate(testbed, CRASHING_JOBS), "jobs/s", _rate(testbed, 0))}


def _rate(testbed: Testbed, crashing_jobs: int) -> float:
    after_s, window_s = testbed.scaled(AFTER_CRASH_S, 10), testbed.scaled(WINDOW_S, 2)
    with testbed.fresh(AWA) as url, awa.Client(url) as client, TemporaryDirectory() as folder:
        client.insert_many([{}] * HEALTHY_JOBS, kind="healthy", queue="mail")
        if crashing_jobs:
            client.insert_many([{}] * crashing_jobs, kind="crashing", queue="images")
        testbed.settle()
        application = "bench.runners.crash_runner:client"
        with subprocess.Popen(
            [sys.executable, "-m", "awa", "worker", "run", application, *QUEUES],
            cwd=Path(__file__).parents[2],
            env={**os.environ, "AWA_DATABASE_URL": url, "BENCH_RECORDS": folder},
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        ) as worker:
            try:
                if crashing_jobs:
                    from_s = _first_time(Path(folder, "crashing")) + after_s
                else:
                    from_s = _first_time(Path(folder, "healthy")) + WARM_UP_S
                time.sleep(from_s + window_s - time.time())
            finally:
                worker.terminate()
        ends = _times(Path(folder, "healthy"))
    return sum(from_s <= end_s < from_s + window_s for end_s in ends) / window_s


def _times(path: Path) -> list[float]:
    return [float(line) for line in path.read_text().split()] if path.exists() else []


def _first_time(path: Path) -> float:
    until_s = time.monotonic() + WAIT_MAX_S
    while not (times := _times(path)):
        if time.monotonic() > until_s:
            raise TimeoutError(f"no job of the kind {path.name} has run")
        time.sleep(0.1)
    return times[0]
