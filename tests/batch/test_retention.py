"""Ended operations are deleted in chunks after their retention. Active ones are never deleted."""

from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from awa.batch.request.records import read as batch
from awa.batch.run import retention
from awa.batch.run.runner import Runner
from awa.batch.submit import control as batch_control
from awa.batch.submit.submit import submit
from awa.core.db.pool import Pool
from awa.core.errors import NotFound, ValidationError
from tests.batch.kit import Conn, Row, add_jobs, new_runner, operate, value
from tests.fixtures.maintenance_tasks import store_retention

LEFT = """
    SELECT (SELECT count(*) FROM awa.batch_operations),
        (SELECT count(*) FROM awa.batch_operation_items),
           (SELECT count(*) FROM awa.batch_operation_totals),
               (SELECT count(*) FROM awa.batch_operation_events)
"""


async def left(conn: Conn) -> tuple[Any, ...]:
    """Count the operations, items, totals and events."""
    row = await (await conn.execute(LEFT)).fetchone()
    assert row is not None
    return tuple(row)


async def done(conn: Conn, runner: Runner, jobs: int, queue: str) -> Row:
    """Create an ended operation with this many items."""
    await add_jobs(conn, jobs, queue=queue)
    return await operate(conn, runner, "set_priority", {"priority": 1}, {"queue": queue})


async def test_operations_are_kept_during_their_retention(conn: Conn, runner: Runner) -> None:
    operation = await done(conn, runner, 3, "a")
    almost = operation["retention_until"] - timedelta(seconds=1)
    assert await retention.delete_expired(conn, almost) == 0
    assert (await left(conn))[:2] == (1, 3)


async def test_expired_operation_is_deleted_with_its_items_totals_and_events(
    conn: Conn, runner: Runner
) -> None:
    operation = await done(conn, runner, 3, "a")
    await done(conn, runner, 2, "b")
    assert (
        await retention.delete_expired(conn, operation["retention_until"] + timedelta(days=1)) == 7
    )
    assert await left(conn) == (0, 0, 0, 0)
    with pytest.raises(NotFound):
        await batch.get(conn, operation["id"])


async def test_deletion_of_an_operation_continues_in_the_next_run(
    conn: Conn, runner: Runner, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(retention, "CHUNK_ITEMS", 60)
    operation = await done(conn, runner, 150, "a")
    expired = operation["retention_until"]
    assert await retention.delete_expired(conn, expired) == 60
    operations, items, *_ = await left(conn)
    assert operations == 1
    assert 0 < items <= 90  # whole blocks are deleted
    while await retention.delete_expired(conn, expired) == 60:
        pass
    assert await left(conn) == (0, 0, 0, 0)
    assert await retention.delete_expired(conn, expired) == 0


async def test_retention_of_operations_is_a_setting(conn: Conn, pool: Pool) -> None:
    await store_retention(conn, batch_op_retention_days=2.5)
    runner = await new_runner(conn, pool)
    operation = await done(conn, runner, 1, "a")
    assert operation["retention_until"] - operation["finalized_at"] == timedelta(days=2.5)


async def test_purge_deletes_operations_that_ended_before_the_given_time(
    conn: Conn, runner: Runner
) -> None:
    old = await done(conn, runner, 3, "a")
    new = await done(conn, runner, 3, "b")
    now = datetime.now(UTC) + timedelta(hours=1)
    assert await retention.purge(conn, old["finalized_at"], now=now) == 0
    assert await retention.purge(conn, new["finalized_at"], now=now) == 1
    assert await value(conn, "SELECT id FROM awa.batch_operations") == new["id"]
    assert await retention.purge(conn, now, now=now) == 1
    assert await left(conn) == (0, 0, 0, 0)


@pytest.mark.parametrize("steps", [0, 1, 2, 3])
async def test_purge_never_deletes_active_operations(
    conn: Conn, runner: Runner, steps: int
) -> None:
    await add_jobs(conn, 300)
    submitted = await submit(conn, "set_priority", {"kind": "work"}, {"priority": 1})
    for _ in range(steps):
        await runner.step()
    before = await left(conn)
    far = datetime.now(UTC) + timedelta(days=36_500)
    assert await retention.delete_expired(conn, far) == 0
    assert await retention.purge(conn, far, now=far) == 0
    if steps:
        await batch_control.cancel(conn, submitted["id"])
        assert await retention.delete_expired(conn, far) == 0
        assert await retention.purge(conn, far, now=far) == 0
        before = (*before[:3], before[3] + 1)
    assert await left(conn) == before


async def test_purge_rejects_a_time_without_offset_or_in_the_future(conn: Conn) -> None:
    with pytest.raises(ValidationError, match="before"):
        await retention.purge(conn, datetime(2026, 1, 1))  # noqa: DTZ001
    with pytest.raises(ValidationError, match="future"):
        await retention.purge(conn, datetime.now(UTC) + timedelta(days=1))
