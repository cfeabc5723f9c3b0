"""The page of a failed job shows its whole error, and what a retry does."""

from datetime import UTC, datetime, timedelta

import pytest

import awa
from awa import testing
from awa.dead_letters import service as dead_letters


async def failed_job(world, message="down"):
    (job_id,) = await world.enqueue(max_attempts=3)
    for outcome in ("retried", "retried", "failed"):
        await world.promote()
        error = {"error": message, "kind": "E"}
        await world.finish(await world.claim(), outcome, delay_s=0.0, error=error)
    return job_id


@pytest.mark.parametrize(("is_kept", "attempts_left"), [(True, 3), (False, 1)])
async def test_retry_gives_only_a_dead_letter_all_attempts(world, console, is_kept, attempts_left):
    await dead_letters.enable(world.conn, "default", is_kept)
    job_id = await failed_job(world)
    page = await console.get(f"/jobs/{job_id}")
    assert page.says("kept as a dead letter") == is_kept
    assert not (await console.submit(page, "/retry")).says("kept as a dead letter")
    job = await world.job(job_id)
    assert job["state"] == "available"
    assert max(1, job["max_attempts"] - job["attempt"]) == attempts_left


async def test_long_error_can_be_expanded(world, console):
    page = await console.get(f"/jobs/{await failed_job(world, 'word ' * 200 + 'the end')}")
    assert len([fold for fold in page.all("details") if "the end" in fold.text]) == 4


async def test_workflow_whose_signal_timed_out_is_not_told_to_change_its_code(client, console):
    @client.workflow
    async def approve() -> None:
        await awa.receive("approved", timeout=3600)

    job = await approve.enqueue()
    await testing.drain(client)
    await testing.drain(client, now=datetime.now(UTC) + timedelta(hours=2))
    page = await console.get(f"/jobs/{job.id}")
    assert page.says("SignalTimedOut")
    assert page.says("waits for the signal again")
