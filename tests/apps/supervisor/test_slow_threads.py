"""A process that is replaced waits for calls in threads that are only slow."""

import asyncio
from pathlib import Path

import pytest

import awa
from awa.apps.supervisor.policy import Policy
from tests.apps.supervisor.supervised import WAIT_S, Run
from tests.fixtures.commands import with_limits
from tests.fixtures.waiting import eventually

pytestmark = pytest.mark.long

POLICY = Policy(check_interval_s=0.05)
TASKS = """
import contextlib, pathlib, time
from asgiref.sync import sync_to_async

def upload(name):
    pathlib.Path(f"begun-{name}").touch()
    while not client._stopping_node:
        time.sleep(0.01)
    time.sleep(1)
    pathlib.Path(f"done-{name}").touch()

async def wait_briefly(name, call):
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(None) as limit:
            call = asyncio.ensure_future(call)
            while not os.path.exists(f"begun-{name}"):
                await asyncio.sleep(0.01)
            limit.reschedule(0)
            await call

@client.task(dict, kind="to_thread")
async def in_to_thread(job):
    await wait_briefly(job.id, asyncio.to_thread(upload, job.id))

@client.task(dict, kind="shielded")
async def shielded(job):
    await wait_briefly(job.id, asyncio.shield(asyncio.to_thread(upload, job.id)))

@client.task(dict, kind="sync_to_async")
async def in_asgiref(job):
    await wait_briefly(job.id, sync_to_async(upload, thread_sensitive=False)(job.id))

@client.task(dict, kind="timed_out", timeout=0.2)
def timed_out(job):
    upload(job.id)
"""
KINDS = ["to_thread", "shielded", "sync_to_async", "timed_out"]


@pytest.fixture(autouse=True)
def uploads(run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("AWA_SHUTDOWN_TIMEOUT_S", "600")
    with (tmp_path / "shop.py").open("a") as module:
        module.write(TASKS)


def ended_uploads(folder: Path) -> int:
    return len([*folder.glob("done-*")])


async def run_jobs(client: awa.AsyncClient, *kinds: str) -> None:
    for kind in kinds:
        await client.wait_job(await client.insert({}, kind=kind, max_attempts=1), timeout=WAIT_S)


@pytest.mark.parametrize("kind", KINDS)
async def test_recycled_process_waits_for_a_slow_call(
    run: Run, client: awa.AsyncClient, tmp_path: Path, kind: str
) -> None:
    (old,) = (await run(POLICY, "--max-jobs-per-process=1")).processes
    await run_jobs(client, kind)
    assert await asyncio.wait_for(old.exited, WAIT_S) == 0
    assert ended_uploads(tmp_path) == 1


async def test_process_that_is_told_to_stop_by_itself_waits_for_a_slow_call(
    run: Run, client: awa.AsyncClient, tmp_path: Path
) -> None:
    (old,) = (await run(POLICY)).processes
    await run_jobs(client, "to_thread")
    old.terminate()
    assert await asyncio.wait_for(old.exited, WAIT_S) == 0
    assert ended_uploads(tmp_path) == 1


async def test_flood_of_slow_calls_replaces_the_process_but_all_of_them_end(
    run: Run, client: awa.AsyncClient, tmp_path: Path
) -> None:
    (old,) = (await run(Policy(check_interval_s=0.05, abandoned_urgent_factor=2))).processes
    await run_jobs(client, *["to_thread"] * 4)
    assert await asyncio.wait_for(old.exited, WAIT_S) == 0
    assert ended_uploads(tmp_path) == 4


@pytest.mark.parametrize("kind", ["abandon", "fill_pool"])
async def test_hung_call_delays_the_exit_only_until_the_shutdown_timeout(
    run: Run, client: awa.AsyncClient, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, kind: str
) -> None:
    monkeypatch.setenv("AWA_SHUTDOWN_TIMEOUT_S", "5")
    (old,) = (await run(POLICY, "--max-jobs-per-process=2")).processes
    await run_jobs(client, kind, "to_thread")
    assert await asyncio.wait_for(old.exited, WAIT_S) == 0
    assert ended_uploads(tmp_path) == 1


async def test_replaced_process_does_not_wait_for_an_old_call(
    run: Run, client: awa.AsyncClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    limits = with_limits({"awa.apps.worker.running.thread_calls.HUNG_AFTER_S": 0.0})
    monkeypatch.setenv("TEST_LIMITS", limits["TEST_LIMITS"])
    (old,) = (await run(POLICY, "--max-jobs-per-process=1")).processes
    await run_jobs(client, "abandon")
    await eventually(old.exited.done)


async def test_stopping_the_whole_worker_does_not_wait_for_abandoned_calls(
    run: Run, client: awa.AsyncClient
) -> None:
    supervisor = await run(POLICY)
    await run_jobs(client, "abandon")
    await asyncio.wait_for(supervisor.stop(), WAIT_S)
