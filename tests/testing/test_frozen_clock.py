"""`drain` judges by the clock that a test has frozen, whether that is behind or ahead."""

import subprocess
import sys
from datetime import UTC, datetime, timedelta

import pytest

import awa
from awa.testing import drain
from tests.fixtures.clocks import frozen_at

HOUR = timedelta(hours=1)
# freezegun loads the rest of Awa while `datetime` is a class that this pydantic doesn't know.
APPLICATION_WITH_A_MODEL = """
import sys
from datetime import UTC, datetime
import awa, freezegun, pydantic

class Order(pydantic.BaseModel):
    number: int

with awa.Client(sys.argv[1]) as client:
    with freezegun.freeze_time("2120-03-01", real_asyncio=True):
        client.insert(Order(number=1))
        print(len(client.list_jobs(filter={"created_at_lt": datetime.now(UTC)})))
    print(len(client.list_jobs(filter={"created_at_lt": datetime(2020, 1, 1, tzinfo=UTC)})))
"""


@pytest.fixture(params=["2020-03-01", "2120-03-01"])
def clock(request, client):
    with frozen_at(request.param) as clock:
        yield clock


async def outcomes(client):
    return [(ran.job.kind, ran.job.state) for ran in await drain(client)]


async def test_delayed_job_waits_without_holding_up_its_key(client, clock):
    later, sooner = (client.task(lambda: None, kind=kind) for kind in ("later", "sooner"))
    await later.options(delay=HOUR, concurrency_key="a").enqueue()
    await sooner.options(concurrency_key="a").enqueue()
    assert await outcomes(client) == [("sooner", "completed")]
    clock.tick(HOUR)
    assert await outcomes(client) == [("later", "completed")]


async def test_retry_waits_for_its_backoff(client, clock):
    await client.task(lambda: 1 / 0, kind="fail", backoff=HOUR, max_attempts=2).enqueue()
    assert await outcomes(client) == [("fail", "retryable")]
    clock.tick(HOUR / 2)
    assert await outcomes(client) == []
    clock.tick(HOUR)
    assert await outcomes(client) == [("fail", "failed")]


async def test_job_expires_at_its_time(client, clock):
    task = client.task(lambda: None, kind="note").options(expires=datetime.now(UTC) + HOUR)
    for outcome in "completed", "cancelled":
        await task.enqueue()
        assert await outcomes(client) == [("note", outcome)]
        clock.tick(2 * HOUR)


async def test_workflow_gets_its_signal_and_sleeps_until_the_clock_has_moved(client, clock):
    @client.workflow
    async def nap() -> None:
        await awa.receive("go", timeout=HOUR)
        await awa.sleep(3 * HOUR)

    job = await nap.enqueue()
    await drain(client, reraise=True)
    await client.signal(job, "go")
    for state in "scheduled", "scheduled", "completed":
        await drain(client, reraise=True)
        assert (await client.get_job(job.id)).state == state
        clock.tick(2 * HOUR)


def test_application_with_pydantic_can_freeze_time_before_awa_is_loaded(database_url):
    command = [sys.executable, "-c", APPLICATION_WITH_A_MODEL, database_url]
    assert subprocess.check_output(command, text=True).split() == ["1", "0"]
