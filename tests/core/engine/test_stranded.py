"""Attempts that no worker holds are rescued, and held ones never are."""

from datetime import timedelta

import pytest

from awa.core.db import run
from awa.core.db.reading import run_query
from awa.core.engine.maintaining import maintenance_tasks, stranded
from awa.core.engine.working import runtimes
from awa.core.query.finding import suspects
from awa.core.query.prefilter import compile_prefilter
from awa.core.query.searching.search import parse
from awa.core.telemetry.metrics import registry
from awa.monitoring.diagnosing import diagnosis
from tests.fixtures.engine import World
from tests.fixtures.maintenance_tasks import maintenance_task

HOUR = timedelta(hours=1)


async def report(world, jobs=(), *, complete=True, open_since=None):
    """Send a heartbeat that lists these jobs."""
    places = [(job.lane_id, job.claim_no, job.lane_seq) for job in jobs]
    since = open_since or await world.now()
    await runtimes.heartbeat(world.conn, world.runtime_id, since, places, holds_no_others=complete)


async def claim(world, limit=100, *, shift=-HOUR, **more):
    """Claim jobs, and move the time of all claims."""
    jobs = await world.claim(limit, **more)
    (storage,) = await world.fetch("SELECT to_regclass('awa.lane_claims') IS NOT NULL")
    table, column = ("lane_claims", "claimed_at") if storage else ("ready_entries", "attempted_at")
    await world.conn.execute(f"UPDATE awa.{table} SET {column} = {column} + %s", [shift])
    return jobs


async def search(world, jobs=(), **more):
    """Search twice, each time after a heartbeat."""
    for _ in range(2):
        await report(world, jobs, **more)
        await stranded.rescue(world.conn)


async def stop_and_settle(world):
    await report(world, complete=False)
    await runtimes.stop(world.conn, world.runtime_id)
    await world.conn.execute("UPDATE awa.runtimes SET settled = true")


async def codes(world):
    return {one.code for one in await diagnosis.examine(world.conn) if "stranded" in one.code}


def rescued_so_far():
    return registry.get_sample_value("awa_attempts_rescued_total", {"cause": "stranded"}) or 0


@pytest.mark.parametrize("complete", [True, False], ids=["all attempts", "some attempts"])
async def test_attempt_that_heartbeats_leave_out_is_rescued_logged_and_counted(
    world, caplog, complete
):
    ids = await world.enqueue(3)
    done, held, lost = await claim(world)
    await world.finish([done])
    before = rescued_so_far()
    await search(world, [held], complete=complete)
    assert await world.states(ids) == ["completed", "running", "retryable"]
    assert (await world.job(lost.job_id))["errors"][0]["kind"] == "Stranded"
    assert f"job {lost.job_id} (k, queue default) failed in attempt 1" in caplog.text
    assert rescued_so_far() == before + 1
    assert await world.finish([lost]) == {}


@pytest.mark.parametrize(("complete", "state"), [(True, "retryable"), (False, "running")])
async def test_attempt_that_was_reported_earlier_is_rescued_only_if_lists_are_complete(
    world, complete, state
):
    (job,) = await world.enqueue()
    await search(world, await claim(world), complete=complete)
    assert await world.state(job) == "running"
    await search(world, complete=complete)
    assert await world.state(job) == state


async def test_one_heartbeat_is_not_enough_for_a_rescue(world):
    (job,) = await world.enqueue()
    jobs = await claim(world)
    await report(world)
    assert [await stranded.rescue(world.conn) for _ in range(2)] == [1, 1]
    await search(world, jobs)
    assert await world.state(job) == "running"
    assert await stranded.rescue(world.conn) == 0


async def test_attempt_claimed_after_open_since_is_not_rescued(world):
    (job,) = await world.enqueue()
    await claim(world)
    for hours in (3, 2):
        await search(world, open_since=await world.now() - hours * HOUR)
    assert await world.state(job) == "running"


async def test_heartbeats_from_before_the_clock_was_set_back_are_ignored(world):
    (job,) = await world.enqueue()
    await world.claim()
    for hours in (1, 2):
        await search(world, open_since=await world.now() + hours * HOUR)
    assert await world.state(job) == "running"


async def test_attempt_from_before_the_clock_was_set_back_is_rescued(world):
    ids = await world.enqueue(2)
    held, _ = await claim(world, shift=HOUR)
    await search(world, [held])
    assert await world.states(ids) == ["running", "retryable"]


async def test_sign_of_life_of_a_blocked_worker_keeps_its_attempts(world):
    (job,) = await world.enqueue()
    await report(world, await claim(world))
    await runtimes.heartbeat(world.conn, world.runtime_id, None, holds_no_others=True)
    assert await stranded.rescue(world.conn) == 0
    assert await world.state(job) == "running"


@pytest.mark.parametrize("deleted", [False, True])
async def test_attempt_of_a_runtime_that_stopped_long_ago_is_rescued(world, caplog, deleted):
    (job,) = await world.enqueue()
    await claim(world)
    await stop_and_settle(world)
    if deleted:
        await maintenance_task("runtime-retention")(world.conn, await world.now() + 48 * HOUR)
    assert await world.rescue() == (0, 0, 0)
    assert await stranded.rescue(world.conn) == 1
    assert await world.state(job) == "retryable"
    assert ("(host " in caplog.text) is not deleted


async def test_runtime_that_is_not_settled_keeps_only_what_the_usual_rescue_finds(world):
    ids = await world.enqueue(3)
    _, recorded = await claim(world, 2)
    await report(world, [recorded])
    await world.claim()
    await runtimes.stop(world.conn, world.runtime_id)
    await stranded.rescue(world.conn)
    assert await world.states(ids) == ["retryable", "running", "running"]
    assert (await world.rescue()).attempts_rescued == 2


async def test_last_attempt_fails_its_job_and_records_its_follow_ups(world):
    (job,) = await world.enqueue(max_attempts=1)
    await maintenance_tasks.record_on_failed_kinds(world.conn, world.runtime_id, ["k"])
    await claim(world)
    await search(world)
    assert await world.state(job) == "failed"
    assert await world.fetch("SELECT job_id FROM awa.owed_follow_ups") == (job,)


async def test_rescue_frees_the_concurrency_key(world):
    _, second = await world.enqueue_keyed(2)
    await claim(world)
    await search(world)
    assert await world.claim_ids() == [second]


async def test_many_claims_and_attempts_are_handled_in_steps(world, monkeypatch):
    monkeypatch.setattr(stranded, "CHECK_MAX_CLAIMS", 3)
    monkeypatch.setattr(stranded, "RESCUE_MAX_ATTEMPTS", 2)
    lost = []
    for queue in "abc":
        await world.enqueue(4, queue)
        for keep in (True, False, False, True):
            (job,) = await claim(world, 1, queue=queue)
            lost.append(job.job_id) if keep else await world.finish([job])
    await stop_and_settle(world)
    counts = [await stranded.rescue(world.conn)]
    while counts[-1] == 2:
        counts.append(await stranded.rescue(world.conn))
    assert max(counts) == 2
    assert await world.states(lost) == ["retryable"] * 6


@pytest.mark.lanes
async def test_each_claim_is_checked_once_and_forgotten_when_it_is_closed(world):
    await world.enqueue(3)
    jobs = [job for _ in range(3) for job in await world.claim(1)]
    assert [await run.value(world.conn, "awa.check_claims", {"limit": 2}) for _ in range(3)] == [
        2,
        1,
        0,
    ]
    await world.finish(jobs[:2])
    await stranded.rescue(world.conn)
    assert await world.fetch("SELECT open_nos FROM awa.checked_claims") == ([jobs[2].claim_no],)


@pytest.mark.lanes
async def test_attempt_is_rescued_after_its_slot_was_truncated(world):
    _, job = await world.enqueue(2)
    done, held = await claim(world)
    await search(world, [done, held])
    await world.finish([done])
    await world.rotate()
    assert await world.prune() == "pruned"
    await search(world)
    assert await world.state(job) == "retryable"


async def test_claim_that_commits_after_a_search_is_found(world, connect):
    (job,) = await world.enqueue()
    slow = World(await connect(), world.runtime_id)
    async with slow.conn.transaction():
        await claim(slow)
        await search(world)
    await search(world)
    assert await world.state(job) == "retryable"


async def test_doctor_reports_a_stranded_job_and_its_rescue_for_an_hour(world):
    (job,) = await world.enqueue()
    await report(world, await claim(world))
    assert await codes(world) == set()
    await report(world)
    assert await codes(world) == {"stranded_jobs"}
    await search(world)
    assert await codes(world) == {"stranded_jobs_rescued"}
    shown = await run_query(world.conn, stranded.jobs_query(search=False))
    assert shown == [{"rescued": True, "jobs": 1, "ids": [job]}]
    await world.conn.execute("UPDATE awa.stranded_attempts SET rescued_at = now() - %s", [HOUR])
    assert await codes(world) == set()
    await stranded.rescue(world.conn)
    assert await world.fetch("SELECT count(*) FROM awa.stranded_attempts") == (0,)


@pytest.mark.parametrize("is_checked", [False, True], ids=["no leader", "checked by the leader"])
@pytest.mark.parametrize("search", ["state:running,failed", "kind:work -state:completed"])
async def test_search_by_state_finds_a_stranded_attempt(world, search, is_checked):
    (job_id,) = await world.enqueue(kind="work")
    await claim(world)
    await report(world)
    if is_checked:
        await world.fetch("SELECT awa.check_claims(100)")
    prefilter = compile_prefilter(parse(search, now=await world.now()).filter)
    assert await suspects.in_range(world.conn, prefilter, job_id, job_id + 1) == [job_id]
