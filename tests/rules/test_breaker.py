"""A breaker holds jobs while their attempts fail."""

import re

import pytest

import awa
from awa.rules import holding
from tests.rules.kit import (
    DOWN,
    attempt,
    create,
    end,
    fail,
    held,
    later,
    opened,
    serve,
    states,
    story,
    take,
    take_ids,
    tenant,
    tenants,
)

PAUSE_S = """
    SELECT extract(epoch FROM due_at - (awa.last_failure(rule_id, value_key)).at)::float8
      FROM awa.rule_values
"""


async def test_each_value_has_its_own_breaker(world):
    await create(world, "breaker", {"per": "tag:tenant"}, kind="k")
    await attempt(world, 200, "completed", **tenant("b"))
    await attempt(world, 20, **tenant("a"))
    waiting = await world.enqueue(**tenant("a"))
    await world.enqueue(**tenant("b"))
    assert tenants(await take(world)) == "b"
    why = (await holding(world.conn, waiting[0]))["why"]
    assert re.search("tenant=a.*Last error: ConnectionError.*next probe", why)


async def test_probes_are_different_jobs_use_no_attempt_and_come_at_growing_intervals(world):
    await opened(world)
    jobs = await world.enqueue(10, max_attempts=1, metadata={"celery": {"retries": 0}})
    probed = []
    for waited_s, pause_s in ((100, 10), (300, 40), (900, 58), (58, 58)):
        await later(world, waited_s)
        (probe,) = await take(world)
        changes = {"celery": {"retries": 1}}
        assert list((await fail(world, [probe], metadata=changes)).values()) == ["scheduled"]
        probed.append(probe.job_id)
        await serve(world)
        assert await world.fetch(PAUSE_S) == (pytest.approx(pause_s, abs=4),)
    assert len(set(probed)) == 4
    unused = "SELECT count(*) FROM awa.jobs WHERE id = ANY (%s) AND attempt = 0 AND metadata = %s"
    assert await world.fetch(unused, jobs, '{"celery": {"retries": 0}}') == (10,)
    marked = "SELECT array_agg(id ORDER BY id) FROM awa.jobs WHERE errors @? '$[*].spared'"
    assert await world.fetch(marked) == (sorted(probed),)
    await world.audit()


@pytest.mark.parametrize("outcome", ["completed", "retried"])
async def test_probe_that_ended_while_no_leader_ran_is_followed_by_the_next(world, outcome):
    await opened(world)
    await world.enqueue(10)
    await later(world, 5)
    await world.finish(await take(world), outcome)
    await world.conn.execute("UPDATE awa.rule_tallies SET at = at - interval '31 s'")
    await later(world, 2)
    assert await take(world) != []
    assert await states(world) == {None: "open"}


async def test_probe_with_one_attempt_doesnt_start_again_after_a_crash(world):
    await opened(world)
    (job,) = await world.enqueue(max_attempts=1)
    await later(world, 5)
    assert job in await take_ids(world)
    for _ in range(2):
        await world.rescue(now=await world.now(later_s=600))
    assert await world.states([job]) == ["failed"]


async def test_releases_growing_waves_wakes_the_sleepers_and_sums_up(world):
    _, sleepers = await opened(world)
    await world.conn.execute(
        "UPDATE awa.deferred_jobs SET run_at = run_at + '1 day' WHERE job_id = %s", sleepers[:1]
    )
    await world.enqueue(50)
    await later(world, 5)
    waves = []
    while jobs := await take(world):
        waves.append(len(jobs))
        await world.finish(jobs)
        await later(world, 1 if len(waves) > 1 else 0)
    assert waves == [1, 5, 10, 20, 33]
    assert await world.states(sleepers[:2]) == ["retryable", "completed"]
    events = await story(world)
    assert [one["action"] for one in events] == ["rule.opened", "rule.recovering", "rule.closed"]
    line = (
        r"Held k from .*\d\d:\d\d UTC to .*\d\d:\d\d UTC: 70 jobs delayed, none failed\. "
        r"Of the delayed jobs, 36 had completed and 34 were still waiting or running"
    )
    assert re.fullmatch(line, events[-1]["description"])
    await attempt(world, 4)
    assert await states(world) == {}


async def test_opens_again_if_a_wave_fails(world):
    await opened(world)
    await world.enqueue(50)
    await later(world, 5)
    await world.finish(await take(world))
    await serve(world)
    assert set((await fail(world, await take(world))).values()) == {"scheduled"}
    await later(world, 2)
    assert await take(world) == []
    assert (await story(world))[-1]["action"] == "rule.reopened"


async def test_last_wave_stays_protected_if_the_one_before_had_failures(world):
    _, sleepers = await opened(world)
    await world.cancel(sleepers)
    await world.enqueue(40, max_attempts=1)
    await later(world, 5)
    for size in (1, 5, 10, 20):
        jobs = await take(world)
        assert len(jobs) == size
        await fail(world, jobs[:1] if size == 20 else [])
        await world.finish(jobs[1:] if size == 20 else jobs)
        await later(world, 1 if size > 1 else 0)
    assert set((await fail(world, await take(world))).values()) == {"scheduled"}


async def test_stays_recovering_while_its_last_job_runs_or_fails(world):
    _, sleepers = await opened(world)
    await world.cancel(sleepers)
    await world.enqueue(2, max_attempts=1)
    await later(world, 5)
    await world.finish(await take(world))
    await serve(world)
    last = await take(world)
    await later(world, 1)
    assert list((await fail(world, last)).values()) == ["scheduled"]
    await later(world, 1)
    assert await states(world) == {None: "recovering"}
    await world.conn.execute("UPDATE awa.rule_values SET opened_at = now() - interval '2 days'")
    await later(world, 60)
    assert await states(world) == {}


async def test_bad_jobs_dont_keep_it_open_while_new_jobs_succeed(world):
    _, bad = await opened(world)
    await world.enqueue(8)
    await later(world, 5)
    while jobs := await take(world):
        await fail(world, [job for job in jobs if job.job_id in bad])
        await world.finish([job for job in jobs if job.job_id not in bad])
        await later(world, 1)
    assert [one["action"] for one in await story(world)][1:] == ["rule.recovering", "rule.closed"]


async def test_opens_again_if_a_wave_fails_and_all_jobs_have_failed_before(world):
    await opened(world)
    await later(world, 5)
    await world.finish(await take(world))
    await serve(world)
    await fail(world, await take(world))
    await serve(world)
    assert await states(world) == {None: "open"}


async def test_probe_without_a_result_is_followed_by_two_until_one_fails(world):
    await opened(world)
    await later(world, 1000)
    for probes, outcome, error in ((1, "failed", DOWN), (2, "snoozed", None), (4, "retried", DOWN)):
        jobs = await take(world)
        assert len(jobs) == probes
        await fail(world, jobs, outcome, error=error)
        await serve(world)
    await later(world, 58)
    assert len(await take(world)) == 1


async def test_probes_that_run_longer_than_failures_are_joined_by_twice_as_many(world):
    await opened(world)
    await world.conn.execute("UPDATE awa.rule_failures SET took_s = 0")
    await later(world, 5)
    await later(world, 10)  # no worker has taken the first probe
    for probes in (1, 2, 4):
        assert len(await take(world)) == probes
        await later(world, 6)


async def test_failed_probes_dont_count_in_why(world, database_url):
    await opened(world)
    await world.enqueue(3)
    for _ in range(4):  # the new jobs, and one that has failed before
        await later(world, 58)
        await fail(world, await take(world))
    async with awa.AsyncClient(database_url) as client:
        assert (await client.explain_failures())["failures"] == 20


async def test_closes_when_it_has_had_no_job_for_ten_minutes(world):
    _, sleepers = await opened(world)
    await world.cancel(sleepers)
    await later(world, 606)
    assert await states(world) == {}


async def test_success_from_before_the_outage_is_no_probe(world):
    await world.enqueue()
    slow = await take(world)
    await opened(world)
    await world.finish(slow)
    await serve(world)
    assert await states(world) == {None: "open"}


async def test_sleeping_jobs_are_the_probes_if_no_job_is_held(world):
    earlier = await attempt(world, 1)
    await opened(world)
    await later(world, 5)
    assert await take_ids(world) == earlier


async def test_job_that_failed_before_the_outage_isnt_woken(world):
    await create(world, "breaker", kind="k")
    earlier = await attempt(world, 1)
    await attempt(world, 1, "completed")
    await attempt(world, 20)
    await later(world, 5)
    while jobs := await take(world):
        await world.finish(jobs)
        await later(world, 1)
    assert await world.states(earlier) == ["retryable"]


async def test_bad_jobs_keep_their_backoff_when_they_open_it_again(world):
    _, bad = await opened(world)

    async def recover():
        await world.enqueue(8)
        await later(world, 5)
        started = []
        while jobs := await take(world):
            started += [job.job_id for job in jobs if job.job_id in bad]
            await fail(world, [job for job in jobs if job.job_id in bad])
            await world.finish([job for job in jobs if job.job_id not in bad])
            await later(world, 1)
        return started

    assert await recover()
    await world.conn.execute("UPDATE awa.deferred_jobs SET run_at = now()")
    await world.promote()
    await fail(world, await take(world, 20))
    await serve(world)
    assert await states(world) == {None: "open"}
    assert await recover() == []


async def test_jobs_use_their_attempts_slowly_after_max_open_seconds(world):
    await opened(world, max_open_seconds=3)
    await world.enqueue(5, max_attempts=1)
    await later(world, 4)
    assert await states(world) == {None: "overdue"}
    assert list((await fail(world, await take(world))).values()) == ["failed"]
    await later(world, 1)
    await world.finish(await take(world, 1))
    await serve(world)
    assert await states(world) == {None: "recovering"}


async def test_observing_breaker_holds_nothing_and_spares_no_attempt(world):
    await opened(world, observe=True)
    await world.enqueue(2, max_attempts=1)
    assert set((await fail(world, await take(world))).values()) == {"failed"}
    await later(world, 5)
    await attempt(world, 1, "completed")
    await later(world, 1)
    assert (await story(world))[-1]["description"].startswith("Would have held k from")


async def test_end_of_the_rule_releases_the_jobs_and_sums_up(world):
    rule, _ = await opened(world)
    jobs = await world.enqueue(3)
    await serve(world)
    assert await held(world) == jobs
    await end(world, rule)
    assert await take_ids(world) == jobs
    assert (await story(world))[-1]["action"] == "rule.closed"


async def test_probes_pass_a_fair_rule_and_a_limit(world):
    await opened(world)
    await create(world, "limit", {"max_running": 1}, kind="k")
    await create(world, "fair", {"per": "kind"}, kind="k")
    await world.conn.execute(
        "INSERT INTO awa.rule_values (rule_id, value_key, value, state, due_at) "
        "SELECT id, awa.value_key('k'), 'k', 'noisy', now() + '1 hour' FROM awa.rules "
        "WHERE action = 'fair'"
    )
    await world.enqueue(20)
    await later(world, 5)
    assert len(await take(world)) == 1
