"""With hold_jobs, the jobs of an operation don't start before it reaches them."""

import pytest
from psycopg.types.json import Jsonb

from awa.batch.submit import control
from awa.batch.submit.submit import submit
from awa.core.errors import ValidationError
from tests.batch import kit as batch
from tests.rules.kit import create, held, serve, take_ids


@pytest.fixture
async def runner(world, pool):
    return await batch.new_runner(world.conn, pool)


async def test_jobs_wait_for_the_operation_but_later_and_other_jobs_dont(world, runner):
    bad = await world.enqueue(3, kind="bad")
    good = await world.enqueue(kind="good")
    operation = await submit(world.conn, "cancel", {"kind": "bad"}, {}, hold_jobs=True)
    later = await world.enqueue(kind="bad")
    started = await world.claim()
    assert [job.job_id for job in started] == good + later
    await world.finish(started)
    await batch.run_to_end(runner)
    assert (await batch.check_sums(world.conn, operation["id"]))["processed"] == 3
    assert await world.states(bad) == ["cancelled"] * 3


async def test_moved_jobs_start_while_the_operation_is_still_running(world, runner):
    jobs = await world.enqueue(150)
    await submit(world.conn, "move_queue", {"kind": "k"}, {"queue": "b"}, hold_jobs=True)
    assert await take_ids(world, 20) == []
    while not (await world.fetch("SELECT processed FROM awa.batch_operations"))[0]:
        await runner.step()
    await serve(world)
    assert await take_ids(world, 200, "b") == jobs[:100]
    assert await take_ids(world) == []


@pytest.mark.parametrize("how", ["cancelled", "failed"])
async def test_hold_ends_with_the_operation_however_that_ends(world, runner, how):
    jobs = await world.enqueue(2)
    call = "SELECT awa.submit_batch_operation('set_priority', %s, %s, hold_jobs => true)"
    (operation,) = await world.fetch(call, Jsonb({"ids": jobs}), Jsonb({"priority": "wrong"}))
    other = await world.enqueue()
    assert await take_ids(world) == other
    await (control.cancel(world.conn, operation) if how == "cancelled" else runner.step())
    assert (await batch.check_sums(world.conn, operation))["state"] == how
    await serve(world)
    assert await take_ids(world) == jobs


async def test_operation_on_scheduled_jobs_holds_only_those_that_were_scheduled(world, runner):
    available = await world.enqueue()
    scheduled = await world.enqueue(run_at=await world.now(later_s=60))
    await submit(world.conn, "cancel", {"state": "scheduled"}, {}, hold_jobs=True)
    await world.promote(await world.now(later_s=600))
    assert await take_ids(world) == available
    assert await held(world) == scheduled


async def test_kind_that_changes_ended_jobs_refuses_to_hold_them(world):
    with pytest.raises(ValidationError, match="hold_jobs"):
        await submit(world.conn, "discard", {"kind": "k"}, {}, hold_jobs=True)


async def test_scan_finds_jobs_that_a_rule_holds_behind_its_back(world, runner, monkeypatch):
    from awa.batch.run.scan import Scan

    jobs = await world.enqueue(3)
    await create(world, "hold", kind="k")
    walk = Scan._walk

    async def with_a_claim(self, cursor, rows):
        if cursor["phase"] == "window":
            assert await take_ids(world) == []
        return await walk(self, cursor, rows)

    monkeypatch.setattr(Scan, "_walk", with_a_claim)
    await batch.operate(world.conn, runner, "cancel", {}, {"kind": "k"})
    assert await world.states(jobs) == ["cancelled"] * 3


@pytest.mark.parametrize("claimed", [False, True])
@pytest.mark.parametrize("wanted", [{"state": "scheduled"}, {"states": ["scheduled", "retryable"]}])
async def test_operation_reaches_scheduled_jobs_that_become_due_before_its_scan(
    world, runner, claimed, wanted
):
    available = await world.enqueue()
    scheduled = await world.enqueue(3, run_at=await world.now(later_s=60))
    await submit(world.conn, "cancel", wanted, {}, hold_jobs=True)
    await world.promote(await world.now(later_s=600))
    if claimed:
        assert await take_ids(world) == available
    later = await world.enqueue()
    await batch.run_to_end(runner)
    assert await world.states(scheduled) == ["cancelled"] * 3
    assert await take_ids(world) == (later if claimed else available + later)
