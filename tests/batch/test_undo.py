"""Undo restores exactly the jobs that are still as the operation left them."""

import pytest
from psycopg.types.json import Jsonb

from awa.batch.request.records import read as batch_read
from awa.batch.run.runner import Runner
from awa.batch.submit import control as batch
from awa.batch.submit.submit import submit
from awa.batch.submit.undo import undo
from awa.core.db.pool import Pool
from awa.core.engine import change as engine
from awa.core.errors import Conflict
from awa.queues import service as queues
from tests.batch.kit import (
    Conn,
    Row,
    add_jobs,
    add_scheduled,
    check_sums,
    claim_jobs,
    jobs_by,
    new_runner,
    operate,
    pictures,
    promote,
    rows,
    run_to_end,
    undone,
    value,
)
from tests.fixtures.engine import World
from tests.fixtures.refusals import details

TO = {"queue": "esc"}
UNKNOWN = "00000000-0000-0000-0000-000000000000"


async def move(conn: Conn, job: int, queue: str) -> None:
    """Move one job, as another operator would."""
    async with conn.transaction():
        (done,) = await engine.relocate(conn, await engine.lock_waiting(conn, [job]), queue=queue)
    assert done.outcome == "moved"


async def test_undo_restores_jobs_exactly(conn: Conn, runner: Runner) -> None:
    await add_jobs(conn, 3, metadata={"mine": 1}, tags=["t"], priority=3)
    await add_jobs(conn, 2, queue="b")
    await add_scheduled(conn, 2, priority=4)
    before = await pictures(conn)
    moved = await operate(
        conn, runner, "move_queue", {"queue": "esc", "priority": 2}, {"kind": "work"}
    )
    assert moved["processed"] == 7
    assert await jobs_by(conn, "queue") == {"esc": 7}
    back = await undone(conn, runner, moved, reason="wrong queue")
    assert (back["op_kind"], back["state"], back["undo_of"]) == ("undo", "completed", moved["id"])
    assert back["totals"] == {"processed": {"changed": 7}}
    assert await pictures(conn) == before


async def test_undo_restores_the_priority(conn: Conn, runner: Runner) -> None:
    await add_jobs(conn, 3, priority=3)
    await add_scheduled(conn, 3, priority=4)
    before = await pictures(conn)
    done = await operate(conn, runner, "set_priority", {"priority": 1}, {"kind": "work"})
    assert (await undone(conn, runner, done))["processed"] == 6
    assert await pictures(conn) == before


async def test_undo_keeps_the_order_of_the_jobs(conn: Conn, runner: Runner) -> None:
    ids = await add_jobs(conn, 30)
    moved = await operate(conn, runner, "move_queue", TO, {"kind": "work"})
    await undone(conn, runner, moved)
    assert [job.job_id for job in await claim_jobs(conn, "default", 30)] == ids


async def test_undo_keeps_the_original_queue_recorded_by_an_earlier_move(
    conn: Conn, runner: Runner
) -> None:
    """The job was moved there and back before.

    The undo removes only what its own operation recorded.
    """
    (job,) = await add_jobs(conn, 1, metadata={"mine": 1})
    await move(conn, job, "x")
    await move(conn, job, "default")
    before = await pictures(conn)
    assert before[0]["metadata"] == {"mine": 1, "_awa_original_queue": "default"}
    spec = {"queue": "esc", "priority": 1}
    moved = await operate(conn, runner, "move_queue", spec, {"kind": "work"})
    (item,) = await rows(conn, "SELECT before FROM awa.batch_operation_items")
    assert item["before"] == {
        "queue": "default",
        "priority": 2,
        "metadata": {"_awa_original_queue": "default"},
    }
    await undone(conn, runner, moved)
    assert await pictures(conn) == before


async def test_undo_keeps_the_original_queue_of_a_scheduled_job(conn: Conn, runner: Runner) -> None:
    (job,) = await add_scheduled(conn, 1)
    await move(conn, job, "x")
    before = await pictures(conn)
    moved = await operate(conn, runner, "move_queue", {**TO, "priority": 1}, {"kind": "work"})
    await undone(conn, runner, moved)
    assert await pictures(conn) == before


async def test_undo_restores_the_shard_of_jobs_with_an_ordering_key(
    conn: Conn, runner: Runner
) -> None:
    """They were moved through a queue with a single shard."""
    await queues.set_enqueue_shards(conn, "default", 4)
    for key in "abcdefgh":
        await add_jobs(conn, 1, ordering_key=key)
        await add_scheduled(conn, 1, ordering_key=key)
    before = await pictures(conn)
    assert len({row["enqueue_shard"] for row in before}) > 1
    moved = await operate(conn, runner, "move_queue", TO, {"kind": "work"})
    assert await jobs_by(conn, "enqueue_shard") == {0: 16}
    back = await undone(conn, runner, moved)
    assert back["processed"] == 16
    assert await pictures(conn) == before
    again = await undone(conn, runner, back)
    assert again["processed"] == 16
    assert await jobs_by(conn, "enqueue_shard") == {0: 16}


async def test_undo_can_be_undone_repeatedly(conn: Conn, runner: Runner) -> None:
    await add_jobs(conn, 3, metadata={"mine": 1})
    await add_scheduled(conn, 2)
    before = await pictures(conn)
    moved = await operate(conn, runner, "move_queue", TO, {"kind": "work"})
    after = await pictures(conn)
    back = await undone(conn, runner, moved)
    again = await undone(conn, runner, back)
    assert (again["undo_of"], again["spec"]["op_kind"]) == (back["id"], "move_queue")
    assert await pictures(conn) == after
    assert (await undone(conn, runner, again))["processed"] == 5
    assert await pictures(conn) == before


async def test_undo_skips_jobs_that_have_changed_and_records_the_reason(
    conn: Conn, runner: Runner
) -> None:
    world = await World.on(conn)
    first, second, moved_away, came_back, cancelled, kept = await add_jobs(conn, 6)
    moved = await operate(conn, runner, "move_queue", TO, {"kind": "work"})
    runs, ends = await world.claim(queue="esc", limit=2)
    assert [runs.job_id, ends.job_id] == [first, second]
    await world.finish([ends])
    await move(conn, moved_away, "elsewhere")
    await move(conn, came_back, "elsewhere")
    await move(conn, came_back, "esc")
    await world.cancel([cancelled])
    back = await undone(conn, runner, moved)
    assert back["totals"] == {
        "processed": {"changed": 1},
        "skipped": {
            "claimed": 1,
            "finished": 1,
            "moved": 1,
            "changed_since": 1,
            "cancelled": 1,
        },
    }
    assert await value(conn, "SELECT queue FROM awa.jobs WHERE id = %s", kept) == "default"
    assert await value(conn, "SELECT queue FROM awa.jobs WHERE id = %s", came_back) == "esc"


async def test_undo_skips_a_job_that_has_run_since(conn: Conn, runner: Runner) -> None:
    world = await World.on(conn)
    await add_jobs(conn, 1)
    (deferred,) = await add_scheduled(conn, 1)
    moved = await operate(conn, runner, "move_queue", TO, {"kind": "work"})
    await promote(conn, [deferred])
    await world.finish(await world.claim(queue="esc", limit=2), "retried", delay_s=60.0)
    assert (await undone(conn, runner, moved))["totals"] == {"skipped": {"changed_since": 2}}
    assert await jobs_by(conn, "queue") == {"esc": 2}


async def test_undo_restores_a_job_that_was_promoted_since(conn: Conn, runner: Runner) -> None:
    scheduled = await add_scheduled(conn, 2)
    moved = await operate(conn, runner, "move_queue", TO, {"kind": "work"})
    await promote(conn, scheduled)
    assert (await undone(conn, runner, moved))["processed"] == 2
    job_rows = await rows(conn, "SELECT queue, state, metadata FROM awa.jobs")
    assert job_rows == 2 * [{"queue": "default", "state": "available", "metadata": {}}]


async def test_undo_skips_a_scheduled_job_that_was_moved_since(conn: Conn, runner: Runner) -> None:
    job, other = await add_scheduled(conn, 2)
    moved = await operate(conn, runner, "move_queue", TO, {"kind": "work"})
    await move(conn, job, "elsewhere")
    async with conn.transaction():
        await engine.relocate(conn, await engine.lock_waiting(conn, [other]), priority=1)
    assert (await undone(conn, runner, moved))["totals"] == {"skipped": {"moved": 2}}


async def test_undo_lists_only_the_jobs_that_the_operation_changed(
    conn: Conn, runner: Runner
) -> None:
    await add_jobs(conn, 3)
    await add_jobs(conn, 2, queue="esc")
    moved = await operate(conn, runner, "move_queue", TO, {"kind": "work"})
    assert moved["totals"] == {"processed": {"changed": 3}, "skipped": {"noop": 2}}
    back = await undone(conn, runner, moved)
    assert (back["total_matched"], back["processed"]) == (3, 3)
    assert await jobs_by(conn, "queue") == {"default": 3, "esc": 2}


@pytest.mark.parametrize("rows_a_page", [1, 7])
async def test_scan_of_an_undo_continues_under_each_new_leader(
    conn: Conn, pool: Pool, monkeypatch: pytest.MonkeyPatch, rows_a_page: int
) -> None:
    """With one page per transaction, and a new leader for each page, every job is listed once."""
    await add_jobs(conn, 20)
    moved = await operate(
        conn, await new_runner(conn, pool), "move_queue", TO, {"kind": "work"}, max_jobs=15
    )
    monkeypatch.setattr("awa.batch.run.step_sizes.PAGE_START_ROWS", rows_a_page)
    monkeypatch.setattr("awa.batch.run.step_sizes.PAGE_MIN_ROWS", rows_a_page)
    monkeypatch.setattr("awa.batch.run.step_sizes.PAGE_MAX_ROWS", rows_a_page)
    monkeypatch.setattr("awa.batch.run.step_sizes.PAGE_AIM", 0.0)
    begun = await undo(conn, moved["id"])
    seen = []
    while begun["state"] != "running":
        assert await (await new_runner(conn, pool)).step()
        begun = await check_sums(conn, begun["id"])
        seen.append(begun["total_matched"])
    assert seen == sorted(seen)
    assert (begun["total_matched"], len(set(seen)) > 2) == (15, True)
    await run_to_end(await new_runner(conn, pool))
    assert (await check_sums(conn, begun["id"]))["processed"] == 15


async def test_undo_can_be_paused_changed_and_cancelled(conn: Conn, runner: Runner) -> None:
    await add_jobs(conn, 30)
    moved = await operate(conn, runner, "move_queue", TO, {"kind": "work"})
    begun = await undo(conn, moved["id"], max_rows_per_second=10, reason="oops", actor="ada")
    while not begun["processed"]:
        assert await runner.step()
        begun = await check_sums(conn, begun["id"])
    assert (begun["processed"], begun["paced_until"] is not None) == (10, True)
    paused = await batch.pause(conn, begun["id"])
    assert (paused["state"], await run_to_end(runner)) == ("paused", 0)
    await batch.resume(conn, begun["id"])
    await batch.change(conn, begun["id"], {"max_rows_per_second": None})
    await run_to_end(runner)
    assert (await check_sums(conn, begun["id"]))["processed"] == 30
    first = (await batch_read.events(conn, begun["id"]))[0]
    assert (first["actor"], first["reason"], first["to_state"]) == ("ada", "oops", "pending")


async def test_undo_of_a_cancelled_operation_restores_the_jobs_changed_so_far(
    conn: Conn, runner: Runner
) -> None:
    await add_jobs(conn, 30)
    begun = await submit(conn, "move_queue", {"kind": "work"}, TO, max_rows_per_second=10)
    while not begun["processed"]:
        assert await runner.step()
        begun = await batch_read.get(conn, begun["id"])
    await batch.cancel(conn, begun["id"])
    await run_to_end(runner)
    back = await undone(conn, runner, begun)
    assert (back["total_matched"], back["processed"]) == (10, 10)
    assert await jobs_by(conn, "queue") == {"default": 30}


async def test_second_undo_restores_the_jobs_that_the_first_one_left(
    conn: Conn, runner: Runner
) -> None:
    await add_jobs(conn, 10)
    moved = await operate(conn, runner, "move_queue", TO, {"kind": "work"})
    first = await undone(conn, runner, moved, max_jobs=4)
    assert (first["total_matched"], first["processed"]) == (4, 4)
    second = await undone(conn, runner, moved)
    assert (second["total_matched"], second["processed"]) == (6, 6)
    assert await jobs_by(conn, "queue") == {"default": 10}
    shown = (await batch_read.get(conn, moved["id"]))["undos"]
    assert [(summary["id"], summary["processed"]) for summary in shown] == [
        (str(first["id"]), 4),
        (str(second["id"]), 6),
    ]
    with pytest.raises(Conflict, check=details(undo=str(second["id"]))) as refused:
        await undo(conn, moved["id"])
    assert refused.value.details == {
        "state": "completed",
        "undo": str(second["id"]),
        "undo_state": "completed",
    }


async def test_undo_records_an_error_if_another_job_holds_the_unique_key(
    conn: Conn, runner: Runner
) -> None:
    world = await World.on(conn)
    job = await world.enqueue_unique(by_queue=True)
    moved = await operate(conn, runner, "move_queue", TO, {"kind": "k"})
    holder = await world.enqueue_unique(by_queue=True)
    back = await undone(conn, runner, moved)
    assert back["totals"] == {"errored": {"unique_conflict": 1}}
    (item,) = await rows(
        conn, "SELECT job_id, error FROM awa.batch_operation_items WHERE state = 'errored'"
    )
    assert item["job_id"] == job
    assert item["error"].startswith(f"job {holder} ")
    assert "default" in item["error"]


@pytest.mark.parametrize(
    "spec",
    [
        {},
        {"operation_id": UNKNOWN, "op_kind": "undo"},
        {"operation_id": UNKNOWN, "op_kind": "move_queue"},
        {"op_kind": 1},
    ],
)
async def test_undo_with_an_invalid_spec_fails(conn: Conn, runner: Runner, spec: Row) -> None:
    """SQL can store any spec."""
    await add_jobs(conn, 1)
    moved = await operate(conn, runner, "move_queue", TO, {"kind": "work"})
    begun = await undo(conn, moved["id"])
    await conn.execute(
        "UPDATE awa.batch_operations SET spec = %s WHERE id = %s",
        [Jsonb(spec), begun["id"]],
    )
    await run_to_end(runner)
    assert (await batch_read.get(conn, begun["id"]))["state"] == "failed"
    assert await jobs_by(conn, "queue") == {"esc": 1}


async def test_undo_completes_if_items_of_the_operation_were_deleted(
    conn: Conn, runner: Runner
) -> None:
    await add_jobs(conn, 2)
    moved = await operate(conn, runner, "move_queue", TO, {"kind": "work"})
    begun = await undo(conn, moved["id"])
    while begun["state"] != "running":
        assert await runner.step()
        begun = await batch_read.get(conn, begun["id"])
    await conn.execute(
        "DELETE FROM awa.batch_operation_blocks WHERE operation_id = %s", [moved["id"]]
    )
    await run_to_end(runner)
    assert (await check_sums(conn, begun["id"]))["totals"] == {"skipped": {"forgotten": 2}}
