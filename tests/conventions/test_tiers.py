"""The queue works without the optional tier, and a worker loads workflows only if it has any."""

import subprocess
import sys

WORKFLOWS_MAX_MODULES = 10

PLAIN_JOBS = """
import asyncio, sys

class Absent:
    asked = []

    def find_spec(self, name, *_):
        if name.startswith(("awa.workflows.replay", "awa.contrib")):
            self.asked.append(name)
            raise ModuleNotFoundError(name)

sys.meta_path.insert(0, Absent())
import awa

client = awa.AsyncClient(sys.argv[1])
naps = [awa.Snooze(0)]

@client.task
async def add(a: int, b: int):
    return naps.pop() if naps else a + b

@client.task(max_attempts=1)
def divide(a: int, b: int):
    return a / b

async def main():
    jobs = [await add.enqueue(1, 2), await divide.enqueue(1, 0)]
    await client.start([("default", 2)])
    for job in jobs:
        while (state := (await client.get_job(job.id)).state) not in ("completed", "failed"):
            await asyncio.sleep(0.02)
        print(state.value)
    await client.shutdown()

asyncio.run(main())
assert Absent.asked == [], Absent.asked
print(sum(name.startswith("awa.workflows") for name in sys.modules))
"""

FIRST_WORKFLOW = """
import asyncio, sys, awa

client = awa.AsyncClient(sys.argv[1])

@client.task
async def double(n: int) -> int:
    return 2 * n

@client.workflow
async def twice(n: int) -> int:
    return await double.run(n)

async def main():
    await client.start([("default", 2)])
    at_start = set(sys.modules)
    job = await twice.enqueue(21)
    while (await client.get_job(job.id)).state != "completed":
        await asyncio.sleep(0.02)
    print(*(name for name in set(sys.modules) - at_start if name.startswith("awa.workflows")))
    await client.shutdown()

asyncio.run(main())
"""


def output_of(program: str, url: str) -> list[str]:
    return subprocess.check_output([sys.executable, "-c", program, url], text=True).split()


def test_jobs_complete_and_fail_while_the_replay_and_contrib_cannot_be_imported(database_url):
    *states, modules = output_of(PLAIN_JOBS, database_url)
    assert states == ["completed", "failed"]
    assert int(modules) <= WORKFLOWS_MAX_MODULES


def test_worker_with_workflows_imports_them_before_it_runs_jobs(database_url):
    assert output_of(FIRST_WORKFLOW, database_url) == []
