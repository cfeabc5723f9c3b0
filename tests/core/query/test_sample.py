"""Numbers beyond the limits of counting are estimates, not lower bounds."""

import random

import pytest

from awa.core.engine.working import runtimes
from awa.core.query.filter import JobFilter
from awa.core.query.finding import causes, count, sample
from awa.core.units.formatting import STATES, Count
from awa.jobs import live_status
from awa.monitoring import service
from awa.monitoring.figures import kinds
from awa.queues import read as queues
from tests.fixtures.engine import World
from tests.fixtures.filters import FILTERS, matching_states


def assert_about(found: Count, jobs: int, share: float = 0.1) -> None:
    assert found.bound == "about"
    assert found.jobs == pytest.approx(jobs, rel=share)


async def test_sample_of_few_jobs_contains_all_of_them(mixed: World) -> None:
    states = [str(state) for state in STATES if state not in ("running", "completed")]
    for given in FILTERS:
        wanted = await matching_states(mixed, given)
        groups = await sample.groups(mixed.conn, states, JobFilter.parse(given))
        for state in states:
            assert sum(row["jobs"] for row in groups if row["state"] == state) == wanted[state]


async def test_long_lane_with_gaps_is_estimated_and_a_short_one_is_counted(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(count, "AT_MOST_JOBS", 1_000)
    monkeypatch.setattr(sample, "SAMPLE_JOBS", 1_000)
    first = await world.enqueue(3_000, "deep", kind="a")
    await world.enqueue(3, "shallow", kind="c")
    await world.fetch("SELECT setval('awa.job_positions', 1000000000)")
    second = await world.enqueue(5_000, "deep", kind="b")
    await world.claim(500, "deep")
    await world.cancel([*first[1_000:2_000], *second[::5]])

    deep, shallow = (await queues.page(world.conn))[0]
    assert_about(deep["depth"]["available"], 5_500)
    assert deep["oldest_available_at"] == (await world.job(first[500]))["ready_at"]
    assert shallow["depth"]["available"] == Count(3)
    assert_about((await service.overview(world.conn))["totals"]["available"], 5_500)
    assert_about((await kinds.listing(world.conn))[0][1]["counts"]["available"], 4_000)
    wanted = JobFilter.parse({"kind": "b", "state": "available"})
    assert_about(await count.count(world.conn, wanted, at_most=1_000), 4_000)


async def test_scheduled_and_cancelled_jobs_are_estimated_without_hiding_a_few_failures(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(count, "AT_MOST_JOBS", 1_000)
    monkeypatch.setattr(sample, "SAMPLE_JOBS", 1_200)
    await world.enqueue(3)
    await world.finish(await world.claim(1), "failed")
    await world.cancel(await world.enqueue(6_000))
    await world.enqueue(6_000, run_at=await world.now(later_s=600))
    await world.finish(await world.claim(2), "retried", delay_s=600)
    counts = await count.counts_by_state(world.conn, JobFilter(), at_most=1_200)
    for found in counts, (await queues.detail(world.conn, "default"))["depth"]:
        assert_about(found["scheduled"], 6_000, 0.35)
        assert_about(found["cancelled"], 6_000, 0.35)
        assert (found["failed"], found["retryable"]) == (Count(1), Count(2))


async def test_rare_jobs_are_counted_if_the_backlog_is_small_enough(world: World) -> None:
    await world.enqueue(300)
    await world.enqueue(2, tags=["rare"])
    rare, none = (JobFilter.parse({"tag": tag, "state": "available"}) for tag in ("rare", "none"))
    assert await count.count(world.conn, rare, at_most=100) == Count(2)
    assert await count.count(world.conn, none, at_most=10) == Count(0, "at_least")


@pytest.mark.parametrize("seed", range(3))
async def test_estimate_never_exceeds_its_total(
    world: World, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    chance, conn = random.Random(seed), world.conn
    monkeypatch.setattr(sample, "ESTIMATE_MIN_HITS", 10)
    monkeypatch.setattr(queues, "ELSEWHERE_LEAST", 1)
    later, error = await world.now(later_s=600), {"kind": "Error", "error": "boom"}
    await world.enqueue(chance.randrange(1_100, 1_500), args_json='{"n": 1}')
    await world.finish(await world.claim(1_000), "retried", delay_s=600, error=error)
    await world.enqueue(chance.randrange(1_100, 1_500), args_json='{"n": 1}', run_at=later)
    for _ in range(5):
        waiting = await world.enqueue(chance.randrange(200, 400), args_json='{"n": 1}')
        await world.enqueue(chance.randrange(1, 60), f"other{chance.random()}")
    await world.cancel(waiting[:-1:2])
    totals = await count.counts_by_state(conn, JobFilter(queue="default"))
    monkeypatch.setattr(count, "AT_MOST_JOBS", 3_000)
    parsed = JobFilter.parse({"queue": "default", "args_contains": {"n": 1}})
    estimates = 0
    for size in chance.sample(range(100, 500), 6):
        monkeypatch.setattr(count, "AT_MOST_PARSED_JOBS", size)
        monkeypatch.setattr(sample, "SAMPLE_JOBS", size)
        monkeypatch.setattr(causes, "SAMPLE_JOBS", size)
        wait = await live_status.wait_of(conn, await world.job(waiting[-1]))
        assert wait is not None
        for parts in (
            await count.counts_by_state(conn, parsed),
            (await queues.page(conn))[0][0]["depth"],
            *(cause["states"] for cause in await causes.causes(conn, queue="default")),
            {"available": wait["ahead"]},
        ):
            for state, part in parts.items():
                assert max(part.jobs, part.rounded) <= totals[state].jobs, (state, size)
                estimates += part.bound == "about" and part.jobs > 0.8 * totals[state].jobs
    assert estimates > 10


async def test_jobs_claimed_ahead_do_not_count_as_running(world: World) -> None:
    await world.conn.execute("""UPDATE awa.runtimes SET queues = '{"default": 2}'""")
    await world.enqueue(5)
    await world.claim(5)
    assert (await queues.detail(world.conn, "default"))["depth"]["running"] == Count(2)
    assert (await service.overview(world.conn))["totals"]["running"] == Count(2)
    assert (await kinds.listing(world.conn))[0][0]["counts"]["running"] == Count(2)
    assert (await runtimes.page(world.conn))[0][0]["holds"] == 2
    await world.enqueue(1, "other")
    await world.claim(1, "other")
    assert (await queues.detail(world.conn, "default"))["runtimes"][0]["holds"] == 2


def test_estimates_are_shown_with_three_significant_digits() -> None:
    assert Count(949_871, "about").words() == "about 950,000"


@pytest.mark.parametrize("share", [0.001, 0.03, 0.3, 0.9, 1.0])
async def test_sampled_pages_are_spread_evenly_and_stand_for_all(conn, share: float) -> None:
    await conn.execute("CREATE TEMP TABLE wide (n int, pad text) WITH (fillfactor = 10)")
    await conn.execute("INSERT INTO wide SELECT n, repeat('x', 900) FROM generate_series(1, 200) n")
    sampled = await conn.execute(
        "SELECT w.n, p.weight FROM awa.sample_pages('wide', %s) p"
        " JOIN wide w ON w.ctid >= p.first AND w.ctid < p.past",
        [share],
    )
    weights = dict(await sampled.fetchall())
    assert sum(weights.values()) == pytest.approx(200)
    newest = sum(weight for n, weight in weights.items() if n > 150)
    assert newest == pytest.approx(50, abs=1 / share)


async def test_estimate_of_completed_jobs_is_right_for_any_size_of_the_sample(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    await world.enqueue(4_000)
    await world.finish(await world.claim(4_000), "recorded")
    for jobs in 300, 500, 700, 1_000:
        monkeypatch.setattr(sample, "COMPLETED_SAMPLE_JOBS", jobs)
        (group,) = await sample.completed(world.conn, JobFilter())
        assert group["jobs"] == pytest.approx(4_000, rel=0.06)
