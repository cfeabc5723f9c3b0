"""The history of a job contains each attempt and each queue, with both storage engines."""

from typing import Any

import pytest

from awa.core.db import run
from awa.core.engine.maintaining import maintenance_tasks
from awa.dead_letters import service as dead_letters
from awa.jobs import timeline
from awa.jobs.read import detail
from tests.fixtures.engine import World


async def history(world: World, job_id: int) -> list[str]:
    """Return the kinds of events in the job's history."""
    return [event["what"] for event in (await detail(world.conn, job_id))["events"]]


async def claim_and(world: World, outcome: str, queue: str = "default", **end: Any) -> None:
    """Run one attempt that ends with this outcome."""
    (job,) = await world.claim(queue=queue)
    await world.finish([job], outcome, **end)


async def test_history_lists_every_attempt_and_move(world: World) -> None:
    (job_id,) = await world.enqueue(max_attempts=3)
    await claim_and(world, "snoozed", delay_s=0.0)
    await maintenance_tasks.promote(world.conn)
    await claim_and(world, "returned")
    await claim_and(world, "retried", delay_s=0.0, error={"error": "first", "kind": "E"})
    await maintenance_tasks.promote(world.conn)
    await world.move([job_id], "other", 3)
    await claim_and(world, "retried", "other", delay_s=0.0, error={"error": "second", "kind": "E"})
    await maintenance_tasks.promote(world.conn)
    await claim_and(world, "failed", "other", error={"error": "last", "kind": "E"})
    assert await history(world, job_id) == [
        "enqueued", "claimed", "snoozed", "ready", "claimed", "returned", "claimed", "attempt_failed",
        "ready", "moved", "ready", "claimed", "attempt_failed", "ready", "claimed", "failed",
    ]  # fmt: skip
    events = (await detail(world.conn, job_id))["events"]
    assert [e["error"] for e in events if e["error"]] == ["first", "second", "last"]
    assert [e["attempt"] for e in events if e["what"] == "claimed"] == [1, 1, 1, 2, 3]
    assert {e["runtime_id"] for e in events if e["what"] == "claimed"} == {world.runtime_id}
    moved = next(e["text"] for e in events if e["what"] == "moved")
    assert ("default" in moved, "2" in moved) == (True, True)


async def test_history_lists_a_cancel_a_retry_and_the_completion(world: World) -> None:
    (job_id,) = await world.enqueue()
    await world.cancel([job_id])
    await world.retry([job_id])
    await claim_and(world, "completed")
    assert await history(world, job_id) == [
        "enqueued",
        "cancelled",
        "ready",
        "claimed",
        "completed",
    ]


async def test_history_lists_a_completion_with_metadata(world: World) -> None:
    (job_id,) = await world.enqueue()
    await claim_and(world, "completed", metadata={"size": 7})
    assert await history(world, job_id) == ["enqueued", "claimed", "completed"]


async def test_history_lists_a_wait_for_a_callback(world: World) -> None:
    job_id, callback = await world.waiting()
    await world.respond(callback, "resume")
    await claim_and(world, "completed")
    seen = await history(world, job_id)
    assert seen == ["enqueued", "claimed", "waiting", "answered", "ready", "claimed", "completed"]


async def test_history_shows_that_a_worker_did_not_know_the_kind(world: World) -> None:
    (job_id,) = await world.enqueue()
    await world.return_unknown(delay_s=0.0)
    assert await history(world, job_id) == ["enqueued", "claimed", "returned", "due"]
    await maintenance_tasks.promote(world.conn)
    await claim_and(world, "completed")
    ends = ["enqueued", "claimed", "returned", "ready", "claimed", "completed"]
    assert await history(world, job_id) == ends


async def errors_in_history(world: World, job_id: int) -> list[tuple[str, str]]:
    events = (await detail(world.conn, job_id))["events"]
    return [(event["what"], event["error"]) for event in events if event["error"]]


@pytest.mark.parametrize("is_due", [False, True])
async def test_attempt_keeps_its_error_after_a_cancellation(world: World, is_due: bool) -> None:
    (job_id,) = await world.enqueue()
    await claim_and(world, "retried", delay_s=0.0, error={"error": "down", "kind": "E"})
    if is_due:
        await world.promote()
    await world.cancel([job_id], "withdrawn")
    expected = [("attempt_failed", "down"), ("cancelled", "withdrawn")]
    assert await errors_in_history(world, job_id) == expected
    without_entries = timeline.events(await world.job(job_id), [], [])
    assert [(event["what"], event["error"]) for event in without_entries[1:]] == expected


async def test_second_cancellation_has_its_own_reason(world: World) -> None:
    (job_id,) = await world.enqueue()
    await world.cancel([job_id], "first")
    await world.retry([job_id])
    await claim_and(world, "retried", delay_s=60.0, error={"error": "down", "kind": "E"})
    await world.cancel([job_id], "second")
    errors = await errors_in_history(world, job_id)
    assert errors[-2:] == [("attempt_failed", "down"), ("cancelled", "second")]


async def test_ends_with_the_same_attempt_number_keep_their_errors(world: World) -> None:
    (job_id,) = await world.enqueue()
    await claim_and(world, "snoozed", delay_s=0.0, error={"error": "outage", "kind": "E"})
    await world.promote()
    await claim_and(world, "failed", error={"error": "broken", "kind": "E"})
    errors = await errors_in_history(world, job_id)
    assert errors == [("attempt_failed", "outage"), ("failed", "broken")]


async def test_duration_of_an_attempt_does_not_read_as_its_delay(world: World, console) -> None:
    (job_id,) = await world.enqueue()
    await claim_and(world, "retried", delay_s=3600.0, error={"error": "down", "kind": "E"})
    page = await console.get(f"/jobs/{job_id}")
    assert page.says("will be retried (the attempt took")


@pytest.mark.parametrize("pruned", [0, 1, 2, 3])
async def test_errors_survive_a_reset_of_the_attempts(world: World, pruned: int) -> None:
    await dead_letters.enable(world.conn, "default", True)
    (job_id,) = await world.enqueue(max_attempts=1)
    for message in ("first", "second", "third"):
        await dead_letters.retry_letters(world.conn, [job_id])
        await claim_and(world, "failed", error={"error": message, "kind": "E"})
    entries = await run.rows(world.conn, "awa.job_stations", {"id": job_id, "max_rows": 10})
    events = timeline.events(await world.job(job_id), entries[pruned:], [])
    assert [event["error"] for event in events if event["error"]] == ["first", "second", "third"]


@pytest.mark.parametrize("is_pruned", [False, True])
async def test_each_cancellation_keeps_its_reason(world: World, is_pruned: bool) -> None:
    (job_id,) = await world.enqueue()
    for reason in ("first", "second"):
        await world.cancel([job_id], reason)
        await world.retry([job_id])
    entries = await run.rows(world.conn, "awa.job_stations", {"id": job_id, "max_rows": 10})
    events = timeline.events(await world.job(job_id), [] if is_pruned else entries, [])
    reasons = [event["error"] for event in events if event["what"] == "cancelled"]
    assert reasons == ["first", "second"]


async def test_snooze_does_not_take_the_error_of_an_earlier_run(world: World) -> None:
    (job_id,) = await world.enqueue()
    lost = {"error": "lost", "kind": "RuntimeLost", "counts": False}
    for end in ({"error": lost}, {}):
        await claim_and(world, "snoozed", delay_s=0.0, **end)
        await world.promote()
    assert await errors_in_history(world, job_id) == [("attempt_failed", "lost")]


@pytest.mark.parametrize(("more", "label"), [({}, "UnknownJobKind"), ({"arguments": ["a"]}, None)])
async def test_only_an_unknown_kind_is_labelled_as_one(world: World, more, label) -> None:
    (job_id,) = await world.enqueue()
    error = {"kind": "UnknownJobKind", "error": "unknown", **more}
    await claim_and(world, "snoozed", delay_s=60.0, error=error)
    events = timeline.events(await world.job(job_id), [], [])  # its lane entries have been deleted
    assert [event["error_kind"] for event in events if event["error"]] == [label]
