"""Counts of jobs are exact, or say that they are estimates or lower bounds."""

import pytest

from awa.core.engine.maintaining import statistics_task
from awa.core.query.filter import JobFilter
from awa.core.query.finding import count as query_count
from awa.core.query.finding import sample, walk
from awa.core.units.formatting import STATES, Count, bounded, total
from awa.jobs import read as jobs
from tests.fixtures.engine import World
from tests.fixtures.expiry import expire
from tests.fixtures.filters import FILTERS, matching_ids, matching_states


async def test_counts_by_state_agree_with_the_view_of_all_jobs(mixed: World) -> None:
    await statistics_task.run_once(mixed.conn, await mixed.now(later_s=60))
    for given in FILTERS:
        wanted = await matching_states(mixed, given)
        seen = await query_count.counts_by_state(mixed.conn, JobFilter.parse(given))
        assert list(seen) == list(STATES), given
        assert {state: count.jobs for state, count in seen.items()} == {
            state: wanted[state] for state in STATES
        }, given
        for state, count in seen.items():
            assert count.bound == "exact" or state == "completed", (given, state, count)


async def test_counts_reuse_the_number_of_waiting_jobs_from_the_page(
    mixed: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(walk, "NEWEST_FEW_ROWS", 1)
    await statistics_task.run_once(mixed.conn, await mixed.now(later_s=60))
    for given in FILTERS:
        wanted = JobFilter.parse(given)
        counts = await query_count.counts_by_state(mixed.conn, wanted)
        cursor = None
        for _ in range(2):
            page = await jobs.list_jobs(mixed.conn, wanted, limit=2, cursor=cursor)
            assert page.waiting in {None, counts["available"].jobs}, given
            assert counts == await query_count.counts_by_state(
                mixed.conn, wanted, waiting=page.waiting
            ), given
            cursor = page.next_cursor
            if cursor is None:
                break


async def test_page_that_read_the_whole_backlog_returns_the_number_of_matching_jobs(
    world: World,
) -> None:
    await world.enqueue(5, kind="a")
    await world.enqueue(3, kind="b")
    for given in ({"state": "available"}, {"state": "available", "kind": "b"}):
        wanted = JobFilter.parse(given)
        page = await jobs.list_jobs(world.conn, wanted, limit=2)
        assert page.waiting == len(await matching_ids(world, given))


async def test_count_agrees_with_the_filter(mixed: World) -> None:
    await statistics_task.run_once(mixed.conn, await mixed.now(later_s=60))
    for given in FILTERS:
        count = await query_count.count(mixed.conn, JobFilter.parse(given))
        assert count.jobs == len(await matching_ids(mixed, given)), given


@pytest.mark.parametrize("outcome", ["completed", "recorded"])
async def test_completed_jobs_behind_a_backlog_are_counted_or_estimated(
    world: World, monkeypatch: pytest.MonkeyPatch, outcome: str
) -> None:
    for _ in range(10):
        await world.enqueue(150, tags=["t"])
        await world.enqueue(50)
        await world.finish(await world.claim(200), outcome)
    await world.enqueue(500, tags=["t"])
    wanted = JobFilter.parse({"tag": "t", "state": "completed"})
    assert await query_count.count(world.conn, wanted) == Count(1_500)
    monkeypatch.setattr(sample, "COMPLETED_SAMPLE_JOBS", 750)
    found = await query_count.count(world.conn, wanted)
    assert found == Count(pytest.approx(1_500, rel=0.35), "about")  # type: ignore[arg-type]
    absent = wanted.model_copy(update={"tag": "u"})
    assert await query_count.count(world.conn, absent) == Count(0)
    none = await query_count.count(world.conn, absent, at_most=100)
    assert (bounded(none), (none + Count(7)).words()) == ("?", "at least 7")
    expire(monkeypatch, "finding/count_all")
    assert await query_count.count(world.conn, absent) == none


def test_count_states_whether_it_is_exact() -> None:
    assert Count(1234).words() == "1,234"
    assert Count(100_000, "at_least").words() == "at least 100,000"
    assert Count(5, "about").json() == {"jobs": 5, "exact": False, "bound": "about"}
    assert total([Count(1), Count(2, "about"), Count(3, "at_least")]) == Count(6, "at_least")
    assert total([Count(1), Count(2, "about")]) == Count(3, "about")
    assert total([]) == Count(0)
