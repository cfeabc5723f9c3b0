"""One Celery application on Awa, and on Redis with Celery's default pool.

Both store results and have four processes. Redis keeps its data only in memory.
"""

import json
import os
import socket
import subprocess
import sys
import tempfile
from functools import partial
from pathlib import Path

from bench.arena import Arena
from bench.figures import in_turns, median
from bench.peers import AWA
from bench.wanted import Figure

CONCURRENCY = 4
RUNNER = "bench.runners.celery_runner"
UNITS = {"drain": "tasks/s", "chord": "s", "delay": "ms"}


def measure(arena: Arena) -> dict[str, Figure]:
    """Measure `delay()`, the drain of a backlog, and a chord."""
    seen = in_turns(
        arena.rounds, {"awa": partial(_on_awa, arena), "redis": partial(_on_redis, arena)}
    )
    return {
        f"celery-{key}": Figure(
            median([run[key] for run in seen["awa"]]),
            unit,
            median([run[key] for run in seen["redis"]]),
        )
        for key, unit in UNITS.items()
    }


def _on_awa(arena: Arena) -> dict[str, float]:
    with arena.fresh(AWA) as url:
        worker = ["awa", "worker", "run", f"{RUNNER}:app", "--queue", f"celery={CONCURRENCY}"]
        return _run(arena, f"awa+{url}", worker)


def _on_redis(arena: Arena) -> dict[str, float]:
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    command = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", ""]
    with (
        tempfile.TemporaryDirectory() as folder,
        subprocess.Popen(command, cwd=folder, stdout=subprocess.PIPE, text=True) as redis,
    ):
        try:
            assert any("Ready to accept" in line for line in redis.stdout or ())
            worker = ["celery", "-A", f"{RUNNER}:app", "worker", "-c", str(CONCURRENCY)]
            return _run(arena, f"redis://127.0.0.1:{port}", worker)
        finally:
            redis.terminate()


def _run(arena: Arena, url: str, worker: list[str]) -> dict[str, float]:
    sizes = arena.scaled(9_000, 60), arena.scaled(1_000, 10)
    done = subprocess.run(
        [sys.executable, "-m", RUNNER, *map(str, sizes), sys.executable, "-m", *worker],
        cwd=Path(__file__).parents[2],
        env={**os.environ, "BENCH_CELERY_URL": url},
        capture_output=True,
        text=True,
        check=False,
    )
    if done.returncode:
        raise RuntimeError(f"the Celery application failed: {done.stderr[-2000:]}")
    return json.loads(done.stdout)
