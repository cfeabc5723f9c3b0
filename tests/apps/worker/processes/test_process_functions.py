"""The process pool runs the registered function, never waits for itself, and leaves no program."""

import asyncio
import os
import signal
import subprocess
import sys
from contextlib import AsyncExitStack
from dataclasses import replace

import pytest

import awa
from awa import testing
from awa.apps.worker.processes.permits import Permits
from tests.apps.worker.processes.pids import gone, pids_of
from tests.fixtures import process_app as app
from tests.fixtures.processes import is_alive
from tests.fixtures.waiting import eventually

on_linux = pytest.mark.skipif(sys.platform != "linux", reason="needs a subreaper and /proc")

WORKER = """
import asyncio, awa
from tests.fixtures.process_app import detach

async def main():
    async with awa.AsyncClient() as client:
        client.task(detach, executor="process")
        await client.start(["default"], roles=["worker"])
        await asyncio.Event().wait()

asyncio.run(main())
"""


@pytest.fixture
def settings(settings):
    return replace(settings, process_pool_size=1)


async def test_process_runs_the_function_that_was_registered(database_url):
    async with testing.copy_client(app.client, database_url) as client:
        await client.start([("default", 1)], roles=["worker"])
        results = [await client.result(await task.enqueue(7)) for task in app.TASKS]
    assert results == [task(7) for task in app.TASKS]
    assert len(set(results)) == len(results)


def test_wrapper_that_no_import_applies_is_rejected():
    with pytest.raises(awa.ValidationError, match="with its wrappers"):
        awa.AsyncClient().task(app.only_for("admin")(app.delete), executor="process")


async def test_wrapper_that_was_added_after_the_import_is_not_skipped(client, monkeypatch):
    monkeypatch.setattr(app, "delete", app.only_for("admin")(app.delete))
    task = client.task(app.delete, executor="process", max_attempts=1)
    await client.start([("default", 1)], roles=["worker"])
    with pytest.raises(awa.JobFailed, match="doesn't give the registered function"):
        await client.result(await task.enqueue(7))


@pytest.mark.long
@pytest.mark.parametrize(("depth", "polls"), [(2, False), (1, True)])
async def test_handler_that_waits_makes_room_for_the_awaited_job(
    client, database_url, worker_of, *, depth, polls
):
    task = client.task(app.descend, executor="process", max_attempts=1)
    await client.start([(f"level{n}", 1) for n in range(3)], roles=["worker"])
    job = await task.options(queue=f"level{depth}").enqueue(database_url, depth, polls)
    assert await client.result(job, timeout=60) == depth
    await eventually(lambda: len(worker_of(client).processes.pids()) == 1)


async def test_awaited_job_goes_first_and_others_keep_to_the_size():
    permits, order = Permits(1), []

    async def work(job_id):
        async with permits.take(job_id):
            order.append(job_id)

    async with AsyncExitStack() as stack:
        parent = await stack.enter_async_context(permits.take(1))
        other, child = asyncio.create_task(work(2)), asyncio.create_task(work(3))
        await asyncio.sleep(0)
        parent.note_wait(3, True)
        parent.note_wait(3, False)
        await child
        assert order == [3]
    await other
    assert order == [3, 2]


@pytest.mark.long
@on_linux
@pytest.mark.parametrize(("then", "error"), [("hang", "TimeoutError"), ("crash", "SIGUSR1")])
async def test_programs_of_a_killed_handler_end_but_earlier_services_stay(
    client, monkeypatch, then, error
):
    latest = {}

    def record(limit, seconds):
        latest[seconds] = limit

    monkeypatch.setattr("awa.apps.worker.processes.pool.start_timer", record)
    task = client.task(app.detach, executor="process", timeout=3_600, max_attempts=1)
    await client.start([("default", 1)], roles=["worker"])
    services = (await client.result(await task.enqueue("return"))).split()
    try:
        job = await task.enqueue(then)
        programs = await pids_of(client, job)
        if then == "hang":
            latest[3_600].reschedule(0)  # as if the hour had passed
        with pytest.raises(awa.JobFailed, match=error):
            await client.result(job)
        await gone(programs)
        assert all(map(is_alive, services))
    finally:
        for pid in filter(is_alive, services):
            os.kill(int(pid), signal.SIGKILL)


@on_linux
async def test_programs_end_when_the_worker_dies(client, database_url):
    job = await client.insert({"then": "hang"}, kind="detach")
    env = os.environ | {"AWA_DATABASE_URL": database_url}
    with subprocess.Popen([sys.executable, "-c", WORKER], env=env) as worker:  # noqa: ASYNC220
        try:
            programs = await pids_of(client, job)
        finally:
            worker.kill()
    await gone(programs)
