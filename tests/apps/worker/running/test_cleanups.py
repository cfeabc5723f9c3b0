"""The cleanup of a failed handler's variables holds up no other job."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import pytest

import awa
from awa.apps.worker.running.event_loop import HandlerExecutor, run_worker_loop
from awa.core.support.cleanups import CLEANUPS
from awa.workflows.calls.threads import in_thread
from tests.fixtures.documents import collector_off, fail_in_cycle, fail_with_cleanup
from tests.fixtures.waiting import eventually


@pytest.fixture
def cleanups():
    """The threads in which the variables were freed."""
    with collector_off():
        yield []


def suspended(cleanups, may_end=None):
    def generate():
        try:
            yield
        finally:
            cleanups.append(threading.current_thread())
            if may_end is not None:
                may_end.wait(120)

    generator = generate()
    next(generator)
    return generator


def end(how):
    if how == "cycle":
        fail_in_cycle()
    errors = {"error": OSError, "snooze": awa.Snooze, "retry": awa.RetryAfter}
    try:
        raise ConnectionError
    except ConnectionError as cause:
        raise errors[how](600) from cause


async def is_freed_on_loop(client, task, cleanups):
    await task.enqueue()
    await client.start([("default", 1)], roles=["worker"])
    await eventually(lambda: cleanups, invariant=True)
    return cleanups[0] is threading.current_thread()


@pytest.mark.parametrize("how", ["error", "snooze", "retry", "cycle"])
@pytest.mark.parametrize(
    "place", ["handler", "hook", "middleware", "step", "last step", "to_thread"]
)
async def test_variables_of_synchronous_code_are_freed_in_a_thread(client, cleanups, place, how):
    def handle() -> None:
        _rows = suspended(cleanups)
        end(how)

    async def flow() -> None:
        await awa.step.options(max_attempts=1 if place == "last step" else None)(handle)

    async def delegate() -> None:
        await asyncio.to_thread(handle)

    async def report(_):
        await client.list_jobs()

    async def swallow(job, call_next):
        try:
            return await call_next(job)
        except Exception:
            await report(job)

    if place == "hook":
        client.on("retried")(report)
    elif place == "middleware":
        client.middleware(swallow)
    elif place == "to_thread":
        asyncio.get_running_loop().set_default_executor(HandlerExecutor())
    if place.endswith("step"):
        task = client.workflow(flow)
    else:
        task = client.task(delegate if place == "to_thread" else handle)
    assert not await is_freed_on_loop(client, task, cleanups)


async def test_variables_of_an_async_handler_are_freed_on_its_loop(client, cleanups):
    @client.task
    async def handle() -> None:
        _rows = suspended(cleanups)
        end("error")

    assert await is_freed_on_loop(client, handle, cleanups)


@pytest.mark.parametrize("how", ["error", "cycle"])
@pytest.mark.parametrize("loop", ["worker's", "application's"])
async def test_abandoned_step_that_fails_later_is_freed_in_a_thread(client, cleanups, loop, how):
    has_begun, is_abandoned = threading.Event(), threading.Event()

    def slow() -> None:
        _rows = suspended(cleanups)
        has_begun.set()
        is_abandoned.wait(60)
        end(how)

    async def begun() -> None:
        await eventually(has_begun.is_set)

    @client.workflow
    async def flow() -> None:
        await awa.first(awa.step(slow), awa.step(begun), wait=False)

    client.on("completed")(lambda _: is_abandoned.set())
    if loop == "worker's":
        asyncio.get_running_loop().set_default_executor(HandlerExecutor())
    assert not await is_freed_on_loop(client, flow, cleanups)


async def test_step_that_is_cancelled_as_it_fails_is_freed_in_a_thread(cleanups):
    is_awaited = threading.Event()

    def fail() -> None:
        _rows = suspended(cleanups)
        is_awaited.wait(120)
        end("cycle")

    with ThreadPoolExecutor(1) as executor:
        asyncio.get_running_loop().set_default_executor(executor)
        call = asyncio.create_task(in_thread(fail))
        await asyncio.sleep(0)
        is_awaited.set()
    assert call.cancel()  # the thread has ended, but the loop doesn't know yet
    await eventually(lambda: cleanups, invariant=True)
    assert cleanups[0] is not threading.current_thread()


async def test_handler_that_fails_after_its_cancellation_is_freed_in_a_thread(client, cleanups):
    loop = asyncio.get_running_loop()

    async def cancel(job):
        await client.cancel(job.id)
        await eventually(job.is_cancelled)

    @client.task
    def handle(job: awa.Job) -> None:
        _rows = suspended(cleanups)
        asyncio.run_coroutine_threadsafe(cancel(job), loop).result()
        end("error")

    assert not await is_freed_on_loop(client, handle, cleanups)


async def test_cleanup_that_hangs_delays_no_other_cleanup(client, cleanups):
    may_end = threading.Event()

    @client.task
    def handle() -> None:
        _rows = suspended(cleanups, may_end)
        end("cycle")

    try:
        assert not await is_freed_on_loop(client, handle, cleanups)
        await handle.enqueue()
        await eventually(lambda: len(cleanups) == 2, invariant=True)
    finally:
        may_end.set()


async def test_process_cleans_up_before_its_job_ends(client):
    client.settings = replace(client.settings, process_pool_size=1)
    job = await client.task(fail_with_cleanup, executor="process", max_attempts=1).enqueue()
    await client.start([("default", 1)], roles=["worker"])
    assert (await client.wait_job(job.id)).metadata.get("is_clean")


def test_process_waits_for_its_last_cleanup():
    has_finished = threading.Event()

    async def main():
        CLEANUPS.start(lambda: has_finished.wait(0.2) or has_finished.set())

    run_worker_loop(main())
    assert has_finished.is_set()
