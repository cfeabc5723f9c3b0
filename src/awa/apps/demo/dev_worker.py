"""The worker of `awa dev`: the handlers of the demo, a newsletter, two schedules and a workflow."""

import asyncio
from datetime import timedelta
from typing import Any, Final

from awa.apps.demo.demo_worker import client
from awa.apps.demo.load import QUEUE
from awa.core.job import Job
from awa.core.logs import Log
from awa.workflows.calls.gather import gather
from awa.workflows.calls.steps import step
from awa.workflows.calls.waiting import receive, sleep

KIND: Final = "measure_backlog"
TEST_FILES: Final = 60
WORK_S: Final = 0.2

log = Log("awa.dev")


@client.task
async def send_newsletter(to: str) -> None:
    """Take as long as a mail server."""
    await asyncio.sleep(WORK_S)


@client.task(dict, kind=KIND)
async def measure_backlog(job: Job[dict[str, Any]]) -> None:
    """Log the number of waiting jobs."""
    for row in await client.queue_stats():
        log.info("for %s: %s jobs wait in %s", job.args["for"], row["available"], row["queue"])


_OPTIONS: Final[dict[str, Any]] = {"kind": KIND, "queue": QUEUE, "priority": 1}
client.periodic("backlog-each-minute", "* * * * *", {"for": "the chart"}, **_OPTIONS)
client.periodic(
    "backlog-on-workdays",
    "30 8 * * 1-5",
    {"for": "the morning mail"},
    timezone="Europe/Berlin",
    **_OPTIONS,
)


def list_platforms() -> list[str]:
    """Return the platforms of a release."""
    return ["linux", "macos"]


@client.task(queue=QUEUE, priority=1)
async def build(version: str, platform: str) -> str:
    """Return the name of a package."""
    await asyncio.sleep(WORK_S)
    return f"shop-{version}-{platform}.tar.gz"


@client.task(queue=QUEUE)
async def run_tests(package: str, file: int) -> None:
    """Take as long as a file of tests."""
    await asyncio.sleep(WORK_S)


@client.task(queue=QUEUE, priority=1)
async def publish(packages: list[str]) -> int:
    """Return the number of packages."""
    await asyncio.sleep(WORK_S)
    return len(packages)


async def prepare(version: str, platform: str) -> str:
    """Build and test one package. Each call is a branch of the workflow."""
    package = await build.run(version, platform)
    await gather(run_tests.run(package, file) for file in range(TEST_FILES))
    return package


@client.workflow(queue=QUEUE, priority=1)
async def release(version: str) -> int:
    """Publish a release after its tests and an approval."""
    platforms = await step(list_platforms)
    packages = await gather(prepare(version, platform) for platform in platforms)
    await receive("approved", timeout=timedelta(days=3))
    await sleep(5)
    return await publish.run(packages)
