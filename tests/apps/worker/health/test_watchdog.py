"""Handlers that block the event loop don't cost a worker its jobs, and are reported."""

import asyncio
import logging
import threading
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import psycopg
import pytest

import awa
from awa.apps.worker.health import watchdog
from awa.core.telemetry.metrics import registry
from tests.fixtures.waiting import eventually

SETTINGS = awa.Settings(heartbeat_interval_s=0.2, runtime_stale_s=4.0, cancel_grace_s=0.0)
WAIT_S = 60.0


@dataclass
class Work:
    n: int = 0


@pytest.fixture
def clients(database_url: str) -> Iterator[list[awa.Client]]:
    """Three clients. Each has a thread with its own event loop."""
    with ExitStack() as stack:
        yield [stack.enter_context(awa.Client(database_url, settings=SETTINGS)) for _ in range(3)]


def block_until_overdue(database_url: str, runtime_id: object) -> str:
    """Block the thread until the worker is dead, or has reported for longer than it may be silent.

    Returns the worker's state then.
    """
    query = "SELECT state, heartbeat_at - %s FROM awa.runtimes WHERE id = %s"
    with psycopg.connect(database_url, autocommit=True) as own:
        (began,) = own.execute("SELECT now()").fetchone()
        while True:
            state, reported = own.execute(query, [began, runtime_id]).fetchone()
            if state != "alive" or reported.total_seconds() > SETTINGS.runtime_stale_s:
                return str(state)
            time.sleep(0.05)


def test_blocked_workers_stay_alive_and_run_each_job_once(
    database_url: str, clients: list[awa.Client]
) -> None:
    runs: Counter[int] = Counter()
    states: list[str] = []
    done = threading.Event()

    leader, *workers = clients
    for worker in workers:

        @worker.task(Work)
        async def handle(job: awa.Job[Work]) -> None:
            runs[job.id] += 1
            states.append(block_until_overdue(database_url, job.runtime_id))
            if len(states) == 4:
                done.set()

    leader.start(roles=["maintenance"])
    leader.insert_many([Work(n) for n in range(4)])
    for worker in workers:
        worker.start([("default", 2)], roles=["worker"])
    assert done.wait(WAIT_S)
    for worker in workers:
        worker.shutdown()
    assert states == ["alive"] * 4
    assert set(runs.values()) == {1}
    assert len(leader.list_jobs(state="completed")) == 4


def blocked_s() -> float:
    return registry.get_sample_value("awa_event_loop_blocked_seconds_total", {"kind": "work"}) or 0


async def test_blocked_event_loop_is_logged_with_job_and_line(
    database_url: str, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(watchdog, "BLOCKED_AFTER_S", 0.05)
    done, seen = asyncio.Event(), threading.Event()
    counted_s = blocked_s()
    check, loop_thread = watchdog.Watchdog._check, threading.get_ident()

    def check_only_the_handler(self: watchdog.Watchdog) -> None:
        """Only the first block is logged, and a busy machine could cause an earlier one."""
        if str(watchdog.line_of_thread(loop_thread)).endswith(" in handle"):
            check(self)

    monkeypatch.setattr(watchdog.Watchdog, "_check", check_only_the_handler)

    class Seen(logging.Handler):
        def emit(self, record: logging.LogRecord) -> None:
            seen.set()

    async with awa.AsyncClient(database_url, settings=SETTINGS) as client:

        @client.task(Work, kind="work")
        async def handle(job: awa.Job[Work]) -> None:
            seen.wait(WAIT_S)  # blocks the event loop until that is reported
            if job.args.n == 3:
                done.set()

        handler = Seen(logging.WARNING)
        logging.getLogger("awa.worker").addHandler(handler)
        jobs = await client.insert_many([Work(n) for n in range(4)])
        await client.start([("default", 1)], roles=["worker"])
        async with asyncio.timeout(WAIT_S):
            await done.wait()
        await client.shutdown()
        logging.getLogger("awa.worker").removeHandler(handler)
    first, *_ = [record for record in caplog.records if record.name == "awa.worker"]
    line = handle.__code__.co_firstlineno + 2
    assert f"job {jobs[0].id} of kind work " in first.getMessage()
    assert f"{Path(__file__).name}:{line} in handle" in first.getMessage()
    await eventually(lambda: blocked_s() > counted_s)


def test_worker_stays_alive_while_its_log_is_blocked(
    database_url: str, clients: list[awa.Client]
) -> None:
    is_read = threading.Event()

    class Unread(logging.Handler):
        def emit(self, record: logging.LogRecord) -> None:
            if record.threadName == "awa-watchdog":
                is_read.wait(WAIT_S)

    leader, worker, _ = clients

    @worker.task(Work)
    async def handle(job: awa.Job[Work]) -> str:
        return block_until_overdue(database_url, job.runtime_id)

    unread = Unread(logging.WARNING)
    logging.getLogger("awa.worker").addHandler(unread)
    try:
        leader.start(roles=["maintenance"])
        worker.start(["default"], roles=["worker"])
        assert leader.result(leader.insert(Work(), max_attempts=1), timeout=WAIT_S) == "alive"
    finally:
        is_read.set()
        logging.getLogger("awa.worker").removeHandler(unread)
