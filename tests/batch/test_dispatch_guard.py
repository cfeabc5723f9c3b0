"""The dispatch guard slows down or holds operations that harm others, and releases them again."""

import asyncio
import logging
from dataclasses import replace
from typing import Any

import httpx
import pytest

from awa.batch.request.records import read as batch
from awa.batch.run import dispatch_guard
from awa.batch.run.dispatch_guard import DispatchGuard
from awa.batch.run.runner import Runner
from awa.batch.submit import control
from awa.batch.submit.submit import submit
from awa.batch.submit.undo import undo
from awa.core.settings import Settings
from awa.monitoring.diagnosing import diagnosis
from tests.batch.kit import (
    Conn,
    a_runtime,
    add_jobs,
    add_scheduled,
    claim_jobs,
    new_runner,
    run_to_end,
    value,
)
from tests.fixtures.commands import Awa
from tests.fixtures.pages import Visitor

# Shadows the server's own view.
REPLICA = """
    CREATE SCHEMA shadow;
    CREATE TABLE shadow.pg_stat_replication AS
    SELECT 'reports' AS application_name, 'streaming' AS state, interval '45 s' AS replay_lag,
           '0/1'::pg_lsn AS replay_lsn, '0/2'::pg_lsn AS sent_lsn;
    SET search_path = shadow, pg_catalog
"""
# Other tests write to the same log.
SETTINGS = Settings(guard_wal_mb_per_s=0)


@pytest.fixture
async def operation(conn: Conn, runner: Runner, monkeypatch: pytest.MonkeyPatch) -> Any:
    """The id of a running operation. Each check is due at once, and holds don't expire."""
    monkeypatch.setattr(dispatch_guard, "CHECK_INTERVAL_S", 0.0)
    monkeypatch.setattr("awa.batch.run.runner.CHECK_INTERVAL_S", 0.0)
    monkeypatch.setattr(dispatch_guard, "HOLD_S", 600.0)
    await add_jobs(conn, 400)
    submitted = await submit(conn, "move_queue", {"queue": "default"}, {"queue": "target"})
    while (await batch.get(conn, submitted["id"]))["state"] != "running":
        await runner.step()
    return submitted["id"]


async def checked(conn: Conn, guard: DispatchGuard) -> Any:
    await guard.check(conn)
    return await value(conn, "SELECT throttle FROM awa.batch_operations")


async def test_operation_is_held_until_the_replica_has_caught_up(
    conn: Conn, runner: Runner, operation: Any, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO, "awa.operations")
    await conn.execute(REPLICA)
    guard = DispatchGuard(SETTINGS)
    held = await checked(conn, guard)
    assert (held["action"], held["signal"]) == ("held", "replication_lag")
    assert await checked(conn, guard) == held
    assert not await runner.step()
    await conn.execute("UPDATE pg_stat_replication SET replay_lsn = sent_lsn")
    slowed = await checked(conn, guard)
    assert slowed == held | {"action": "slowed", "since": slowed["since"]}
    assert slowed["since"] != held["since"]
    assert await runner.step()
    rests = [guard.rest]
    while await checked(conn, guard):
        rests.append(guard.rest)
    assert rests == sorted(set(rests), reverse=True)
    assert (rests[-1] <= dispatch_guard.REST_MIN, guard.rest) == (True, 0)
    assert [record.levelname for record in caplog.records] == ["WARNING", "WARNING", "INFO"]
    assert held["reason"] in caplog.text


async def test_every_interface_shows_the_reason(
    conn: Conn, operation: Any, awa: Awa, api: httpx.AsyncClient, console: Visitor
) -> None:
    await conn.execute(REPLICA)
    held = await checked(conn, DispatchGuard(SETTINGS))
    assert (await api.get(f"/api/batch-ops/{operation}")).json()["throttle"] == held
    assert held["reason"] in (await console.get(f"/operations/{operation}")).text
    assert "reports" in (await asyncio.to_thread(awa, "batch-ops", "show", str(operation))).out
    findings = {finding.code: finding for finding in await diagnosis.examine(conn)}
    assert held["reason"] in findings["operations_throttled"].detail
    assert (await control.pause(conn, operation))["throttle"] is None


async def test_operation_with_priority_one_is_only_slowed(
    conn: Conn, runner: Runner, operation: Any
) -> None:
    await conn.execute(REPLICA)
    await conn.execute("UPDATE awa.batch_operations SET priority = 1")
    assert (await checked(conn, DispatchGuard(SETTINGS)))["action"] == "slowed"
    assert await runner.step()
    assert await checked(conn, DispatchGuard(Settings(guard_replication_lag_s=0))) is None


@pytest.mark.parametrize(
    "fault",
    [
        "UPDATE pg_stat_replication SET state = NULL, replay_lag = NULL",
        "ALTER TABLE pg_stat_replication DROP replay_lag",
    ],
)
async def test_unreadable_signal_is_logged_once_and_stops_nothing(
    conn: Conn, operation: Any, caplog: pytest.LogCaptureFixture, fault: str
) -> None:
    await conn.execute(f"{REPLICA}; {fault}")
    guard = DispatchGuard(SETTINGS)
    assert [await checked(conn, guard) for _ in range(2)] == [None, None]
    assert caplog.text.count("replication_lag") == 1


async def test_runner_rests_while_the_server_writes_too_much(
    conn: Conn, pool: Any, operation: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    rests: list[float] = []

    async def rest(_: asyncio.Event, seconds: float) -> None:
        rests.append(seconds)

    monkeypatch.setattr("awa.batch.run.runner.wait", rest)
    runner = await new_runner(conn, pool, guard_wal_mb_per_s=1e-6)
    for expected in (0, 1):
        await runner.guarded_step(asyncio.Event())
        assert len(rests) == expected
    assert (await batch.get(conn, operation))["throttle"]["signal"] == "wal_rate"


@pytest.mark.parametrize(
    ("queue", "usual_ms", "now_ms", "slowed"),
    [
        ("mail", [0] * 10, [9_000] * 10, True),
        ("mail", [10] * 10, [24] * 10, False),  # nobody notices this
        ("mail", [500] * 10, [600] * 10, False),
        ("mail", [2_000] * 10, [9_000] * 10, False),  # it had a backlog
        ("target", [0] * 10, [9_000] * 10, False),
        ("mail", [100] * 100, [100] * 97 + [900] * 3, True),
        ("mail", [100] * 100, [100] * 99 + [900], False),
        ("mail", [100] * 97 + [800] * 3, [100] * 97 + [900] * 3, False),
    ],
)
async def test_operation_slows_down_if_other_queues_wait_much_longer(
    conn: Conn,
    operation: Any,
    monkeypatch: pytest.MonkeyPatch,
    *,
    queue: str,
    usual_ms: list[int],
    now_ms: list[int],
    slowed: bool,
) -> None:
    assert await slowed_by_waits(conn, monkeypatch, queue, usual_ms, now_ms) == slowed


async def slowed_by_waits(conn, monkeypatch, queue, usual_ms=(0,) * 10, now_ms=(9_000,) * 10):
    """Return whether the guard reacts to these waits. Times are stretched a hundredfold."""
    for name in ("USUAL_CLAIMS_S", "BACKLOG_MS"):
        monkeypatch.setattr(dispatch_guard, name, 100 * getattr(dispatch_guard, name))
    monkeypatch.setattr(dispatch_guard, "RECENT_CLAIMS_S", 1_000.0)
    monkeypatch.setattr(dispatch_guard, "CHECK_INTERVAL_S", 0.0)
    runtime = await a_runtime(conn)

    async def claim_after(waits_ms):
        await conn.execute(
            "UPDATE awa.ready_entries SET ready_at = ready_at - make_interval(secs => w.s / 10.0) "
            "FROM unnest(%s::int[], %s::bigint[]) w(s, id) WHERE job_id = w.id",
            [list(waits_ms), await add_jobs(conn, len(waits_ms), queue=queue, priority=1)],
        )
        for _ in waits_ms:
            await claim_jobs(conn, queue, 1, runtime)

    await claim_after(usual_ms)
    await conn.execute("UPDATE awa.batch_operations SET started_at = now()")
    await claim_after(now_ms)
    limit_ms = 100 * SETTINGS.guard_claim_latency_ms
    await DispatchGuard(replace(SETTINGS, guard_claim_latency_ms=limit_ms)).check(conn)
    signal = await value(conn, "SELECT max(throttle ->> 'signal') FROM awa.batch_operations")
    assert signal in ("claim_latency", None)
    return signal is not None


async def advance_to(conn, runner, operation, state):
    while (await batch.get(conn, operation["id"]))["state"] != state:
        assert await runner.step()


@pytest.mark.parametrize("queue", ["default", "target", "mail"])
@pytest.mark.parametrize("add", [add_jobs, add_scheduled])
@pytest.mark.parametrize("undoes", [False, True])
async def test_only_queues_that_the_operation_leaves_alone_slow_it(
    conn, runner, monkeypatch, *, queue, add, undoes
):
    await add(conn, 400, kind="invoice")
    operation = await submit(conn, "move_queue", {"kind": "invoice"}, {"queue": "target"})
    if undoes:
        await run_to_end(runner)
        operation = await undo(conn, operation["id"])
    await advance_to(conn, runner, operation, "running")
    assert await slowed_by_waits(conn, monkeypatch, queue) == (queue == "mail")


async def test_queue_that_has_been_emptied_does_not_slow_a_cancellation(conn, runner, monkeypatch):
    await add_jobs(conn, 50, kind="invoice", queue="first")
    await add_jobs(conn, 400, kind="invoice")
    await advance_to(conn, runner, await submit(conn, "cancel", {"kind": "invoice"}, {}), "running")
    await runner.step()
    assert not await slowed_by_waits(conn, monkeypatch, "first")


@pytest.mark.parametrize(
    ("where", "slowed"), [({"kind": "work"}, False), ({"queues": ["default"]}, True)]
)
async def test_waits_slow_a_scan_only_if_its_queues_are_known(
    conn, runner, monkeypatch, where, slowed
):
    await advance_to(conn, runner, await submit(conn, "cancel", where, {}), "scanning")
    assert await slowed_by_waits(conn, monkeypatch, "mail") == slowed


async def test_waits_in_another_queue_slow_an_operation_with_a_hold(conn, runner, monkeypatch):
    await add_jobs(conn, 400)
    operation = await submit(conn, "cancel", {"queue": "default"}, {}, hold_jobs=True)
    await advance_to(conn, runner, operation, "running")
    assert await slowed_by_waits(conn, monkeypatch, "mail")
