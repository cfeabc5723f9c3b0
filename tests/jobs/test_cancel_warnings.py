"""An operator who cancels a running job learns that its thread may go on."""

import asyncio
from typing import Any

import pytest

from awa.batch import THREAD_GOES_ON
from tests.fixtures.commands import Awa
from tests.fixtures.engine import World


@pytest.mark.parametrize("by_key", [False, True])
@pytest.mark.parametrize("is_running", [False, True])
async def test_command_stores_the_reason_and_warns_about_a_running_job(
    awa: Awa, world: World, *, is_running: bool, by_key: bool
) -> None:
    job_id = await world.enqueue_unique(key="order-7")
    if is_running:
        await world.claim()
    which = ("--unique-by", "key=order-7") if by_key else (str(job_id),)
    ran = await asyncio.to_thread(awa, "job", "cancel", *which, "--reason", "refunded")
    assert ("is_cancelled()" in ran.out + ran.err) is is_running
    assert (await world.job(job_id))["errors"][-1]["error"] == "refunded"
    event = await world.fetch("SELECT reason FROM awa.events WHERE subject = %s", str(job_id))
    assert event == ("refunded",)


async def test_job_between_attempts_gets_no_warning(awa: Awa, world: World) -> None:
    (job_id,) = await world.enqueue()
    await world.finish(await world.claim(), "retried", delay_s=60.0)
    ran = await asyncio.to_thread(awa, "--json", "job", "cancel", str(job_id))
    assert "warnings" not in ran.document


@pytest.mark.parametrize("is_running", [False, True])
async def test_console_warns_before_and_after(
    console: Any, world: World, *, is_running: bool
) -> None:
    (job_id,) = await world.enqueue()
    if is_running:
        await world.claim()
    page = await console.get(f"/jobs/{job_id}")
    assert bool(page.says(THREAD_GOES_ON)) is is_running
    await console.send(page, "/cancel")
    result = await console.get(f"/jobs/{job_id}")
    assert await world.state(job_id) == "cancelled"
    assert bool(result.says(THREAD_GOES_ON)) is is_running
