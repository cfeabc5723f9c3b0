"""A drain is an operation that its caller waits for, and runs if there is no leader."""

import asyncio
from unittest.mock import patch

import pytest

from awa.batch import Bulk, Result
from awa.batch.run.runner import Runner
from awa.batch.submit import control
from awa.batch.submit.submit import submit
from awa.core.db.pool import Pool
from awa.core.errors import Conflict
from awa.core.settings import Settings
from awa.core.support.waiting import Backoff
from awa.queues.service import drain
from tests.batch.kit import (
    Conn,
    add_jobs,
    add_scheduled,
    jobs_by,
    lead,
    new_runner,
    pictures,
    run_to_end,
    undone,
    value,
)


async def started(pool: Pool) -> asyncio.Task[Result]:
    """Start a drain, and return after it has polled the operation three times."""
    polls: asyncio.Queue[None] = asyncio.Queue()

    class CountedBackoff(Backoff):
        def advance(self) -> float:
            polls.put_nowait(None)
            return super().advance()

    with patch("awa.batch.direct.Backoff", CountedBackoff):
        task = asyncio.create_task(drain(Bulk(pool, Settings()), "default"))
        for _ in range(3):
            await polls.get()
    return task


async def test_caller_runs_only_its_own_operation_without_a_leader(conn: Conn, pool: Pool) -> None:
    await add_scheduled(conn, 1)
    await conn.execute(
        "UPDATE awa.deferred_jobs SET state = 'waiting_external', callback_id = gen_random_uuid()"
    )
    await add_jobs(conn, 3)
    before = await pictures(conn)
    other = await submit(conn, "set_priority", {"kind": "work"}, {"priority": 1})
    done = await drain(Bulk(pool, Settings()), "default")
    assert (done.changed, done.more) == (3, False)
    assert await jobs_by(conn, "state") == {"cancelled": 3, "waiting_external": 1}
    assert (await control.cancel(conn, other["id"]))["started_at"] is None
    await undone(conn, await new_runner(conn, pool), done.operation)
    assert await pictures(conn) == before


@pytest.mark.parametrize("leader_dies", [False, True])
async def test_caller_waits_while_there_is_a_leader(
    conn: Conn, pool: Pool, runner: Runner, leader_dies: bool
) -> None:
    await add_jobs(conn, 3)
    task = await started(pool)
    assert await value(conn, "SELECT state FROM awa.batch_operations") == "pending"
    if leader_dies:
        await runner.step()
        await conn.execute("UPDATE awa.leases SET expires_at = '-infinity'")
    else:
        await run_to_end(runner)
    assert (await task).changed == 3


async def test_held_drain_changes_nothing_and_ends_with_its_caller(
    conn: Conn, pool: Pool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("awa.batch.direct.CANCEL_MAX_S", 60.0)
    await add_jobs(conn, 3)
    await control.hold_all(conn)
    task = await started(pool)
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    assert await value(conn, "SELECT state FROM awa.batch_operations") == "cancelled"
    assert await jobs_by(conn, "state") == {"available": 3}


async def test_caller_gets_an_error_if_its_operation_is_cancelled(conn: Conn, pool: Pool) -> None:
    await lead(conn)
    task = await started(pool)
    await control.cancel(conn, await value(conn, "SELECT id FROM awa.batch_operations"))
    with pytest.raises(Conflict):
        await task
