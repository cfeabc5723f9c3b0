"""100,000 schedules that an application has created: none due, all due, paused, and what operators see."""

import asyncio
import os
import secrets
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path

import httpx

import awa
from awa.apps.server.app import create_app
from awa.core.db.pool import make_pool
from awa.monitoring.api import CACHE_MAX_AGE_S
from awa.toolkit.http.tokens import parse_tokens
from bench.figures import median
from bench.lines import Figure, Line, at_most
from bench.peers import AWA, running
from bench.statements import statement
from bench.testbed import Testbed

SETTLE_S = 3
IDLE_S = 30
LOOKS = 5
PAUSES = 3
WAIT_MAX_S = 120.0
VIEWS = {"cron": "the console's list", "metrics": "the metrics", "doctor": "awa doctor"}
LINES = (
    Line(
        "schedules-idle",
        "schedules",
        "CPU time of an idle worker and its sessions with 100,000 schedules",
        (at_most(1.2, of="without schedules"),),
    ),
    Line("schedules-due", "schedules", "100,000 schedules are due"),
    Line("schedules-once", "schedules", "ticks lost or repeated by a killed leader", (at_most(0),)),
    Line("schedules-maintenance", "schedules", "lateness of a delayed job meanwhile"),
    Line(
        "schedules-pause",
        "schedules",
        "pausing 100,000 schedules",
        (at_most(3, of="a plain UPDATE"),),
    ),
    Line("schedules-pause-ticks", "schedules", "lateness of another schedule's ticks meanwhile"),
    *(
        Line(
            f"schedules-{view}-{what}",
            "schedules",
            f"{what} of {words} with 100,000 schedules",
            (at_most(2, of="100 schedules"),),
        )
        for view, words in VIEWS.items()
        for what in ("time", "size")
    ),
)


def measure(testbed: Testbed) -> dict[str, Figure]:
    """Compare a database with many schedules to one with none, and then with a hundred."""
    count = testbed.scaled(100_000, 4_000)
    with testbed.fresh(AWA) as many, testbed.fresh(AWA, "few") as few:
        _fill(testbed, many, count)
        with running(AWA, "run_worker", many) as leader, running(AWA, "run_worker", few) as other:
            pids = {many: leader.event("ready")["pid"], few: other.event("ready")["pid"]}
            figures = {"schedules-idle": _idle(testbed, pids)}
            _fill(testbed, few, 100)
            reference = asyncio.run(_views(few))
            for key, (value, unit) in asyncio.run(_views(many)).items():
                figures[f"schedules-{key}"] = Figure(value, unit, reference[key][0])
            figures |= _pause(testbed, many)
            return figures | _all_due(testbed, many, count, pids[many])


def _fill(testbed: Testbed, url: str, count: int) -> None:
    with awa.Client(url) as client, testbed.connect(url) as session:
        client.set_cron_job("report-1", "@yearly", {"customer": 1}, kind="report", queue="reports")
        session.execute(statement("copy_schedule").encode(), {"count": count})
        session.execute("VACUUM ANALYZE awa.cron_jobs, awa.events")


def _idle(testbed: Testbed, pids: dict[str, int]) -> Figure:
    """Observe both workers at once. Clock ticks are too coarse, so read the scheduler's times."""
    sessions = "SELECT pid FROM pg_stat_activity WHERE datname = current_database()"
    used_ms: dict[str, dict[Path, list[float]]] = {url: {} for url in pids}
    time.sleep(testbed.scaled(SETTLE_S, 0))
    with ExitStack() as stack:
        observers = {url: stack.enter_context(testbed.connect(url)) for url in pids}
        for second in range(testbed.scaled(IDLE_S, 1) + 1):
            for url, observer in observers.items():
                backends = {pid for (pid,) in observer.execute(sessions)}
                for pid in backends - {observer.info.backend_pid} | {pids[url]}:
                    with suppress(FileNotFoundError, ProcessLookupError):  # it has just ended
                        for file in Path(f"/proc/{pid}/task").glob("*/schedstat"):
                            now_ms = int(file.read_text().split()[0]) / 1e6
                            used_ms[url].setdefault(file, [0] if second else []).append(now_ms)
            time.sleep(1)
    many, none = (sum(ms[-1] - ms[0] for ms in used.values()) for used in used_ms.values())
    return Figure(many, "ms", none)


async def _views(url: str) -> dict[str, tuple[float, str]]:
    seen: dict[str, tuple[float, str]] = {}
    token = secrets.token_hex()
    async with (
        make_pool(url) as pool,
        httpx.AsyncClient(
            transport=httpx.ASGITransport(
                create_app(pool, tokens=parse_tokens([f"b:admin:{token}"]))
            ),
            base_url="http://localhost",
            headers={"Authorization": f"Bearer {token}"},
        ) as http,
    ):
        took_ms: dict[str, list[float]] = {view: [] for view in VIEWS}
        for _ in range(LOOKS):
            await asyncio.sleep(CACHE_MAX_AGE_S)
            for view in VIEWS:
                began_s = time.perf_counter()
                if view == "doctor":
                    body = await asyncio.to_thread(_doctor, url)
                else:
                    body = (await http.get(f"/{view}")).raise_for_status().content
                took_ms[view].append((time.perf_counter() - began_s) * 1000)
                seen[f"{view}-size"] = len(body), "bytes"
    return seen | {f"{view}-time": (median(ms), "ms") for view, ms in took_ms.items()}


def _doctor(url: str) -> bytes:
    command, env = [sys.executable, "-m", "awa", "doctor"], {**os.environ, "AWA_DATABASE_URL": url}
    return subprocess.run(command, env=env, capture_output=True, check=False).stdout


def _pause(testbed: Testbed, url: str) -> dict[str, Figure]:
    """Compare the client's call to an UPDATE without triggers, while another schedule ticks."""
    took_ms: tuple[list[float], list[float]] = [], []
    with testbed.connect(url) as session, awa.Client(url) as client:
        client.set_cron_job("clock", "@every 1s", {}, kind="clock", missed="catch_up")
        session.execute("SET session_replication_role = replica")
        plain = statement("pause_schedules").encode()
        ways = (
            lambda: client.pause_cron_jobs(kind="report"),
            lambda: session.execute(plain, {"paused": True}),
        )
        for _ in range(PAUSES):
            for pause, times in zip(ways, took_ms, strict=True):
                began_s = time.perf_counter()
                pause()
                times.append((time.perf_counter() - began_s) * 1000)
                session.execute(plain, {"paused": False})
                session.execute("VACUUM awa.cron_jobs")
        _wait(lambda: client.get_cron_job("clock")["fired_count"] > 0)
        client.remove_cron_job("clock")
        ((late_s,),) = session.execute(
            "SELECT extract(epoch FROM max(created_at - (metadata #>> '{_awa_cron,tick}')"
            "::timestamptz))::float8 FROM awa.jobs WHERE kind = 'clock'"
        )
    return {
        "schedules-pause": Figure(median(took_ms[0]), "ms", median(took_ms[1])),
        "schedules-pause-ticks": Figure(late_s * 1000, "ms"),
    }


def _all_due(testbed: Testbed, url: str, count: int, leader_pid: int) -> dict[str, Figure]:
    """Time the first half of the ticks, kill the leader, and count after the next has finished."""
    with testbed.connect(url) as session, awa.Client(url) as client:

        def fired() -> int:
            return int(session.execute("SELECT count(*) FROM awa.cron_ticks").fetchall()[0][0])

        session.execute("UPDATE awa.cron_jobs SET next_fire_at = date_trunc('second', now())")
        began_s, run_at = time.perf_counter(), datetime.now(UTC) + timedelta(seconds=1)
        delayed = client.insert({}, kind="other", queue="other", run_at=run_at)
        _wait(lambda: fired() >= count / 2)
        rate = fired() / (time.perf_counter() - began_s)
        os.kill(leader_pid, signal.SIGKILL)
        with running(AWA, "run_worker", url):
            _wait(lambda: fired() >= count and client.get_job(delayed.id).ready_at is not None)
        ((jobs, customers),) = session.execute(
            "SELECT count(*), count(DISTINCT args::text) FROM awa.jobs WHERE kind = 'report'"
        )
        ready_at = client.get_job(delayed.id).ready_at
    assert ready_at is not None
    return {
        "schedules-due": Figure(rate, "jobs/s"),
        "schedules-once": Figure(count - customers + jobs - customers, ""),
        "schedules-maintenance": Figure((ready_at - run_at).total_seconds() * 1000, "ms"),
    }


def _wait(is_done: Callable[[], bool]) -> None:
    until_s = time.monotonic() + WAIT_MAX_S
    while not is_done():
        if time.monotonic() > until_s:
            raise TimeoutError("the leader hasn't enqueued the ticks")
        time.sleep(0.25)
