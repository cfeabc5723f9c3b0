"""A unique key stays with its job through state changes, moves, retries and deletion."""

from collections.abc import Awaitable, Callable
from datetime import datetime
from typing import Any

import pytest

from awa.core.engine import change as engine
from awa.core.engine.change import Relocated, Retried
from awa.core.engine.maintaining import maintenance_tasks
from awa.core.states import JobState
from awa.dead_letters import service as dead_letters
from tests.batch.kit import delete_ended, letter_ids
from tests.fixtures.engine import World

Action = Callable[[World, int], Awaitable[object]]

LATER_S = 3600.0


async def claimed(world: World, job: int) -> None:
    """The job is claimed."""
    assert await world.claim_ids() == [job]


def ended(outcome: str, **details: Any) -> Action:
    """The attempt of the job ends with this outcome."""

    async def action(world: World, job: int) -> None:
        (attempt,) = await world.claim()
        assert (await world.finish([attempt], outcome, **details)).keys() == {job}

    return action


async def rescued(world: World, job: int) -> None:
    """The runtime of the job is declared dead."""
    await claimed(world, job)
    await world.rescue(stale_after_s=-1.0)


async def cancelled_while_running(world: World, job: int) -> None:
    """The running job is cancelled."""
    await claimed(world, job)
    assert await world.cancel_running([job]) == [job]


async def cancelled(world: World, job: int) -> None:
    """The waiting job is cancelled."""
    assert await world.cancel([job]) == [job]


async def promoted(world: World, job: int) -> None:
    """The run time of the job is reached."""
    assert await world.promote(await world.now(later_s=2 * LATER_S)) == 1


async def retried_manually(world: World, job: int) -> None:
    """The job is retried manually."""
    assert await world.retry([job]) == [job]


# What happens to an available or (LATER_JOURNEYS) a scheduled job, and its states afterwards.
JOURNEYS: dict[str, tuple[Action, list[str]]] = {
    "claimed": (claimed, ["running"]),
    "completed": (ended("completed"), ["running", "completed"]),
    "completed with metadata": (
        ended("completed", metadata={"a": 1}),
        ["running", "completed"],
    ),
    "retried": (ended("retried", delay_s=LATER_S), ["running", "retryable"]),
    "failed": (ended("failed"), ["running", "failed"]),
    "cancelled by its handler": (ended("cancelled"), ["running", "cancelled"]),
    "snoozed": (ended("snoozed", delay_s=LATER_S), ["running", "scheduled"]),
    "returned": (ended("returned"), ["running", "available"]),
    "rescued": (rescued, ["running", "retryable"]),
    "cancelled while running": (cancelled_while_running, ["running", "cancelled"]),
    "cancelled": (cancelled, ["cancelled"]),
}
LATER_JOURNEYS: dict[str, tuple[Action, list[str]]] = {
    "promoted": (promoted, ["available"]),
    "retried manually": (retried_manually, ["available"]),
    "cancelled": (cancelled, ["cancelled"]),
}
MASKS = [[state] for state in ("available", "running", "scheduled")] + [
    ["available", "running"],
    ["scheduled", "available", "running", "retryable"],
    ["scheduled", "running", "retryable"],
    ["running", "completed", "failed", "cancelled"],
    [str(state) for state in JobState],
]


async def holds(world: World, job: int, states: list[str]) -> bool:
    """Return whether the job has its key, after an audit of the store."""
    await world.audit()
    holder = await world.holder(by_states=states)
    assert holder in (None, job)
    return holder == job


@pytest.mark.sample(12)
@pytest.mark.parametrize("mask", MASKS, ids=",".join)
@pytest.mark.parametrize("journey", JOURNEYS)
async def test_job_holds_its_key_exactly_in_the_states_of_by_states(
    world: World, journey: str, mask: list[str]
) -> None:
    """The job takes its key again if no other job has taken it in the meantime."""
    action, through = JOURNEYS[journey]
    job = await world.enqueue_unique(by_states=mask)
    assert await holds(world, job, mask) is ("available" in mask)
    await action(world, job)
    assert (await world.audit())[job].state == through[-1]
    assert await holds(world, job, mask) is (through[-1] in mask)


@pytest.mark.sample(5)
@pytest.mark.parametrize("mask", MASKS, ids=",".join)
@pytest.mark.parametrize("journey", LATER_JOURNEYS)
async def test_scheduled_job_holds_its_key_exactly_in_the_states_of_by_states(
    world: World, journey: str, mask: list[str]
) -> None:
    action, (state,) = LATER_JOURNEYS[journey]
    job = await world.enqueue_unique(by_states=mask, run_at=await world.now(later_s=LATER_S))
    assert await holds(world, job, mask) is ("scheduled" in mask)
    await action(world, job)
    assert await holds(world, job, mask) is (state in mask)


WAITS_ONLY = ["scheduled", "available", "retryable"]


@pytest.mark.parametrize(
    ("outcome", "details"),
    [
        ("retried", {"delay_s": LATER_S}),
        ("snoozed", {"delay_s": LATER_S}),
        ("returned", {}),
    ],
)
async def test_job_continues_without_its_key_if_another_job_has_taken_it(
    world: World, outcome: str, details: dict[str, Any]
) -> None:
    job = await world.enqueue_unique(by_states=WAITS_ONLY)
    attempts = await world.claim()
    other = await world.enqueue_unique(by_states=WAITS_ONLY)
    assert (await world.finish(attempts, outcome, **details)).keys() == {job}
    assert await world.holder() == other
    if outcome != "returned":
        assert await world.promote(await world.now(later_s=2 * LATER_S)) == 1
    assert sorted(await world.claim_ids()) == sorted([job, other])
    await world.audit()


async def test_cancelling_a_job_without_its_key_leaves_the_key_to_its_holder(world: World) -> None:
    job = await world.enqueue_unique(by_states=WAITS_ONLY)
    attempts = await world.claim()
    other = await world.enqueue_unique(by_states=WAITS_ONLY)
    await world.finish(attempts, "returned")
    await world.cancel([job])
    assert await world.holder() == other


async def test_finishing_several_jobs_updates_the_key_of_each(world: World) -> None:
    states = ["available", "running", "failed"]
    jobs = [await world.enqueue_unique({"n": n}, by_states=states) for n in range(4)]
    await world.enqueue(2)
    attempts = await world.claim()
    await world.finish(attempts[:2])
    await world.finish([attempts[2]], "failed")
    await world.finish(attempts[3:])
    assert [await world.holder({"n": n}) for n in range(4)] == [None, None, jobs[2], None]
    await world.audit()


async def moved(world: World, job: int, **to: Any) -> Relocated:
    """Move the job; return the result."""
    async with world.conn.transaction():
        (done,) = await world.relocate(await world.lock([job]), **to)
    return done


@pytest.mark.parametrize("later", [False, True])
async def test_moved_job_takes_the_key_of_its_new_queue(world: World, later: bool) -> None:
    run_at = await world.now(later_s=LATER_S) if later else None
    job = await world.enqueue_unique(by_queue=True, run_at=run_at)
    assert (await moved(world, job, queue="other")).outcome == "moved"
    assert await world.holder(queue="other", by_queue=True) == job
    assert await world.holder(by_queue=True) is None
    await world.audit()


@pytest.mark.parametrize("later", [False, True])
async def test_move_is_rejected_if_the_new_queue_has_a_duplicate(world: World, later: bool) -> None:
    run_at = await world.now(later_s=LATER_S) if later else None
    job = await world.enqueue_unique(by_queue=True, run_at=run_at)
    other = await world.enqueue_unique(queue="other", by_queue=True)
    done = await moved(world, job, queue="other", priority=1)
    assert (done.outcome, done.holder) == ("unique_conflict", other)
    assert (str(other) in str(done.detail), "other" in str(done.detail)) == (True, True)
    assert (await world.audit())[job].queue == "default"
    assert await world.holder(by_queue=True) == job


async def test_only_jobs_with_a_conflict_stay_when_several_are_moved(world: World) -> None:
    """Of two jobs with the same key, the first is moved. Keys without a queue cannot conflict."""
    (plain,) = await world.enqueue()
    same = [await world.enqueue_unique(queue=q, by_queue=True) for q in ("default", "third")]
    free = await world.enqueue_unique({"a": 1})
    async with world.conn.transaction():
        done = await world.relocate(await world.lock([plain, *same, free]), "other")
    assert {one.job_id: one.outcome for one in done} == {
        plain: "moved",
        same[0]: "moved",
        same[1]: "unique_conflict",
        free: "moved",
    }
    assert await world.holder({"a": 1}) == free
    assert await world.holder(queue="third", by_queue=True) == same[1]
    await world.audit()


async def test_move_within_the_same_queue_is_not_a_conflict(world: World) -> None:
    job = await world.enqueue_unique(by_queue=True)
    assert (await moved(world, job, queue="default")).outcome == "noop"
    assert (await moved(world, job, queue="default", priority=1)).outcome == "moved"
    assert await world.holder(by_queue=True) == job


async def test_job_that_does_not_hold_its_key_can_be_moved_to_a_duplicate(world: World) -> None:
    job = await world.enqueue_unique(by_queue=True, by_states=["running"])
    await world.enqueue_unique(queue="other", by_queue=True)
    assert (await moved(world, job, queue="other")).outcome == "moved"
    await world.audit()


@pytest.mark.parametrize("outcome", ["failed", "cancelled"])
async def test_retried_job_takes_its_key_again(world: World, outcome: str) -> None:
    job = await world.enqueue_unique()
    await ended(outcome)(world, job)
    assert await world.holder() is None
    assert await world.retry([job]) == [job]
    assert await world.holder() == job


async def test_retry_is_rejected_if_a_duplicate_exists(world: World) -> None:
    job = await world.enqueue_unique()
    await ended("failed")(world, job)
    other = await world.enqueue_unique()
    (free,) = await world.enqueue(queue="other")
    await world.finish(await world.claim(queue="other"), "failed")
    retried = await engine.retry_jobs(world.conn, [job, free])
    assert sorted(retried) == sorted(
        [Retried(job, "unique_conflict", other), Retried(free, "moved", None)]
    )
    assert await world.states([job, other, free]) == ["failed", "available", "available"]


async def test_retry_of_two_duplicates_retries_the_first(world: World) -> None:
    jobs = []
    for _ in range(2):
        jobs.append(await world.enqueue_unique())
        await ended("failed")(world, jobs[-1])
    assert await world.retry(jobs) == jobs[:1]
    assert await world.states(jobs) == ["available", "failed"]


async def test_retry_releases_a_key_that_only_ended_jobs_hold(world: World) -> None:
    job = await world.enqueue_unique(by_states=["failed"])
    await ended("failed")(world, job)
    assert await world.holder() == job
    assert await world.retry([job]) == [job]
    assert await world.holder() is None


async def dead_letter(world: World, **opts: Any) -> int:
    """Add a unique job that has failed and become a dead letter."""
    await dead_letters.enable(world.conn, "default", True)
    job = await world.enqueue_unique(**opts)
    await ended("failed")(world, job)
    return job


async def test_dead_letter_with_a_duplicate_is_not_retried(world: World) -> None:
    job = await dead_letter(world)
    other = await world.enqueue_unique()
    before = await world.audit()
    assert await dead_letters.retry_letters(world.conn, [job]) == [
        Retried(job, "unique_conflict", other)
    ]
    assert await world.audit() == before
    assert await letter_ids(world.conn) == [job]


@pytest.mark.parametrize("by_queue", [False, True])
@pytest.mark.parametrize("later", [False, True])
async def test_retried_dead_letter_takes_the_key_of_its_new_queue(
    world: World, by_queue: bool, later: bool
) -> None:
    opts: dict[str, Any] = {
        "by_queue": by_queue,
        "by_states": ["scheduled", "available", "running", "failed"],
    }
    job = await dead_letter(world, **opts)
    run_at: datetime | None = await world.now(later_s=LATER_S) if later else None
    retried = await dead_letters.retry_letters(world.conn, [job], queue="other", run_at=run_at)
    assert retried == [Retried(job, "moved", None)]
    assert await world.holder(queue="other", **opts) == job
    assert await world.holder(**opts) == (None if by_queue else job)
    await world.audit()


async def test_purge_releases_the_keys_of_dead_letters(world: World) -> None:
    job = await dead_letter(world, by_states=["failed"])
    assert await world.holder() == job
    assert await delete_ended(world.conn, [job]) == 1
    assert await world.holder() is None


async def test_retention_releases_the_keys_of_dead_letters(world: World) -> None:
    await dead_letter(world, by_states=["failed"])
    assert await dead_letters.retain(world.conn, keep_s=-1.0) == 1
    assert await world.holder() is None


@pytest.mark.parametrize("outcome", ["completed", "failed", "cancelled"])
async def test_retention_releases_the_keys_of_ended_jobs(world: World, outcome: str) -> None:
    job = await world.enqueue_unique(by_states=["available", "running", outcome])
    await ended(outcome)(world, job)
    (plain,) = await world.enqueue()
    await ended("failed")(world, plain)
    assert await world.holder() == job
    done = await maintenance_tasks.retain_finished(world.conn, keep_s=-1.0, completed_keep_s=-1.0)
    assert done == 2
    assert await world.holder() is None
    await world.audit()


@pytest.mark.lanes
async def test_jobs_keep_their_keys_when_their_slot_is_pruned(world: World) -> None:
    """The jobs are available, running and completed."""
    opts: dict[str, Any] = {"by_states": ["available", "running", "completed"]}
    jobs = [await world.enqueue_unique({"n": n}, **opts) for n in range(3)]
    running = await world.claim(2)
    await world.finish(running[:1])
    assert await world.rotate() == "rotated"
    assert await world.prune() == "pruned"
    assert [await world.holder({"n": n}, **opts) for n in range(3)] == jobs
    await world.finish(running[1:])
    await world.finish(await world.claim())
    assert await world.states(jobs) == ["completed"] * 3
    assert [await world.holder({"n": n}, **opts) for n in range(3)] == jobs


async def test_completed_unique_job_that_holds_no_key_needs_no_row(world: World) -> None:
    job = await world.enqueue_unique()
    await ended("completed")(world, job)
    (rows,) = await world.fetch("SELECT count(*) FROM awa.finished_jobs")
    assert rows == 0
    assert await world.state(job) == "completed"


async def test_late_completion_leaves_the_key_to_the_retry(world: World) -> None:
    job = await world.enqueue_unique()
    attempts = await world.claim()
    await world.rescue(stale_after_s=-1.0)
    assert await world.finish(attempts) == {}
    assert await world.holder() == job


async def test_completion_leaves_the_key_to_a_job_that_has_taken_it(world: World) -> None:
    await world.enqueue_unique(by_states=WAITS_ONLY)
    attempts = await world.claim()
    other = await world.enqueue_unique(by_states=WAITS_ONLY)
    await world.finish(attempts)
    assert await world.holder() == other


async def test_completed_unique_job_keeps_the_metadata_that_it_has_saved(world: World) -> None:
    job = await world.enqueue_unique()
    attempts = await world.claim()
    await world.heartbeat(attempts, metadata=[{"a": 1}])
    await world.finish(attempts)
    assert (await engine.get_job(world.conn, job)).metadata == {"a": 1}
    assert await world.holder() is None


async def test_completed_unique_job_passes_on_its_concurrency_key(world: World) -> None:
    await world.conn.execute("SELECT awa.enqueue('k', unique_opts => '{}', concurrency_key => 'k')")
    following = await world.enqueue_keyed()
    await world.finish(await world.claim())
    assert await world.claim_ids() == following
