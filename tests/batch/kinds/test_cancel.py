"""The kind `cancel`: what it changes, its undo, and its races with a claim."""

from typing import Any

from awa.batch.preview.preview import preview
from awa.batch.run.runner import Runner
from awa.batch.submit.undo import preview_undo
from awa.core.engine import change as engine
from tests.batch.kit import (
    Conn,
    add_jobs,
    add_scheduled,
    claim_jobs,
    jobs_by,
    operate,
    pictures,
    rows,
    undone,
)
from tests.fixtures.engine import World, cancel_waiting

WORK = {"kind": "work"}


async def add_one_in_each_state(conn: Conn) -> dict[str, int]:
    """Add a job in each state that can be cancelled, and a running one."""
    world = await World.on(conn)
    await add_jobs(conn, 3, queue="q")
    retried, waits, runs = await world.claim(queue="q", limit=3)
    await world.finish([retried], "retried", delay_s=3600.0)
    callback = await world.register(waits)
    await world.wait(waits, callback)
    (available,) = await add_jobs(conn, 1, queue="q", tags=["t"], metadata={"mine": 1})
    (scheduled,) = await add_scheduled(conn, 1, queue="q", priority=4)
    return {
        "available": available,
        "scheduled": scheduled,
        "retryable": retried.job_id,
        "waiting_external": waits.job_id,
        "running": runs.job_id,
    }


async def test_cancel_ends_waiting_jobs_in_every_state(conn: Conn, runner: Runner) -> None:
    jobs = await add_one_in_each_state(conn)
    seen = await preview(conn, "cancel", WORK, {})
    assert seen["total_matched"] == 5
    assert seen["ineligible"] == {}
    done = await operate(conn, runner, "cancel", {"reason": "duplicate"}, WORK)
    assert (done["totals"], done["still_running"]) == ({"processed": {"changed": 5}}, 1)
    assert await jobs_by(conn, "state") == {"cancelled": 4, "running": 1}
    (job,) = await rows(conn, "SELECT errors FROM awa.jobs WHERE id = %s", jobs["available"])
    assert job["errors"][-1]["error"] == "duplicate"


async def test_undo_of_a_cancel_restores_jobs_exactly(conn: Conn, runner: Runner) -> None:
    await add_one_in_each_state(conn)
    before = await pictures(conn)
    done = await operate(conn, runner, "cancel", {}, WORK)
    cancelled = await pictures(conn)
    assert (await preview_undo(conn, done["id"]))["total_matched"] == 5
    back = await undone(conn, runner, done)
    assert back["totals"] == {"processed": {"changed": 5}}
    assert await pictures(conn) == before
    again = await undone(conn, runner, back)
    assert again["totals"] == {"processed": {"changed": 4}, "skipped": {"claimed": 1}}
    assert await pictures(conn) == cancelled


async def test_restored_jobs_run_in_their_old_order(conn: Conn, runner: Runner) -> None:
    ids = await add_jobs(conn, 30)
    await undone(conn, runner, await operate(conn, runner, "cancel", {}, WORK))
    assert [job.job_id for job in await claim_jobs(conn, "default", 30)] == ids


async def test_undo_of_a_cancel_skips_jobs_that_were_retried_since(
    conn: Conn, runner: Runner
) -> None:
    waits, runs, ended, _ = await add_jobs(conn, 4)
    world = await World.on(conn)
    done = await operate(conn, runner, "cancel", {}, WORK)
    await engine.retry_jobs(conn, [runs, ended])
    claimed = {job.job_id: job for job in await world.claim(limit=2)}
    await world.finish([claimed[ended]], "failed")
    await engine.retry_jobs(conn, [waits])
    expected = {"claimed": 1, "finished": 1, "changed_since": 1}
    assert (await preview_undo(conn, done["id"]))["ineligible"] == expected
    back = await undone(conn, runner, done)
    assert back["totals"] == {"processed": {"changed": 1}, "skipped": expected}


async def test_undo_of_a_cancel_skips_a_job_that_was_cancelled_again(
    conn: Conn, runner: Runner
) -> None:
    (job,) = await add_jobs(conn, 1)
    done = await operate(conn, runner, "cancel", {}, WORK)
    await engine.retry_jobs(conn, [job])
    async with conn.transaction():
        await cancel_waiting(conn, await engine.lock_waiting(conn, [job]))
    assert (await undone(conn, runner, done))["totals"] == {"skipped": {"cancelled": 1}}


async def test_undo_of_a_cancel_reports_the_job_that_took_the_unique_key(
    conn: Conn, runner: Runner
) -> None:
    unique: dict[str, Any] = {"unique_opts": {"key": "k"}}
    await add_jobs(conn, 1, **unique)
    done = await operate(conn, runner, "cancel", {}, WORK)
    (holder,) = await add_jobs(conn, 1, **unique)
    back = await undone(conn, runner, done)
    assert back["totals"] == {"errored": {"unique_conflict": 1}}
    (item,) = await rows(
        conn, "SELECT error FROM awa.batch_operation_items WHERE operation_id = %s", back["id"]
    )
    assert str(holder) in item["error"]
    assert await jobs_by(conn, "state") == {"available": 1, "cancelled": 1}


async def test_cancelling_many_jobs_has_the_same_result_as_changing_them(conn: Conn) -> None:
    ids = await add_jobs(conn, 4, tags=["a"]) + await add_scheduled(conn, 1)
    ids += await add_jobs(conn, 2, queue="b", priority=1)
    ids += await add_jobs(conn, 3, concurrency_key="k", concurrency_limit=1)
    await conn.execute("UPDATE awa.ready_entries SET attempt = 2 WHERE job_id = %s", [ids[1]])
    seen = []
    change = "jsonb_build_object('state', 'cancelled', 'error', awa.cancel_error('x'))"
    changes = f"array_fill({change}, ARRAY[cardinality(k.ids)])"
    for function, how in (("cancel_many", "'x'"), ("restore_jobs", changes)):
        async with conn.transaction(force_rollback=True):
            results = await rows(
                conn,
                "SELECT r.* FROM awa.lock_waiting_set(%s, NULL, NULL, NULL) k, "
                f"awa.{function}(k.ids, k.lanes, k.seqs, k.slots, {how}) r ORDER BY 1",
                ids[:-1],
            )
            jobs = "SELECT to_jsonb(j) - 'finalized_at' #- '{errors,0,at}' FROM awa.jobs j"
            jobs_after = await rows(conn, f"{jobs} WHERE id < %s ORDER BY id", ids[-1])
            seen.append((results, jobs_after))
            assert await rows(conn, "SELECT job_id FROM awa.concurrency_admissions") == [
                {"job_id": ids[-1]}
            ]
    assert seen[0] == seen[1]
