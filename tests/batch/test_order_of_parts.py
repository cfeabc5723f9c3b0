"""Trials, limits and the undos of a continued operation keep the order of sequential keys."""

import random

import pytest

from awa.batch.preview.preview import preview
from awa.batch.run import sequential_order
from awa.batch.submit.continuation import submit_continuation
from awa.batch.submit.submit import submit
from awa.batch.submit.undo import undo
from tests.batch.kit import add_jobs, operate, rows, run_to_end, value
from tests.batch.sequential import STRICT, halt
from tests.batch.trials import advance

DEFAULT, SLOW = {"queue": "default"}, {"queue": "slow"}


async def changed(conn, operation):
    query = """SELECT job_id FROM awa.batch_operation_items
                WHERE operation_id = %s AND state = 'processed' ORDER BY processed_at, job_id"""
    return [row["job_id"] for row in await rows(conn, query, operation["id"])]


@pytest.mark.parametrize("compared", [1, 100])
async def test_trial_takes_the_oldest_jobs_of_each_key(conn, runner, world, monkeypatch, compared):
    monkeypatch.setattr(sequential_order, "COMPARED_MAX_ITEMS", compared)
    monkeypatch.setattr("awa.batch.run.trial.random", random.Random(1))
    keys = [await world.enqueue_keyed(8, key, **STRICT) for key in "abcd"]
    await add_jobs(conn, 8)
    operation = await submit(conn, "move_queue", DEFAULT, SLOW, trial={"jobs": 10})
    sample = await changed(conn, await advance(conn, runner, operation))
    taken = [[job for job in sample if job in ids] for ids in keys]
    assert taken == [ids[: len(own)] for ids, own in zip(keys, taken, strict=True)]
    assert (len(sample), bool(taken[-1])) == (10, compared > 1)


@pytest.mark.parametrize(
    ("kind", "spec"), [("cancel", {}), ("cancel", {"running": True}), ("move_queue", SLOW)]
)
async def test_limit_takes_the_oldest_jobs_of_each_key(conn, runner, world, kind, spec):
    ids = [job for key in "abababab" for job in await world.enqueue_keyed(1, key, **STRICT)]
    first = await operate(conn, runner, kind, spec, DEFAULT, max_jobs=3)
    second = await submit_continuation(conn, first["id"], max_jobs=3)
    await run_to_end(runner)
    assert sorted(await changed(conn, first)) == ids[:3]
    assert sorted(await changed(conn, second)) == ids[3:6]


async def test_limit_begins_with_the_failed_job_of_a_key(conn, runner, world):
    ids = await halt(world)
    edit = await operate(conn, runner, "edit_args", {"set": {"x": 1}}, DEFAULT, max_jobs=2)
    assert sorted(await changed(conn, edit)) == ids[:2]


async def test_limit_adds_no_older_job_that_was_not_confirmed(conn, client, runner, world):
    (bystander,) = await add_jobs(conn, 1, queue="other")
    ids = await world.enqueue_keyed(4, "a", **STRICT)
    token = (await preview(conn, "cancel", DEFAULT, {}))["plan_token"]
    operation = await submit(conn, "cancel", DEFAULT, {}, max_jobs=2, plan_token=token)
    await client.move_job(bystander, "default")
    await run_to_end(runner)
    assert sorted(await changed(conn, operation)) == ids[:2]


async def test_undo_of_a_continuation_waits_for_the_undo_before_it(conn, runner, world):
    await world.enqueue_keyed(6, "a", **STRICT)
    first = await operate(conn, runner, "cancel", {}, DEFAULT, max_jobs=4)
    second = await submit_continuation(conn, first["id"])
    await run_to_end(runner)
    slow = await undo(conn, first["id"], max_rows_per_second=1)
    quick = await undo(conn, second["id"])
    await run_to_end(runner)
    query = """SELECT a.finalized_at <= b.started_at
                 FROM awa.batch_operations a, awa.batch_operations b
                WHERE (a.id, b.id) = (%s, %s)"""
    assert await value(conn, query, slow["id"], quick["id"])
