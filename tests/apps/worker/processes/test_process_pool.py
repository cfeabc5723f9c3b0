"""Tasks with `executor="process"`, and timeouts."""

import asyncio
import os
import subprocess
import sys
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

import awa
from awa import testing
from tests.apps.worker.processes.pids import gone, pids_of
from tests.fixtures.process_tasks import Square, act, square
from tests.fixtures.waiting import eventually

SCRIPT = """
import asyncio, ctypes, os, awa
client = awa.AsyncClient()

@client.task(executor="process", max_attempts=1)
def hold():
    print(os.getpid(), flush=True)
    ctypes.PyDLL(None).sleep(600)  # keeps the GIL

async def main():
    async with client:
        await client.start([("default", 1)], roles=["worker"])
        print((await client.wait_job(await hold.enqueue())).errors, flush=True)

if __name__ == "__main__" or os.environ["UNGUARDED"]:
    asyncio.run(main())
"""


@pytest.fixture
def settings(settings: awa.Settings, request: pytest.FixtureRequest) -> awa.Settings:
    return replace(settings, **{"process_pool_size": 1, **getattr(request, "param", {})})


async def start(client: awa.AsyncClient, slots: int = 1) -> Any:
    task = client.task(executor="process", max_attempts=1)(act)
    await client.start([("default", slots)], roles=["worker"])
    return task


async def test_both_forms_of_task_share_a_process_and_use_their_job(
    client: awa.AsyncClient,
) -> None:
    client.task(Square, executor="process")(square)
    task = await start(client)
    pid = await client.result(await task.enqueue("return"))
    assert pid != os.getpid()
    job = await client.wait_job(await client.insert(Square(7)))
    assert (job.result, job.metadata) == ([49, pid], {"seen": True})
    assert {one.kind for one in await client.list_jobs(queue="other")} == {"square", "notify"}
    await task.enqueue("callback")
    await eventually(lambda: client.list_jobs(state="waiting_external"))
    await client.shutdown()
    await gone([str(pid)])


async def test_errors_and_crashes_fail_only_their_attempt(client: awa.AsyncClient) -> None:
    raised: list[type[Any]] = []

    @client.middleware
    async def record(job: awa.Job[Any], call_next: Any) -> object:
        try:
            return await call_next(job)
        except Exception as problem:
            raised.append(type(problem))
            raise

    task = await start(client)
    (error,) = (await client.wait_job(await task.enqueue("raise"))).errors
    assert error["traceback"].endswith("raise KeyError(\"sku\")\nKeyError: 'sku'\n")
    assert raised == [KeyError]
    (error,) = (await client.wait_job(await task.options(max_attempts=2).enqueue("decline"))).errors
    assert (error["kind"], error["error"]) == ("Declined", "code 51")
    with pytest.raises(awa.JobFailed, match=r"ProcessDied.*SIGKILL"):
        await client.result(await task.enqueue("crash"))
    assert await client.result(await task.enqueue("return"))


async def test_timeout_kills_the_process_and_frees_the_slot(client: awa.AsyncClient) -> None:
    limited = client.task(kind="limited", executor="process", timeout=0.2, max_attempts=1)(act)
    task = await start(client)
    pid = await client.result(await task.enqueue("return"))
    with pytest.raises(awa.JobFailed, match=r"TimeoutError.*0\.2 s"):
        await client.result(await limited.enqueue("hang"))
    await gone([str(pid)])
    assert await client.result(await task.enqueue("return"))


@pytest.mark.parametrize("settings", [{"cancel_grace_s": 600}], indirect=True)
async def test_cancelled_handler_that_stops_keeps_its_process(client: awa.AsyncClient) -> None:
    task = await start(client)
    job = await task.enqueue("cooperate")
    (pid,) = await pids_of(client, job)
    await client.cancel(job.id)
    assert await client.result(await task.enqueue("return")) == int(pid)


@pytest.mark.parametrize("settings", [{"process_pool_size": 2}], indirect=True)
async def test_cancellation_and_shutdown_kill_handlers_with_their_programs(
    client: awa.AsyncClient,
) -> None:
    task = await start(client, 2)
    jobs = await task.enqueue_many([("hang",), ("hang",)])
    first, second = [await pids_of(client, job) for job in jobs]
    await client.cancel(jobs[0].id)
    await gone(first)
    os.kill(int(second[0]), 0)  # raises if it has ended too
    await client.shutdown(timeout=0)
    await gone(second)
    assert (await client.get_job(jobs[1].id)).errors[-1]["kind"] == "Interrupted"


async def test_shutdown_returns_jobs_that_wait_for_a_process(client: awa.AsyncClient) -> None:
    task = await start(client, 2)
    running, waiting = await task.enqueue_many([("hang",), ("return",)])
    await pids_of(client, running)
    await asyncio.gather(client.shutdown(timeout=60), client.cancel(running.id))
    found = await client.get_job(waiting.id)
    assert (found.state, found.attempt) == ("available", 0)


def run_script(folder: Path, database_url: str, unguarded: str = "") -> str:
    """Return the first line that the script prints, and kill it."""
    (folder / "app.py").write_text(SCRIPT)
    env = os.environ | {"AWA_DATABASE_URL": database_url, "UNGUARDED": unguarded}
    command = [sys.executable, "app.py"]
    with subprocess.Popen(command, cwd=folder, env=env, stdout=subprocess.PIPE) as script:
        assert script.stdout is not None
        line = script.stdout.readline()
        script.kill()
    return line.decode().strip()


@pytest.mark.skipif(sys.platform != "linux", reason="other systems need the GIL to end the process")
async def test_process_dies_with_its_worker(tmp_path: Path, database_url: str) -> None:
    pid = run_script(tmp_path, database_url)
    assert pid.isdigit()
    await gone([pid])


@pytest.mark.long
def test_script_without_a_guard_starts_no_second_worker(tmp_path: Path, database_url: str) -> None:
    assert "starts a worker when it is imported" in run_script(tmp_path, database_url, "yes")


async def test_helpers_run_the_handler_in_the_process_of_the_test() -> None:
    client = awa.AsyncClient()
    task = client.task(executor="process", timeout=60)(act)
    assert (await testing.run_job(client, task.draft("return"))).returned == os.getpid()


async def test_async_handler_is_cancelled_at_its_timeout() -> None:
    client = awa.AsyncClient()

    @client.task(timeout=0.01)
    async def hang() -> None:
        await asyncio.Event().wait()

    with pytest.raises(TimeoutError, match=r"timeout of 0\.01 s"):
        await testing.run_job(client, hang.draft())


@pytest.mark.parametrize(
    ("function", "options", "words"),
    [
        (act, {"executor": "processes"}, "expected"),
        (act, {"executor": "process", "timeout": 0}, "seconds"),
        (lambda: None, {"executor": "process"}, "top level"),
    ],
)
def test_impossible_options_are_rejected(function: Any, options: Any, words: str) -> None:
    with pytest.raises(awa.ValidationError, match=words):
        awa.AsyncClient().task(**options)(function)


async def test_returned_generator_fails_its_job(client: awa.AsyncClient) -> None:
    task = await start(client)
    with pytest.raises(awa.JobFailed, match="returned a generator"):
        await client.result(await task.enqueue("generate"))
