"""A move and its undo keep what its jobs share, and what differs between them."""

from typing import Any

import pytest

from awa.batch.run.runner import Runner
from awa.queues import service as queues
from tests.batch.kit import (
    Conn,
    add_jobs,
    claim_jobs,
    jobs_by,
    operate,
    pictures,
    rows,
    undone,
    value,
)

MOVE: Any = ("move_queue", {"queue": "target"}, {"queue": "default"})
MISPLACED_ITEMS = """
    SELECT count(*) FROM awa.batch_operation_items i
     WHERE i.found_seq IS DISTINCT FROM i.job_id OR NOT EXISTS (
           SELECT FROM awa.ready_entries r
            WHERE (r.job_id, r.lane_id, r.lane_seq) = (i.job_id, i.lane_id, i.lane_seq)
              AND r.slot = i.slot AND r.lane_seq <> r.job_id)
"""


async def moved_and_restored(conn: Conn, runner: Runner) -> None:
    before = await pictures(conn)
    operation = await operate(conn, runner, *MOVE)
    assert operation["processed"] == len(before)
    assert await jobs_by(conn, "queue") == {"target": len(before)}
    assert (await undone(conn, runner, operation))["processed"] == len(before)
    assert await pictures(conn) == before


async def test_items_store_the_old_values_and_both_positions(conn: Conn, runner: Runner) -> None:
    await add_jobs(conn, 3)
    await add_jobs(conn, 2, queue="other")  # a gap in the positions
    await add_jobs(conn, 3, metadata={"trace": 1})
    assert (await operate(conn, runner, *MOVE))["totals"] == {"processed": {"changed": 6}}
    stored = await rows(conn, "SELECT DISTINCT before, attempt FROM awa.batch_operation_items")
    assert stored == [{"before": {"queue": "default"}, "attempt": None}]
    assert await value(conn, MISPLACED_ITEMS) == 0


async def test_unique_keys_move_with_their_jobs(conn: Conn, runner: Runner) -> None:
    for key, queue in (("a", "default"), ("b", "default"), ("b", "target")):
        await add_jobs(conn, 1, queue=queue, unique_opts={"key": key, "by_queue": True})
    operation = await operate(conn, runner, *MOVE)
    assert (operation["processed"], operation["errored"]) == (1, 1)


async def test_undo_keeps_the_origin_of_an_earlier_move(conn: Conn, runner: Runner) -> None:
    await add_jobs(conn, 3, queue="first")
    await operate(conn, runner, "move_queue", {"queue": "default"}, {"queue": "first"})
    await moved_and_restored(conn, runner)


@pytest.mark.parametrize("origins", [("a", "b"), ("a", "default"), ("default", "a", "a")])
async def test_undo_keeps_the_different_origins_of_jobs_in_one_lane(
    conn: Conn, runner: Runner, origins: tuple[str, ...]
) -> None:
    for origin in origins:
        await add_jobs(conn, 2, queue=origin)
        await operate(conn, runner, "move_queue", {"queue": "default"}, {"queue": origin})
    await moved_and_restored(conn, runner)


async def test_undo_keeps_the_order_of_jobs_that_need_different_checks(
    conn: Conn, runner: Runner
) -> None:
    ids = await add_jobs(conn, 5)
    moved = await operate(conn, runner, *MOVE)
    away = await operate(conn, runner, "move_queue", {"queue": "away"}, {"ids": ids[3:]})
    await undone(conn, runner, away)
    await operate(conn, runner, "move_queue", {"queue": "away"}, {"ids": ids[1:2]})
    back = await undone(conn, runner, moved)
    assert back["totals"] == {"processed": {"changed": 4}, "skipped": {"moved": 1}}
    assert [job.job_id for job in await claim_jobs(conn, "default", 5)] == [ids[0], *ids[2:]]


async def test_undo_restores_several_priorities(conn: Conn, runner: Runner) -> None:
    for priority in (1, 3, 4):
        await add_jobs(conn, 1, priority=priority)
    await moved_and_restored(conn, runner)


@pytest.mark.parametrize("sharded", ["default", "target"])
async def test_undo_restores_the_shard_of_an_ordering_key(
    conn: Conn, runner: Runner, sharded: str
) -> None:
    await queues.set_enqueue_shards(conn, sharded, 8)
    key = await value(
        conn,
        "SELECT min(k::text) FROM generate_series(1, 20) k WHERE awa.shard_for(8, k::text) > 0",
    )
    await add_jobs(conn, 3, ordering_key=key)
    shards = "SELECT array_agg(enqueue_shard) FROM awa.jobs"
    before = await value(conn, shards)
    await moved_and_restored(conn, runner)
    assert await value(conn, shards) == before
