"""The history of a job in order, and the actions that are possible."""

import re
from typing import Any

import pytest

from awa.core.errors import Conflict, NotFound, ValidationError
from awa.core.query.redaction.masking import NO_MASK
from awa.core.states import JobState
from awa.jobs import change as jobs_change
from awa.jobs import read as jobs
from tests.fixtures.engine import World


async def whats(world: World, job_id: int) -> list[str]:
    found = await jobs.detail(world.conn, job_id)
    at = [event["at"] for event in found["events"] if not event["future"]]
    assert at == sorted(at)
    return [event["what"] for event in found["events"]]


@pytest.mark.lanes
async def test_history_of_a_retried_job_lists_both_attempts(world: World) -> None:
    (job_id,) = await world.enqueue(1, "email", kind="mail", priority=3)
    assert await whats(world, job_id) == ["enqueued"]
    claimed = await world.claim(queue="email")
    error = {"error": "busy", "kind": "Busy", "traceback": "line 1"}
    await world.finish(claimed, "retried", error=error, delay_s=0.0)
    assert await whats(world, job_id) == ["enqueued", "claimed", "attempt_failed", "due"]
    await world.promote()
    await world.finish(await world.claim(queue="email"))
    found = await jobs.detail(world.conn, job_id)
    events = [(e["what"], e["attempt"]) for e in found["events"]]
    assert events == [
        ("enqueued", None),
        ("claimed", 1),
        ("attempt_failed", 1),
        ("ready", None),
        ("claimed", 2),
        ("completed", 2),
    ]
    failure = found["events"][2]
    assert (failure["error"], failure["error_kind"], failure["traceback"]) == (
        "busy",
        "Busy",
        "line 1",
    )
    assert failure["duration_s"] >= 0
    assert failure["runtime_id"] == world.runtime_id == found["runtime"]["id"]
    assert "email" in found["events"][0]["text"]


@pytest.mark.lanes
async def test_history_of_a_moved_job_shows_its_previous_queue(world: World) -> None:
    (job_id,) = await world.enqueue(1, "email", priority=3)
    await world.move([job_id], "fast", 1)
    found = await jobs.detail(world.conn, job_id)
    texts = [event["text"] for event in found["events"]]
    assert ("email" in texts[0], "3" in texts[0]) == (True, True)
    assert sorted(re.findall("email|fast|[13]", " ".join(texts[1:]))) == ["1", "3", "email", "fast"]


@pytest.mark.lanes
async def test_history_of_a_job_in_a_pruned_slot_shows_what_is_left(world: World) -> None:
    (job_id,) = await world.enqueue(1)
    await world.finish(await world.claim(), "failed", error={"error": "full", "kind": "Full"})
    await world.conn.execute("TRUNCATE awa.ready_entries, awa.lane_claims, awa.attempt_closures")
    found = await jobs.detail(world.conn, job_id)
    assert found["events"][0]["what"] == "enqueued"
    assert {e["what"] for e in found["events"][1:]} >= {"failed"}
    assert found["events"][-1]["error"] == "full"


@pytest.mark.parametrize("outcome", ["cancelled", "snoozed", "returned", "failed"])
@pytest.mark.lanes
async def test_history_shows_how_each_job_ended(world: World, outcome: str) -> None:
    (job_id,) = await world.enqueue()
    await world.finish(await world.claim(), outcome, delay_s=60.0)
    assert outcome in await whats(world, job_id)


async def test_history_shows_the_operations_that_included_the_job(world: World) -> None:
    (job_id,) = await world.enqueue()
    await world.conn.execute(
        "WITH o AS (INSERT INTO awa.batch_operations (op_kind, filter, spec, state, submitted_by)"
        " VALUES ('move_queue', '{}', '{\"queue\": \"z\"}', 'completed', 'ada') RETURNING id)"
        " INSERT INTO awa.batch_operation_blocks (operation_id, first_id, state, reason, processed_at)"
        " SELECT id, %s, 'skipped', 'claimed', clock_timestamp() FROM o",
        (job_id,),
    )
    found = await jobs.detail(world.conn, job_id)
    (operation,) = found["operations"]
    assert (operation["outcome"], operation["item_reason"]) == ("skipped", "claimed")
    event = next(e for e in found["events"] if e["what"] == "operation")
    assert found["operations"][0]["submitted_by"] in event["text"]
    assert event["operation_id"] == operation["id"]
    assert event["text"].endswith(": already running")


async def test_job_detail_hides_secrets_unless_requested(world: World) -> None:
    (job_id,) = await world.enqueue(args_json='{"token": "t", "n": 1}')
    hidden = await jobs.detail(world.conn, job_id)
    assert (hidden["job"]["args"], hidden["masked"]) == ({"token": "•••", "n": 1}, True)
    shown = await jobs.detail(world.conn, job_id, mask=NO_MASK)
    assert (shown["job"]["args"], shown["masked"]) == ({"token": "t", "n": 1}, False)


async def test_unknown_job_id_is_not_found(world: World) -> None:
    with pytest.raises(NotFound):
        await jobs.detail(world.conn, 4711)
    with pytest.raises(ValidationError):
        await jobs.detail(world.conn, 0)


@pytest.mark.parametrize("state", [s for s in JobState if s is not JobState.WAITING_EXTERNAL])
async def test_each_action_is_offered_exactly_when_it_succeeds(
    world: World, state: JobState
) -> None:
    """The field `actions` must agree with the result of each action."""
    calls: dict[str, Any] = {
        "cancel": lambda i: jobs_change.cancel_job(world.conn, i),
        "retry": lambda i: jobs_change.retry_job(world.conn, i),
        "set_priority": lambda i: jobs_change.set_job_priority(world.conn, i, 1),
        "move": lambda i: jobs_change.move_job(world.conn, i, "z"),
        "reschedule": lambda i: jobs_change.reschedule_job(world.conn, i, "2100-01-01T00:00:00Z"),
    }
    for name, action in calls.items():
        job_id = await _job_in(world, state, f"{name}-{state}")
        why_not = jobs.actions(state)[name]
        if why_not is None:
            await action(job_id)
        else:
            with pytest.raises(Conflict):
                await action(job_id)


async def _job_in(world: World, state: JobState, queue: str) -> int:
    later = await world.now(later_s=60) if state is JobState.SCHEDULED else None
    (job_id,) = await world.enqueue(1, queue, run_at=later)
    if state in {JobState.AVAILABLE, JobState.SCHEDULED}:
        return job_id
    claimed = await world.claim(queue=queue)
    outcomes = {
        JobState.COMPLETED: "completed",
        JobState.FAILED: "failed",
        JobState.CANCELLED: "cancelled",
        JobState.RETRYABLE: "retried",
    }
    if state in outcomes:
        await world.finish(claimed, outcomes[state], delay_s=60.0)
    assert await world.state(job_id) == state
    return job_id
