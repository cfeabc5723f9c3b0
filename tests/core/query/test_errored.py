"""The search for the time of any stored error."""

from datetime import UTC, datetime, timedelta

import pytest
from psycopg.types.json import Jsonb

import awa
from awa.core.query.filter import JobFilter
from awa.core.query.finding import walk
from awa.core.query.finding.count import counts_by_state
from awa.core.query.searching import search, search_text
from awa.core.units.formatting import Count, total
from awa.jobs import read
from tests.batch.kit import new_runner, run_to_end, value
from tests.fixtures.errors import errored_job
from tests.fixtures.expiry import search_in_small_steps
from tests.fixtures.filters import matching_ids

pytestmark = pytest.mark.storage

START = datetime(2020, 6, 1, 2, 10, tzinfo=UTC)
END = START + timedelta(minutes=30)
TICK = timedelta(microseconds=1)
PERIOD = {"errored_at_gte": START.isoformat(), "errored_at_lt": END.isoformat()}
SEARCH = "errored:>=2020-06-01T02:10:00Z errored:<2020-06-01T02:40:00Z"


async def listed(client, where) -> list[int]:
    return sorted(job.id for job in await client.list_jobs(where))


async def test_both_bounds_apply_to_one_error_in_every_state(world, client):
    inside = []
    for state in map(str, awa.JobState):
        inside.append(await errored_job(world, START, END, state=state, queue=state))
        await errored_job(world, START - TICK, END, state=state, queue=f"around-{state}")
    await world.enqueue()
    assert sorted(await matching_ids(world, PERIOD)) == inside
    assert await listed(client, SEARCH) == inside
    counts = await counts_by_state(world.conn, JobFilter.parse(PERIOD))
    assert [count.jobs for count in counts.values()] == [1] * len(inside)
    groups = await client.count_jobs(SEARCH, by="queue")
    assert {group["value"] for group in groups} == set(awa.JobState)


async def test_jobs_behind_a_long_history_are_listed_at_once(world, monkeypatch):
    broken = await errored_job(world, START)
    await world.enqueue(40)
    await world.finish(await world.claim())
    search_in_small_steps(monkeypatch)
    monkeypatch.setattr(walk, "RANGE_MIN_ROWS", 5)
    monkeypatch.setattr(walk, "RANGE_MAX_ROWS", 5)
    monkeypatch.setattr(walk, "FIXED_COST_RANGES", 0)
    monkeypatch.setattr(walk, "WALK_BUDGET_S", 1e-6)
    monkeypatch.setattr(walk, "CONTINUED_FACTOR", 1e8)
    page = await read.list_jobs(world.conn, JobFilter.parse(PERIOD))
    assert [job["id"] for job in page.rows] == [broken]


async def test_other_states_do_not_make_the_count_of_a_group_uncertain(world, monkeypatch):
    await errored_job(world, START)
    await world.enqueue(80)
    await world.finish(await world.claim(40))
    search_in_small_steps(monkeypatch)
    group = JobFilter.parse(PERIOD | {"states": ["failed", "retryable"]})
    assert total((await counts_by_state(world.conn, group)).values()) == Count(1)


async def test_negated_bound_finds_the_jobs_without_such_an_error(world, client):
    healed = await errored_job(world, START, state="completed")
    await errored_job(world, START)
    snoozed = await errored_job(world, state="scheduled")
    (new,) = await world.enqueue()
    assert await listed(client, "-errored:<1h") == [healed, snoozed, new]
    assert await listed(client, f"{SEARCH} -errored:<1h") == [healed]


async def test_bounds_are_parameters_of_the_http_api(world, console):
    inside = await errored_job(world, START)
    await errored_job(world, START - TICK, END)
    page = await console.get("/api/jobs", **PERIOD)
    assert [job["id"] for job in page.response.json()["items"]] == [inside]


async def test_reason_of_a_cancellation_counts_as_a_stored_error(world, client):
    cancelled = await errored_job(world, state="cancelled")
    assert await listed(client, "errored:<1h") == [cancelled]


async def test_operation_from_sql_and_its_undo_keep_to_their_periods(world, client, pool):
    first = await errored_job(world, START)
    last = await errored_job(world, END - TICK)
    await errored_job(world, START - TICK, END)
    runner = await new_runner(world.conn, pool)
    submit = """SELECT awa.submit_batch_operation('set_priority', %s, '{"priority": 1}')"""
    operation = await value(world.conn, submit, Jsonb(PERIOD))
    await run_to_end(runner)
    assert await listed(client, "priority:1") == [first, last]
    await client.undo_batch_operation(operation, PERIOD | {"errored_at_gte": START + TICK})
    await run_to_end(runner)
    assert await listed(client, "priority:1") == [first]


async def test_continuation_keeps_to_the_period(world, client, pool):
    await errored_job(world, START - TICK, END)
    inside = [await errored_job(world, START) for _ in range(2)]
    runner = await new_runner(world.conn, pool)
    operation = await client.submit_batch_operation("cancel", {}, SEARCH, max_jobs=1)
    await run_to_end(runner)
    await client.continue_batch_operation(operation["id"])
    await run_to_end(runner)
    assert await listed(client, "state:cancelled") == inside


async def test_operation_holds_only_the_jobs_of_its_period(world, client):
    await errored_job(world, START, state="available", queue="inside")
    around = await errored_job(world, START - TICK, END, state="available")
    (new,) = await world.enqueue()
    await client.submit_batch_operation("cancel", {}, SEARCH, hold_jobs=True)
    assert await world.claim_ids(queue="inside") == []
    assert await world.claim_ids() == [around, new]


async def test_rules_refuse_the_term_and_its_negation(client):
    for term in ("errored:<1h", "-errored:<1h"):
        with pytest.raises(awa.ValidationError, match="errored"):
            await client.create_rule("cancel", {}, f"kind:work {term}")


@pytest.mark.parametrize("text", ["errored:<1h errored:<2h", "errored:>2h errored:<1h"])
def test_repeated_and_reversed_bounds_are_refused(text):
    with pytest.raises(awa.ValidationError, match="errored"):
        search.parse(text, now=END)


def test_both_bounds_are_described_as_one_error():
    assert search_text.write(PERIOD) == SEARCH
    assert search_text.sentence(PERIOD).count("error") == 1
