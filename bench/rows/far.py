"""Batch operations on a distant and on a busy server, compared with a close and idle one."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

from bench.distance import at_distance
from bench.figures import rate
from bench.lines import Figure, Line, at_least
from bench.peers import AWA, BenchError, run, running
from bench.rows.engine import enqueue
from bench.statements import statement
from bench.testbed import Testbed

QUEUE = "bench"
BUSY_SESSIONS = 16

LINES = (
    Line(
        "far-5ms",
        "far",
        "batch move of 50,000 jobs with round trips of 5 ms",
        (at_least(0.5, of="local"),),
    ),
    Line("far-20ms", "far", "the same with round trips of 20 ms", of="local"),
    Line("busy-server", "far", "the same beside 16 pgbench clients", of="local"),
)


def measure(testbed: Testbed) -> dict[str, Figure]:
    """Move the same number of jobs in each situation."""
    jobs = testbed.scaled(50_000, 300)
    close = _move(testbed, jobs)
    near, far = _move(testbed, jobs, 0.005), _move(testbed, jobs, 0.020)
    busy = _move(testbed, jobs, sessions=BUSY_SESSIONS)
    return {
        "far-5ms": Figure(near, "rows/s", close),
        "far-20ms": Figure(far, "rows/s", close),
        "busy-server": Figure(busy, "rows/s", close),
    }


def _move(testbed: Testbed, jobs: int, round_trip_s: float = 0.0, sessions: int = 0) -> float:
    with testbed.fresh(AWA) as url:
        with testbed.connect(url) as connection:
            enqueue(connection, QUEUE, jobs)
            connection.execute(statement("analyze").encode())
        testbed.settle()
        with (
            _busy(testbed, url, sessions),
            at_distance(url, round_trip_s) as distant,
            running(AWA, "maintain", distant) as leader,
        ):
            leader.event("ready")
            moved = run(AWA, "move", url)
    if moved["processed"] != jobs:
        raise BenchError(f"the move of {jobs:,} jobs is incomplete: {moved}")
    testbed.log(f"{round_trip_s * 1000:.0f} ms, {sessions} busy sessions: {moved['seconds']:.2f} s")
    return rate(jobs, moved["seconds"])


@contextmanager
def _busy(testbed: Testbed, url: str, sessions: int) -> Iterator[None]:
    """Keep the server busy with the default transactions of pgbench."""
    if not sessions:
        yield
        return
    pgbench = testbed.program("pgbench")
    scale = f"--scale={testbed.scaled(sessions, 1)}"
    subprocess.run([pgbench, "--initialize", scale, url], check=True, capture_output=True)
    command = [pgbench, f"--client={sessions}", "--jobs=2", "--no-vacuum", "--time=600", url]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as load:
        try:
            yield
            if load.poll() is not None:
                raise BenchError("pgbench ended before the operation")
        finally:
            load.terminate()
