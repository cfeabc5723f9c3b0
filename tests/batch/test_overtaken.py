"""A retry knows which failed jobs a later job of their concurrency key has overtaken."""

import logging

import pytest

from awa.batch.preview.preview import preview
from awa.batch.submit.submit import submit
from awa.testing import drain
from tests.batch.kit import check_sums, operate, run_to_end

pytestmark = pytest.mark.storage

SEQUENTIAL = {"metadata": {"_awa_sequential": "continue"}}
FAILED = {"state": "failed"}
OVERTAKEN = {"ties": ["overtaken"]}


async def run(world, key, outcome="failed", **details):
    """Add a job, and take it as far as an outcome: waiting, running, or the end of an attempt."""
    (job_id,) = await world.enqueue_keyed(key=key, queue=key, **details)
    if outcome != "waiting":
        claimed = await world.claim(queue=key)
        if outcome != "running":
            error = None if outcome == "completed" else {"error": "no"}
            assert await world.finish(claimed, outcome, error=error, delay_s=60.0)
    return job_id


def said(seen):
    return [(each["tie"], each["jobs"], each["skip_reason"]) for each in seen["consequences"]]


def of_order(seen):
    return [each for each in said(seen) if each[0] != "limited"]  # no worker serves the queues


async def found(client, search):
    return sorted(job.id for job in await client.list_jobs(search))


async def test_term_selects_exactly_the_jobs_whose_successor_has_started(client, world):
    overtaken = []
    for outcome in ("completed", "running", "retried", "failed"):
        overtaken.append(await run(world, outcome))
        last_failed = await run(world, outcome, outcome)
    others = [last_failed, await run(world, "alone")]
    others.append(await run(world, "waiting"))
    await run(world, "waiting", "waiting")
    others.append(await run(world, "cancelled"))
    await world.cancel([await run(world, "cancelled", "waiting")])
    others.append(await run(world, "kinds"))
    await run(world, "kinds", "completed", kind="other")
    others.append(await run(world, "two", limit=2))
    await run(world, "two", "completed", limit=2)
    await run(world, "earlier", "completed")
    others.append(await run(world, "earlier"))

    assert await found(client, "is:overtaken") == overtaken
    assert await found(client, "is:overtaken is:limited") == overtaken
    assert await found(client, "state:failed -is:copied -is:overtaken") == others


async def test_successor_between_two_attempts_overtakes_but_not_one_before_the_first(client, world):
    between = await run(world, "between", "retried")
    await run(world, "between", "completed")
    await world.enqueue_keyed(key="before", queue="before", run_at=await world.now(later_s=60))
    await run(world, "before", "completed")
    await world.promote(await world.now(later_s=600))
    for queue in ("between", "before"):
        assert await world.finish(await world.claim(queue=queue), "failed", error={"error": "no"})
    assert await found(client, "is:overtaken") == [between]


@pytest.mark.parametrize("op_kind", ["retry", "retry_from_dlq"])
async def test_retry_skips_overtaken_sequential_jobs_unless_it_names_the_tie(
    conn, runner, world, op_kind
):
    stale, safe = await run(world, "a", **SEQUENTIAL), await run(world, "b", **SEQUENTIAL)
    await run(world, "a", "completed", **SEQUENTIAL)
    if op_kind == "retry_from_dlq":
        await operate(conn, runner, "move_to_dlq", {}, FAILED)
    seen = await preview(conn, op_kind, FAILED, {})
    assert (of_order(seen), seen["skipped"]) == ([("overtaken", 1, "overtaken")], 1)
    done = await operate(conn, runner, op_kind, {}, FAILED)
    assert done["totals"] == {"processed": {"changed": 1}, "skipped": {"overtaken": 1}}
    assert await world.states([stale, safe]) == ["failed", "available"]

    assert of_order(await preview(conn, op_kind, OVERTAKEN, {})) == [("overtaken", 1, None)]
    assert (await operate(conn, runner, op_kind, {}, OVERTAKEN))["processed"] == 1


async def test_retry_of_a_plain_key_counts_overtaken_jobs_and_retries_them(conn, runner, world):
    for key in "ab":
        await run(world, key)
    await run(world, "a", "completed")
    assert of_order(await preview(conn, "retry", FAILED, {})) == [("overtaken", 1, None)]
    safe = FAILED | {"ties_none": ["overtaken"]}
    assert of_order(await preview(conn, "retry", safe, {})) == []
    assert (await operate(conn, runner, "retry", {}, safe))["processed"] == 1
    assert (await operate(conn, runner, "retry", {}, FAILED))["processed"] == 1


async def test_job_that_is_overtaken_after_the_preview_is_skipped(conn, runner, world):
    await run(world, "a", **SEQUENTIAL)
    await run(world, "a", "waiting", **SEQUENTIAL)
    seen = await preview(conn, "retry", FAILED, {})
    assert of_order(seen) == [("sequential", 1, None)]  # the later job is next
    begun = await submit(conn, "retry", FAILED, {}, plan_token=seen["plan_token"])
    await world.claim(queue="a")
    await run_to_end(runner)
    assert (await check_sums(conn, begun["id"]))["totals"] == {"skipped": {"overtaken": 1}}


async def test_job_that_halts_its_key_is_retried(conn, runner, world):
    await run(world, "a", metadata={"_awa_sequential": True})
    await run(world, "a", "waiting", metadata={"_awa_sequential": True})
    await conn.execute("SELECT awa.advance_retention_horizon(clock_timestamp())")
    assert of_order(await preview(conn, "retry", FAILED, {})) == []
    assert (await operate(conn, runner, "retry", {}, FAILED))["processed"] == 1


async def test_preview_says_what_retention_has_made_unknown(conn, world):
    await run(world, "old")
    await run(world, "two", limit=2)
    await conn.execute("SELECT awa.advance_retention_horizon(clock_timestamp())")
    await run(world, "new")
    seen = await preview(conn, "retry", FAILED, {})
    assert of_order(seen) == [("overtaken", 1, None)]
    assert "retention" in " ".join(seen["warnings"])


async def test_retry_of_a_single_job_warns(client, world, caplog):
    stale = await run(world, "a", **SEQUENTIAL)
    await run(world, "a", "completed", **SEQUENTIAL)
    with caplog.at_level(logging.WARNING):
        await client.retry(stale)
    assert "overtaken" in caplog.text
    assert await world.state(stale) == "available"


async def test_retry_of_a_workflow_counts_its_overtaken_children(client):
    @client.task(concurrency_key="document", max_attempts=1)
    async def index(version: int) -> None:
        if version == 1:
            raise ConnectionError

    @client.workflow
    async def reindex() -> None:
        await index.run(1)

    await reindex.enqueue()
    await drain(client)
    assert "overtaken" not in str(await client.bulk.retry("kind:reindex", preview=True))
    await index.enqueue(2)
    await drain(client)
    assert "overtaken" in str(await client.bulk.retry("kind:reindex", preview=True))
