"""A retry with `queue` or `priority` moves its jobs in the same step, and its undo returns them."""

import pytest

import awa
from awa.batch.preview.preview import preview
from awa.batch.request import approval
from awa.batch.submit.submit import submit
from awa.batch.submit.undo import preview_undo
from awa.testing import drain
from tests.batch.kinds.states import add_one_in_each_state, end, everything, fail
from tests.batch.kit import (
    WORK,
    add_jobs,
    check_sums,
    claim_jobs,
    jobs_by,
    operate,
    promote,
    rows,
    run_to_end,
    undone,
    value,
)
from tests.batch.sequential import STRICT
from tests.rules import kit as rules

pytestmark = [pytest.mark.storage, pytest.mark.usefixtures("no_failed_chunks")]

SLOW = {"queue": "slow", "priority": 4}
ANY_STATE = WORK | {"states": ["failed", "cancelled", "retryable", "available"]}
UNIQUE = {"unique_opts": {"by_queue": True}}
CONFLICT = {"errored": {"unique_conflict": 1}}
OUTCOMES = ("failed", "cancelled", "retried")


async def job_after(conn, outcome, **options):
    (job,) = await add_jobs(conn, 1, **options)
    await end(conn, "default", outcome)
    return job


async def scanned(conn, runner, where, spec, **options):
    """Return the ID of a retry that has selected its jobs, and changed none."""
    operation = await submit(conn, "retry", where, spec, **options)
    while (await check_sums(conn, operation["id"]))["state"] != "running":
        assert await runner.step()
    return operation["id"]


def ties(seen):
    return [consequence["tie"] for consequence in seen["consequences"]]


@pytest.mark.parametrize(
    "spec",
    [
        {"queue": "slow"},
        {"priority": 4},
        {"queue": "default"},
        SLOW | {"spread_seconds": 9_000, "available": True},
    ],
)
async def test_jobs_get_the_new_values_and_each_undo_reverses_the_last(conn, runner, spec):
    await add_one_in_each_state(conn)
    before = await everything(conn)
    done = await operate(conn, runner, "retry", spec, ANY_STATE)
    assert done["totals"] == {"processed": {"changed": 4 if "available" in spec else 3}}
    after = await everything(conn)
    for job in after[0][:3]:
        assert job["state"] in ("available", "scheduled")
        for name, old in {"queue": "default", "priority": 2}.items():
            assert job[name] == spec.get(name, old)
            origin = job["metadata"].get(f"_awa_original_{name}")
            assert origin == (None if job[name] == old else old)
    for expected in (before, after, before):
        done = await undone(conn, runner, done)
        assert await everything(conn) == expected


@pytest.mark.parametrize("outcome", OUTCOMES)
async def test_job_cannot_start_in_its_old_queue(conn, connect, runner, world, outcome):
    job = await job_after(conn, outcome)
    leader = await connect()
    retry = """SELECT r.outcome FROM awa.lock_jobs_set(%s::bigint[], p_ended => true) s,
        awa.retry_locked(s.ids, s.lanes, s.seqs, s.slots, NULL, NULL, 0, 1, now(), false, 'slow') r"""
    async with leader.transaction():
        assert await value(leader, retry, [job]) == "moved"
        assert await world.promote(await world.now(later_s=7_200)) == 0
        assert await world.claim_ids() == await world.claim_ids(queue="slow") == []
    assert await world.claim_ids() == []
    assert await world.claim_ids(queue="slow") == [job]


async def test_worker_of_the_old_queue_finds_nothing_between_the_steps(conn, runner, world):
    jobs = [await job_after(conn, outcome) for outcome in OUTCOMES] + await fail(conn, 150)
    await submit(conn, "retry", ANY_STATE, SLOW)
    while await runner.step():
        assert await world.claim_ids() == []
    await run_to_end(runner)
    assert sorted(await world.claim_ids(200, "slow")) == jobs


@pytest.mark.parametrize("hold_jobs", [False, True])
@pytest.mark.parametrize("where", [WORK, {"state": "retryable"}])
async def test_job_that_becomes_due_after_the_scan_is_moved_too(
    conn, runner, world, where, hold_jobs
):
    job = await job_after(conn, "retried")
    await scanned(conn, runner, where, SLOW, hold_jobs=hold_jobs)
    await promote(conn, [job])
    if hold_jobs:
        assert await world.claim_ids() == []
    await run_to_end(runner)
    await rules.serve(world)
    await world.promote()
    assert await world.claim_ids() == []
    assert await world.claim_ids(queue="slow") == [job]


async def test_hold_covers_the_available_jobs_that_the_retry_includes(conn, runner, world):
    await add_jobs(conn, 1)
    await scanned(conn, runner, WORK, SLOW | {"available": True}, hold_jobs=True)
    assert await world.claim_ids() == []
    await run_to_end(runner)
    assert await jobs_by(conn, "queue") == {"slow": 1}


@pytest.mark.parametrize("outcome", OUTCOMES)
async def test_job_stays_if_its_unique_key_is_taken_in_the_new_queue(conn, runner, outcome):
    where = {"ids": [await job_after(conn, outcome, **UNIQUE)]}
    await add_jobs(conn, 1, queue="slow", **UNIQUE)
    before = await everything(conn)
    assert (await preview(conn, "retry", where, SLOW))["skipped"] == 1
    assert (await operate(conn, runner, "retry", SLOW, where))["totals"] == CONFLICT
    assert await everything(conn) == before


@pytest.mark.parametrize("outcome", OUTCOMES)
async def test_unique_key_moves_along_and_only_a_waiting_job_needs_it_back(conn, runner, outcome):
    job = await job_after(conn, outcome, **UNIQUE)
    done = await operate(conn, runner, "retry", SLOW, ANY_STATE)
    (newer,) = await add_jobs(conn, 1, **UNIQUE)
    holders = "SELECT array_agg(job_id ORDER BY job_id) FROM awa.unique_keys"
    assert await value(conn, holders) == [job, newer]
    is_refused = outcome == "retried"
    assert ("unique_conflict" in (await preview_undo(conn, done["id"]))["ineligible"]) == is_refused
    assert ((await undone(conn, runner, done))["totals"] == CONFLICT) == is_refused
    assert await value(conn, holders) == ([job, newer] if is_refused else [newer])


async def test_sequential_job_keeps_its_turn_and_the_preview_warns_about_its_key(
    conn, runner, world
):
    first, second = await world.enqueue_keyed(2, "a", **STRICT)
    await world.admit()
    await world.finish(await world.claim(), "failed")
    assert "limited" in ties(await preview(conn, "retry", {"ids": [first]}, SLOW))
    await operate(conn, runner, "retry", SLOW, {"ids": [first]})
    assert await world.claim_ids() == []
    await world.finish(await world.claim(queue="slow"), "completed")
    assert await world.claim_ids() == [second]


async def test_ordered_jobs_get_a_shard_of_the_new_queue_and_their_old_one_back(
    conn, runner, world
):
    await world.force_shards("default", 4)
    for key in "abcdef":
        await world.cancel(await add_jobs(conn, 1, ordering_key=key))
    shards = "SELECT (awa.stored_keys(id)).route_shard FROM awa.jobs ORDER BY id"
    before = await rows(conn, shards)
    done = await operate(conn, runner, "retry", SLOW, ANY_STATE)
    assert await rows(conn, shards) == [{"route_shard": 0}] * 6 != before
    await undone(conn, runner, done)
    assert await rows(conn, shards) == before


async def test_preview_has_the_warnings_of_a_move(conn, world):
    await job_after(conn, "retried", concurrency_key="k")
    await world.pause()
    await rules.create(world, "cancel", queue="slow")
    move, retry = [await preview(conn, kind, WORK, SLOW) for kind in ("move_queue", "retry")]
    assert ties(retry) == ["held", "limited"]
    assert (retry["moves"], retry["warnings"]) == (move["moves"], move["warnings"])


@pytest.mark.parametrize(("outcome", "warned"), [("retried", ["held", "limited"]), ("failed", [])])
async def test_undo_warns_about_the_old_queue_if_the_job_will_wait_there(
    conn, runner, world, outcome, warned
):
    await job_after(conn, outcome, concurrency_key="k")
    done = await operate(conn, runner, "retry", SLOW, WORK)
    await rules.create(world, "cancel", queue="default")
    assert ties(await preview_undo(conn, done["id"])) == warned


async def test_children_stay_in_their_queue_unless_they_are_selected(database_url, conn, runner):
    runs = []
    async with awa.AsyncClient(database_url) as client:

        @client.task(kind="child")
        async def child() -> None:
            runs.append(awa.current_job().queue)
            raise awa.TerminalError("declined")

        @client.workflow(kind="work")
        async def parent() -> None:
            await child.run()

        await parent.enqueue()
        later = await value(conn, "SELECT now() + '2 h'")
        await drain(client, now=later)
        assert ties(await preview(conn, "retry", WORK, {})) == []
        assert ties(await preview(conn, "retry", WORK, SLOW)) == ["started"]
        for where in (WORK, {"state": "failed"}):
            await operate(conn, runner, "retry", SLOW, where)
            for queue in ("default", "slow"):
                await drain(client, queue, now=later)
    assert runs == ["default", "default", "slow"]


@pytest.mark.parametrize(("named", "field"), [("move", "queue"), ("set_priority", "priority")])
async def test_policy_for_a_move_covers_a_retry_that_moves(conn, named, field):
    await approval.set_policy(conn, kinds=[named])
    for spec, state in (({}, "not_needed"), ({field: SLOW[field]}, "requested")):
        assert (await submit(conn, "retry", WORK, spec))["approval"]["state"] == state


async def test_trial_runs_in_the_new_queue(conn, runner):
    await fail(conn, 3)
    await scanned(conn, runner, WORK, SLOW, trial={"jobs": 1})
    while await runner.step():
        assert await claim_jobs(conn, "default", 1) == []
    assert await jobs_by(conn, "queue") == {"default": 2, "slow": 1}
    await end(conn, "slow", "completed")
    await run_to_end(runner)
    assert await jobs_by(conn, "queue") == {"slow": 3}
