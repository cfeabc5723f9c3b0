"""An operation holds its jobs if starting one unchanged would be wrong, once it may begin."""

from datetime import timedelta

import pytest
from psycopg.types.json import Jsonb

from awa.batch import service
from awa.batch.kinds import KINDS
from awa.batch.request import approval
from awa.batch.submit.continuation import submit_continuation
from awa.batch.submit.submit import submit
from awa.batch.submit.undo import undo
from awa.core.db import run
from awa.core.engine import confirm
from awa.monitoring.diagnosing import diagnosis
from tests.batch.kit import WORK, add_jobs, check_sums, operate, run_to_end, undone, value
from tests.batch.ordering import confirmed, now
from tests.fixtures.waiting import eventually
from tests.rules import kit as rules

pytestmark = pytest.mark.storage

HOLDING = {
    "cancel": {},
    "dedupe": {"per": "kind"},
    "edit_args": {"set": {"v": 1}},
    "erase": {},
    "move_queue": {"queue": "slow"},
    "reschedule": {"shift_seconds": 3600},
    "set_concurrency": {"limit": 2},
    "set_kind": {"kind": "other"},
}
OTHERS = {
    "add_tags": {"tags": ["x"]},
    "remove_tags": {"tags": ["x"]},
    "set_max_attempts": {"max_attempts": 3},
    "set_priority": {"priority": 3},
}
# No claim can evaluate these.
BY_IDS = [
    {"anywhere": "ada@example.org"},
    {"kind": "work", "exclude": [{"anywhere": "bob@example.org"}]},
]


async def by_sql(conn, kind, where, spec):
    statement = "SELECT awa.submit_batch_operation(%s, %s, %s)"
    return {"id": await value(conn, statement, kind, Jsonb(where), Jsonb(spec))}


WAYS = pytest.mark.parametrize("way", [submit, confirmed, by_sql])


@pytest.fixture(autouse=True)
def _no_wait_for_workers(monkeypatch):
    monkeypatch.setattr(confirm, "CONFIRM_MAX_S", 0.0)


async def can_start(world):
    """Return the jobs that a worker would start now."""
    async with world.rolled_back():
        return await world.claim_ids()


def test_only_these_kinds_hold_by_default():
    assert {name for name, kind in KINDS.items() if kind.holds_by_default} == HOLDING.keys()


@WAYS
@pytest.mark.parametrize("kind", HOLDING | OTHERS)
async def test_kind_decides_whether_the_jobs_can_start(conn, world, way, kind):
    selected = await add_jobs(conn, 3)
    other = await add_jobs(conn, 1, kind="reset")
    operation = await way(conn, kind, WORK, (HOLDING | OTHERS)[kind])
    assert (await now(conn, operation))["hold_jobs"] == (kind in HOLDING)
    assert await can_start(world) == (other if kind in HOLDING else selected + other)


@WAYS
@pytest.mark.parametrize("where", [WORK, WORK | {"ties_none": ["later"]}, BY_IDS[1]])
async def test_dedupe_keeps_the_order_of_jobs_with_an_ordering_key(conn, world, way, where):
    await add_jobs(conn, 2)
    ordered = await add_jobs(conn, 2, ordering_key="account")
    ordered += await add_jobs(conn, 1, kind="reset", ordering_key="account")
    await way(conn, "dedupe", where, {"per": "kind"})
    assert [job_id for job_id in await can_start(world) if job_id in ordered] == ordered


async def test_requested_hold_of_a_dedupe_covers_jobs_with_an_ordering_key(conn, world):
    await add_jobs(conn, 2, ordering_key="account")
    await submit(conn, "dedupe", WORK, {"per": "kind"}, hold_jobs=True)
    assert await can_start(world) == []


@pytest.mark.parametrize("kind", ["edit_args", "set_kind"])
async def test_unrelated_rule_does_not_reorder_the_jobs_of_an_edit(conn, world, runner, kind):
    await rules.create(world, "hold", kind="unrelated")
    ordered = await add_jobs(conn, 2, ordering_key="account")
    ordered += await add_jobs(conn, 1, kind="reset", ordering_key="account")
    await world.pause()
    operation = await submit(conn, kind, WORK, HOLDING[kind])
    await conn.execute("UPDATE awa.queue_meta SET paused = false")
    await rules.sweep_again(world)
    await run_to_end(runner)
    await rules.serve(world)
    assert (await now(conn, operation))["processed"] == 2
    assert await can_start(world) == ordered


@pytest.mark.parametrize("options", [{"hold_jobs": False}, {"max_jobs": 2}])
async def test_options_turn_the_hold_off(conn, world, options):
    ids = await add_jobs(conn, 3)
    assert not (await submit(conn, "cancel", WORK, {}, **options))["hold_jobs"]
    assert await can_start(world) == ids


@WAYS
async def test_hold_begins_with_the_approval(conn, world, runner, way):
    ids = await add_jobs(conn, 3)
    await approval.set_policy(conn, more_than=2)
    operation = await way(conn, "cancel", WORK, {})
    assert await can_start(world) == ids
    await run_to_end(runner)
    assert await can_start(world) == ids
    await service.approve(conn, operation["id"], actor="grace")
    assert await can_start(world) == []
    await run_to_end(runner)
    assert (await check_sums(conn, operation["id"]))["processed"] == 3


async def test_operation_below_the_threshold_holds_at_once(conn, world):
    await add_jobs(conn, 3)
    await approval.set_policy(conn, more_than=3)
    await submit(conn, "cancel", WORK, {})
    assert await can_start(world) == []


async def test_requested_hold_waits_for_nothing(conn, world):
    await add_jobs(conn, 3)
    await approval.set_policy(conn, more_than=2)
    await submit(conn, "cancel", WORK, {}, hold_jobs=True, not_before=await world.now(later_s=600))
    assert await can_start(world) == []


async def test_hold_begins_at_not_before_without_a_leader(conn, world):
    await add_jobs(conn, 3)
    await submit(conn, "cancel", WORK, {}, not_before=await world.now(later_s=0.3))

    async def is_held():
        return await can_start(world) == []

    await eventually(is_held)


async def test_scheduled_operation_holds_the_jobs_that_arrive_until_then(conn, world, runner):
    start = await world.now(later_s=3600)
    ids = await add_jobs(conn, 2)
    operation = await submit(conn, "cancel", WORK, {}, not_before=start)
    ids += await add_jobs(conn, 2)
    assert await can_start(world) == ids
    assert await runner.step(start + timedelta(seconds=1))
    assert (await now(conn, operation))["processed"] == 0
    assert await can_start(world) == []


async def test_pause_before_the_start_time_postpones_the_hold(conn):
    start = await value(conn, "SELECT now() + interval '1 hour'")
    operation = await submit(conn, "cancel", WORK, {}, not_before=start)
    await service.pause(conn, operation["id"])
    assert await value(conn, "SELECT begins_at = 'infinity' FROM awa.rules")
    await service.resume(conn, operation["id"])
    assert await value(conn, "SELECT begins_at FROM awa.rules") == start


@WAYS
@pytest.mark.parametrize("where", BY_IDS)
async def test_search_that_claims_cannot_evaluate_is_held_by_ids(conn, world, runner, way, where):
    selected = await add_jobs(conn, 3, args={"to": "ada@example.org"})
    other = await add_jobs(conn, 1, args={"to": "bob@example.org"})
    operation = await way(conn, "cancel", where, {})
    if way is by_sql:  # which can't search, so the leader does
        assert await runner.step()
    assert await world.claim_ids() == other
    await run_to_end(runner)
    assert (await check_sums(conn, operation["id"]))["processed"] == len(selected)


@pytest.mark.parametrize(("kind", "outcome"), [("retry", "failed"), ("rerun", "completed")])
async def test_undo_holds_the_jobs_that_it_takes_back(conn, world, runner, kind, outcome):
    await add_jobs(conn, 3)
    await world.finish(await world.claim(), outcome)
    done = await operate(conn, runner, kind, {}, WORK)
    other = await add_jobs(conn, 1)
    operation = await undo(conn, done["id"])
    assert await world.claim_ids() == other
    await run_to_end(runner)
    assert (await check_sums(conn, operation["id"]))["processed"] == 3


@pytest.mark.parametrize(("kind", "outcome"), [("retry", "failed"), ("rerun", "completed")])
async def test_undo_takes_back_prefetched_jobs(conn, world, runner, kind, outcome):
    await add_jobs(conn, 3)
    await world.finish(await world.claim(), outcome)
    done = await operate(conn, runner, kind, {}, WORK)
    prefetched = await world.claim(limit=2)
    operation = await undo(conn, done["id"])
    params = {"runtime": world.runtime_id, "rules": [operation["id"]]}
    assert len(await run.value(conn, "worker/attempts_under", params)) == 2
    await world.finish(prefetched, "returned")
    await run_to_end(runner)
    assert (await check_sums(conn, operation["id"]))["processed"] == 3
    assert await can_start(world) == []


async def test_only_the_undo_that_cancels_again_holds(conn, world, runner):
    await add_jobs(conn, 3)
    restored = await undone(conn, runner, await operate(conn, runner, "cancel", {}, WORK))
    assert not restored["hold_jobs"]
    await undo(conn, restored["id"])
    assert await can_start(world) == []


async def test_continuation_holds_only_the_remaining_jobs(conn, world, runner):
    await add_jobs(conn, 3)
    first = await operate(conn, runner, "cancel", {}, WORK, max_jobs=1)
    arrived = await add_jobs(conn, 1)
    await submit_continuation(conn, first["id"])
    assert await can_start(world) == arrived


async def test_stop_releases_parked_jobs_without_a_leader(conn, world, runner):
    ids = await add_jobs(conn, 3)
    operation = await submit(conn, "cancel", WORK, {})
    assert await runner.step()
    assert await world.claim_ids() == []
    await conn.execute("DELETE FROM awa.leases")
    assert (await service.cancel(conn, operation["id"]))["state"] == "cancelling"
    assert await world.claim_ids() == ids


async def test_doctor_reports_a_hold_that_stands_still(conn, world):
    async def subjects():
        return [one.subject for one in await diagnosis.examine(conn) if one.code == "hold_stalled"]

    await add_jobs(conn, 3)
    operation = await submit(conn, "cancel", WORK, {})
    await submit(conn, "cancel", WORK, {}, not_before=await world.now(later_s=3600))
    await submit(conn, "set_priority", WORK, {"priority": 1})
    assert await subjects() == []
    await conn.execute("UPDATE awa.batch_operations SET updated_at = now() - interval '601 s'")
    assert await subjects() == [str(operation["id"])]
