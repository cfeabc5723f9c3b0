"""An operation and an export while the handlers of the only `awa worker run` compute."""

import os
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import awa
from bench.figures import in_turns, median
from bench.lines import Figure, Limit, Line
from bench.peers import AWA
from bench.rows.steps import fill
from bench.testbed import Testbed

HANDLERS = ("async", "sync")
WORK = {"cancel": "Cancel", "export": "Export"}
HANDLER_S = 0.02
WORK_JOBS = 5_000  # keep the handlers busy for 100 s
WAIT_MAX_S = 120.0
LINES = (
    *(
        Line(
            f"busy-{work}-{kind}",
            "busy-leader",
            f"{verb} 50,000 jobs beside {kind} handlers that compute",
            (Limit("at most", 2.5, of="beside idle handlers"),),
        )
        for work, verb in WORK.items()
        for kind in HANDLERS
    ),
    Line("busy-memory", "busy-leader", "Resident memory of the maintenance process"),
)


def measure(testbed: Testbed) -> dict[str, Figure]:
    """Export and cancel a backlog beside idle handlers, and beside both kinds of busy ones."""
    runs = {kind: partial(_run, testbed, kind) for kind in ("idle", *HANDLERS)}
    seen = in_turns(testbed.rounds, runs)

    def of(kind: str, key: str) -> float:
        return median([run[key] for run in seen[kind]])

    figures = {
        f"busy-{work}-{kind}": Figure(of(kind, work), "s", of("idle", work))
        for work in WORK
        for kind in HANDLERS
    }
    return {**figures, "busy-memory": Figure(of("idle", "memory"), "MB")}


def _run(testbed: Testbed, kind: str) -> dict[str, float]:
    count = testbed.scaled(50_000, 2_000)
    with testbed.fresh(AWA) as url, awa.Client(url) as client:
        fill(url, AWA, count)
        (backlog,) = client.list_jobs(limit=1)
        if kind in HANDLERS:
            client.insert_many([{"seconds": HANDLER_S}] * WORK_JOBS, kind=kind, queue="work")
        testbed.settle()
        with _worker(url):
            leader = _leader_pid(testbed, url)
            resident = subprocess.check_output(["ps", "-o", "rss=", "-p", str(leader)])
            began_s = time.perf_counter()
            exported = client.export_jobs(os.devnull, {"queue": backlog.queue})
            exported_s = time.perf_counter()
            operation = client.submit_batch_operation("cancel", {}, {"queue": backlog.queue})
            operation = client.wait_batch_operation(operation["id"], timeout=WAIT_MAX_S)
            cancelled_s = time.perf_counter()
        assert exported == operation["processed"] == count, (exported, operation)
    return {
        "export": exported_s - began_s,
        "cancel": cancelled_s - exported_s,
        "memory": int(resident) * 1024 / 1e6,
    }


@contextmanager
def _worker(url: str) -> Iterator[None]:
    with subprocess.Popen(
        [sys.executable, "-m", "awa", "worker", "run", "bench.runners.busy_runner:client"],
        cwd=Path(__file__).parents[2],
        env={**os.environ, "AWA_DATABASE_URL": url},
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    ) as worker:
        try:
            yield
        finally:
            worker.terminate()


def _leader_pid(testbed: Testbed, url: str) -> int:
    query = "SELECT r.pid FROM awa.runtimes r JOIN awa.leases l ON l.holder = r.id"
    until_s = time.monotonic() + WAIT_MAX_S
    with testbed.connect(url) as connection:
        while (leader := connection.execute(query).fetchone()) is None:
            if time.monotonic() > until_s:
                raise TimeoutError("the worker has no maintenance leader")
            time.sleep(0.1)
    return int(leader[0])
