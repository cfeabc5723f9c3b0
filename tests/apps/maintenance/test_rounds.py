"""Maintenance tasks run concurrently: none delays or ends another."""

import asyncio
import time
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import datetime
from types import SimpleNamespace
from typing import Any

import pytest
from psycopg import AsyncConnection

from awa.apps.maintenance import rounds
from awa.apps.maintenance.leader import Term
from awa.apps.maintenance.maintenance import maintenance_tasks
from awa.apps.maintenance.rounds import Rounds, TaskSchedule, leader_sleeper, run_bounded
from awa.core.db import run
from awa.core.db.pool import Pool
from awa.core.db.run import Connection
from awa.core.engine.maintaining import statistics_task
from awa.core.engine.maintaining.leases import STATEMENT_MAX_MS, MaintenanceTask, RunOnce
from awa.core.engine.working.idle import Sleeper
from awa.core.settings import Settings


class Probe:
    """Creates maintenance tasks that count their runs, and waits for a number of runs."""

    def __init__(self) -> None:
        self.runs: Counter[str] = Counter()
        self.changed = asyncio.Condition()

    def maintenance_task(
        self,
        name: str,
        act: RunOnce,
        *,
        interval_s: float = 0.01,
        bound: int = 100,
        statement_max_ms: int = STATEMENT_MAX_MS,
    ) -> MaintenanceTask:
        async def run_once(conn: Connection, now: datetime | None) -> int:
            async with self.changed:
                self.runs[name] += 1
                self.changed.notify_all()
            return await act(conn, now)

        return MaintenanceTask(name, interval_s, bound, run_once, statement_max_ms)

    async def has_run(self, name: str, runs: int) -> None:
        async with asyncio.timeout(60), self.changed:
            await self.changed.wait_for(lambda: self.runs[name] >= runs)


async def nothing(conn: Connection, now: datetime | None) -> int:
    return 0


async def work(conn: Connection, now: datetime | None) -> int:
    return 1


async def sleep_in_the_database(conn: Connection, now: datetime | None) -> int:
    await conn.execute("SELECT pg_sleep(600)")
    return 0


async def fail(conn: Connection, now: datetime | None) -> int:
    raise RuntimeError("a maintenance task's surprise")


@asynccontextmanager
async def kept(
    term: Term, pool: Pool, *maintenance_tasks: MaintenanceTask, sleeper: Sleeper | None = None
) -> AsyncIterator[None]:
    term.valid_until_s = time.monotonic() + 3_600
    kept = Rounds(maintenance_tasks, term, pool, Settings(), sleeper or leader_sleeper())
    task = asyncio.create_task(kept.run())
    try:
        yield
    finally:
        term.end()
        kept.end()
        async with asyncio.timeout(60):
            await task


@pytest.fixture(autouse=True)
async def _long_lease(term: Term, conn: AsyncConnection[Any]) -> None:
    await conn.execute("UPDATE awa.leases SET expires_at = now() + interval '1 hour'")


async def test_slow_maintenance_task_does_not_delay_the_others(term: Term, pool: Pool) -> None:
    probe = Probe()
    slow = probe.maintenance_task("slow", sleep_in_the_database, statement_max_ms=600_000)
    quick = probe.maintenance_task("good", work)
    async with kept(term, pool, slow, quick):
        await probe.has_run("slow", 1)
        await probe.has_run("good", 20)
        assert probe.runs["slow"] == 1


async def test_exception_in_a_maintenance_task_stops_neither_it_nor_the_others(
    term: Term, pool: Pool, caplog: pytest.LogCaptureFixture
) -> None:
    probe = Probe()
    async with kept(
        term, pool, probe.maintenance_task("bad", fail), probe.maintenance_task("good", work)
    ):
        await probe.has_run("bad", 3)
        await probe.has_run("good", 20)
    assert any("bad" in one and "a maintenance task's surprise" in one for one in caplog.messages)


async def test_failing_maintenance_task_is_repeated_with_growing_pauses(
    term: Term, pool: Pool, monkeypatch: pytest.MonkeyPatch
) -> None:
    pauses: list[float] = []

    async def note(event: asyncio.Event, seconds: float) -> bool:
        pauses.append(round(seconds, 1))
        if len(pauses) > 20:
            event.set()
        return event.is_set()

    monkeypatch.setattr(rounds, "wait", note)
    monkeypatch.setattr(rounds, "time", SimpleNamespace(monotonic=lambda: 0.0))
    async with kept(term, pool, MaintenanceTask("bad", 0.2, 1, fail)):
        await term.ended.wait()
    assert pauses[:3] == [0.8, 1.6, 3.2]
    assert max(pauses) == rounds.BACKOFF_MAX_S


async def test_maintenance_task_that_reaches_its_limit_is_repeated_at_once(
    term: Term, pool: Pool
) -> None:
    left = 5

    async def backlog(conn: Connection, now: datetime | None) -> int:
        nonlocal left
        left -= 1
        return 100 if left > 0 else 0

    probe = Probe()
    async with kept(term, pool, probe.maintenance_task("busy", backlog, interval_s=3600)):
        await probe.has_run("busy", 5)


async def test_statement_of_a_maintenance_task_has_a_timeout_on_the_server(
    term: Term, pool: Pool, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def run_once(conn: Connection, now: datetime | None) -> int:
        await conn.execute("SELECT pg_sleep(600)")
        return 0

    monkeypatch.setattr(rounds, "HANGING_EXTRA_S", 60.0)
    with pytest.raises(Exception, match="statement timeout"):
        await run_bounded(MaintenanceTask("slow", 1, 1, run_once, statement_max_ms=100), term, pool)


async def test_maintenance_task_that_hangs_outside_the_database_is_cancelled(
    term: Term, pool: Pool, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def hang(conn: Connection, now: datetime | None) -> int:
        await asyncio.Event().wait()
        return 0

    monkeypatch.setattr(rounds, "HANGING_EXTRA_S", 0.05)
    with pytest.raises(TimeoutError):
        await run_bounded(MaintenanceTask("hung", 1, 1, hang, statement_max_ms=50), term, pool)


async def test_maintenance_tasks_end_with_the_term_of_the_leader(term: Term, pool: Pool) -> None:
    probe = Probe()
    async with kept(
        term, pool, probe.maintenance_task("idle", nothing), probe.maintenance_task("busy", work)
    ):
        await probe.has_run("idle", 1)
        await probe.has_run("busy", 2)


@pytest.mark.parametrize("shared_max_s", [0.0, 60.0], ids=["slow", "quick"])
async def test_maintenance_task_that_found_nothing_runs_again_when_a_job_is_due(
    term: Term,
    pool: Pool,
    conn: AsyncConnection[Any],
    monkeypatch: pytest.MonkeyPatch,
    shared_max_s: float,
) -> None:
    monkeypatch.setattr(rounds, "SHARED_MAX_S", shared_max_s)
    monkeypatch.setattr(rounds, "QUIET_INTERVAL_S", 3_600.0)
    never_polls = Sleeper("", 3_600.0, 3_600.0, rounds.POLL_POLICY)
    await conn.execute("SELECT awa.enqueue('later', run_at => now() + interval '1 hour')")
    await conn.execute("UPDATE awa.deferred_jobs SET run_at = now()")
    probe = Probe()
    async with kept(term, pool, probe.maintenance_task("promotion", nothing), sleeper=never_polls):
        await probe.has_run("promotion", 4)


def test_statistics_are_recorded_more_often_until_the_first_job_has_ended() -> None:
    plan = TaskSchedule(statistics_task.TASK, alone=False)
    waits = []
    for ended_jobs in (0, 0, 3, 0):
        plan.ended(0.0, ended_jobs)
        waits.append(plan.next_s)
    assert waits == [5, 5, 10, 10]


TICK = "INSERT INTO awa.cron_ticks (name, tick, state, check_at) VALUES ('s', {})"
SCHEDULE = """
    INSERT INTO awa.cron_jobs (name, app, cron_expr, timezone, missed, args, options)
    VALUES ('s', 'app', '@daily', 'UTC', 'coalesce', '{}', '{}')"""
DECLARATION = """
    INSERT INTO awa.cron_declarations (name, app, version, cron_expr, timezone, missed, args,
                                       options)
    VALUES ('s', 'app', '', '@daily', 'UTC', 'coalesce', '{}', '{}')"""


@pytest.mark.parametrize(
    ("name", "has_schedule", "change"),
    [
        ("cron-backfills", True, TICK.format("now(), 'queued', NULL")),
        ("cron-ticks", True, TICK.format("now(), 'enqueued', now()")),
        ("cron-retirement", False, DECLARATION),
        ("cron-retirement", False, SCHEDULE),
    ],
    ids=["queued tick", "tick to check", "declaration", "schedule"],
)
async def test_periodic_maintenance_task_is_skipped_until_it_has_something_to_look_at(
    term, pool, conn, monkeypatch, *, name, has_schedule, change
):
    monkeypatch.setattr(rounds, "QUIET_INTERVAL_S", 0.0)
    monkeypatch.setattr(rounds, "SHARED_MAX_S", 3_600.0)
    if has_schedule:
        await conn.execute(SCHEDULE)
        await conn.execute(TICK.format("'epoch', 'enqueued', 'infinity'"))
    probe = Probe()
    async with kept(
        term, pool, probe.maintenance_task(name, nothing), probe.maintenance_task("other", nothing)
    ):
        await probe.has_run("other", 3)
        assert probe.runs[name] == 0
        await conn.execute(change)
        await probe.has_run(name, 1)


async def test_agenda_names_only_maintenance_tasks_that_exist(conn: AsyncConnection[Any]) -> None:
    params = {"stale_after_s": 30.0, "check_s": 10.0, "undo_s": 600.0}
    agenda = await run.row(conn, "maintenance/agenda", params)
    named = {*agenda.pop("needless"), *agenda} - {rounds.BATCH_OPERATIONS}
    assert named < {maintenance_task.name for maintenance_task in maintenance_tasks(Settings())}
