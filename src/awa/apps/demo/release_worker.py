"""The workflow of `awa dev`: it builds a release, waits for an approval, and publishes it."""

import asyncio
from datetime import timedelta
from typing import Final

from awa.apps.demo.demo_worker import client
from awa.apps.demo.load import WORKED_QUEUE
from awa.workflows.calls import receive, sleep, step
from awa.workflows.gather import gather

TEST_FILES: Final = 60
WORK_S: Final = 0.5


def list_platforms() -> list[str]:
    """Return the platforms of a release."""
    return ["linux", "macos"]


@client.task(queue=WORKED_QUEUE, priority=1)
async def build(version: str, platform: str) -> str:
    """Return the name of a package."""
    await asyncio.sleep(WORK_S)
    return f"shop-{version}-{platform}.tar.gz"


@client.task(queue=WORKED_QUEUE)
async def run_tests(package: str, file: int) -> None:
    """Take as long as a file of tests."""
    await asyncio.sleep(WORK_S)


@client.task(queue=WORKED_QUEUE, priority=1)
async def publish(packages: list[str]) -> int:
    """Return the number of packages."""
    await asyncio.sleep(WORK_S)
    return len(packages)


async def prepare(version: str, platform: str) -> str:
    """Build and test one package. Each call is a branch of the workflow."""
    package = await build.run(version, platform)
    await gather(run_tests.run(package, file) for file in range(TEST_FILES))
    return package


@client.workflow(queue=WORKED_QUEUE, priority=1)
async def release(version: str) -> int:
    """Publish a release after its tests and an approval."""
    platforms = await step(list_platforms)
    packages = await gather(prepare(version, platform) for platform in platforms)
    await receive("approved", timeout=timedelta(days=3))
    await sleep(5)
    return await publish.run(packages)
