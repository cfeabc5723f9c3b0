"""Two incidents, each solved on the command line in at most four steps."""

import asyncio
import re

import pytest

from tests.fixtures import deploys
from tests.fixtures.waiting import eventually

STEPS_MAX = 4


@pytest.fixture
def step(awa):
    """Run a command that must succeed, and return its output as one line."""
    steps = []

    async def run(*words):
        steps.append(words)
        assert len(steps) <= STEPS_MAX
        ran = await asyncio.to_thread(awa, *words)
        assert ran.code == 0, ran.err
        return " ".join(ran.out.split())

    return run


async def test_bad_release_is_found_paused_and_rerun_with_a_trial(step, conn, client, database_url):
    await deploys.two_releases(conn)
    # A customer has complained about the invoice of order 12.
    job_id = re.search(r"(\d+) send_invoice", await step("job", "list", "in:order=12"))[1]
    release = re.search(r"on the release (\S+)\.", await step("job", "show", job_id))[1]
    assert release == "1.5.0"
    await step("release", "pause", release)
    async with deploys.fixed_release(database_url) as sent:
        search = f"kind:send_invoice release:{release}"
        await step("bulk", "rerun", search, "--trial", "3", "--yes", "--watch")
        await eventually(lambda: len(sent) >= len(deploys.BAD_ORDERS))
    assert sorted(sent) == list(deploys.BAD_ORDERS)
    (operation,) = await client.list_batch_operations()
    assert (operation["processed"], operation["trial"]["state"]) == (len(sent), "passed")


async def test_mail_of_last_week_is_found_by_its_address(step, client, world):
    job_id = await deploys.mails_of_last_week(client, world)
    nothing = await step("job", "list", deploys.ADA)
    assert re.search(r"with keep since .* \(7 d", nothing)
    found = await step("job", "list", re.search(r"anywhere:\S+", nothing)[0])
    assert re.findall(r"(\d+) (\w+) default completed", found) == [(str(job_id), "send_email")]
    assert "m-15" in await step("job", "show", str(job_id))
