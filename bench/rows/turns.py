"""Repairs beside other operations on an idle and on a busy server.

A million jobs wait in one queue. They belong to 400 tenants in turns, and have the tenant as a tag
and an argument. The server is busy while six other processes compute. An operation's time lasts
from its submission to its end.
"""

import os
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

import awa
from bench.figures import median
from bench.lines import Figure, Line, at_most
from bench.peers import AWA, BenchError, running
from bench.rows.engine import CHUNK_JOBS
from bench.rows.steps import vacuum
from bench.statements import statement
from bench.testbed import Testbed

JOBS, QUICK_JOBS, TENANTS = 1_000_000, 4_000, 400
UNDONE_JOBS = 200
BUSY_PROCESSES = 6
HEAD_START_S = 2.0
TIMEOUT_S = 900
# Ends with the benchmark, even if that is killed.
COMPUTE = "import os, sys\nwhile os.getppid() == int(sys.argv[1]): sum(range(100_000))"
SERVERS = {"": "idle server", "-busy": "busy server"}
OTHERS: dict[str, dict[str, Any]] = {
    "erase": {},
    "move_queue": {"queue": "moved"},
    "set_priority": {"priority": 1},
    "add_tags": {"tags": ["checked"]},
    "reschedule": {"shift_seconds": 3_600},
    "cancel": {},
}

LINES = tuple(
    Line(f"{key}{suffix}", f"turns{suffix}", f"{what}, {server}", (limit,))
    for suffix, server in SERVERS.items()
    for key, what, limit in (
        (
            "turns-cancel",
            "cancel 2,500 of a million jobs behind two erasures",
            at_most(2.5, of="alone"),
        ),
        (
            "turns-undo",
            "undo 200 of a million jobs behind six operations",
            at_most(1, of="thrice alone, plus 1 s"),
        ),
        ("turns-erase", "erase 2,500 of a million jobs", at_most(5, of="their cancellation")),
    )
)


def measure(testbed: Testbed) -> dict[str, Figure]:
    """Repair single tenants on the idle server."""
    return _repairs(testbed, "")


def measure_turns_busy(testbed: Testbed) -> dict[str, Figure]:
    """Repair single tenants on the busy server."""
    return _repairs(testbed, "-busy")


def _repairs(testbed: Testbed, server: str) -> dict[str, Figure]:
    rounds = [_repair_round(testbed, server) for _ in range(testbed.rounds)]
    took_s = {name: median(one[name] for one in rounds) for name in rounds[0]}
    testbed.log(", ".join(f"{name} {seconds:.2f} s" for name, seconds in took_s.items()))
    undo_s = took_s["undo"]
    return {
        f"turns-cancel{server}": Figure(took_s["cancel behind"], "s", took_s["cancel"]),
        f"turns-undo{server}": Figure(
            took_s["undo behind"], "s", 3 * undo_s + 1, note=f"alone {undo_s:.2f} s"
        ),
        f"turns-erase{server}": Figure(took_s["erase"], "s", took_s["cancel"]),
    }


def _repair_round(testbed: Testbed, server: str) -> dict[str, float]:
    """Return the time of each repair. Each takes another tenant of the same database."""
    with (
        testbed.fresh(AWA, fill=_tenants) as url,
        running(AWA, "maintain", url) as leader,
        awa.Client(url) as client,
    ):
        leader.event("ready")
        repairs = _Repairs(testbed, client)
        few = min(UNDONE_JOBS, repairs.tenant_jobs)
        undone = [repairs.submit("cancel", max_jobs=few) for _ in range(2)]
        for operation in undone:
            repairs.seconds(operation, few)
        with _load(testbed, server):
            took_s = {"cancel": repairs.seconds(repairs.submit("cancel"))}
            with repairs.behind("erase", "erase"):
                took_s["cancel behind"] = repairs.seconds(repairs.submit("cancel"))
            took_s["undo"] = repairs.seconds(client.undo_batch_operation(undone[0]["id"]), few)
            with repairs.behind(*OTHERS):
                undo = client.undo_batch_operation(undone[1]["id"])
                took_s["undo behind"] = repairs.seconds(undo, few)
            took_s["erase"] = repairs.seconds(repairs.submit("erase"))
    return took_s


class _Repairs:
    """Submits each operation for another tenant."""

    def __init__(self, testbed: Testbed, client: awa.Client) -> None:
        self._arena = testbed
        self._client = client
        self._tenants = iter(range(TENANTS))
        self.tenant_jobs = testbed.scaled(JOBS, QUICK_JOBS) // TENANTS

    def submit(self, kind: str, **options: Any) -> Any:
        where = {"tag": f"tenant:{next(self._tenants)}"}
        return self._client.submit_batch_operation(kind, OTHERS[kind], where, **options)

    def seconds(self, operation: Any, jobs: int | None = None) -> float:
        """Wait for an operation, and return its time."""
        ended = self._client.wait_batch_operation(operation["id"], timeout=TIMEOUT_S)
        if ended["processed"] != (jobs or self.tenant_jobs):
            raise BenchError(f"{ended['op_kind']} has changed {ended['processed']:,} jobs")
        return float((ended["finalized_at"] - ended["submitted_at"]).total_seconds())

    @contextmanager
    def behind(self, *kinds: str) -> Iterator[None]:
        """Give other operations a head start, and stop them after the block."""
        others = [self.submit(kind)["id"] for kind in kinds]
        time.sleep(0 if self._arena.quick else HEAD_START_S)
        ended = sum(bool(self._client.get_batch_operation(one)["finalized_at"]) for one in others)
        if ended and not self._arena.quick:
            self._arena.log(f"{ended} of {len(others)} operations ended during their head start")
        yield
        for other in others:
            try:
                self._client.cancel_batch_operation(other)
            except awa.Conflict:
                continue  # it has ended
            self._client.wait_batch_operation(other, timeout=TIMEOUT_S)


def _tenants(testbed: Testbed, url: str) -> None:
    jobs = testbed.scaled(JOBS, QUICK_JOBS)
    params = {"queue": "bench", "kind": "noop", "tenants": TENANTS, "first": 0, "seconds": 0}
    with testbed.connect(url) as connection:
        for first in range(0, jobs, CHUNK_JOBS):
            chunk = {"jobs": min(CHUNK_JOBS, jobs - first)}
            connection.execute(statement("enqueue_tenants").encode(), params | chunk)
    vacuum(testbed, url)


@contextmanager
def _load(testbed: Testbed, server: str) -> Iterator[None]:
    """Keep the server busy during the block, if its name says so."""
    command = [sys.executable, "-c", COMPUTE, str(os.getpid())]
    with ExitStack() as stack:
        for _ in range(testbed.scaled(BUSY_PROCESSES, 1) if server else 0):
            stack.callback(stack.enter_context(subprocess.Popen(command)).kill)
        yield
