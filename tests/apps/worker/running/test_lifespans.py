"""Lifespans and plain middleware, wherever handlers run."""

import asyncio
import contextlib
import subprocess
import sys
import threading

import httpx
import pytest

import awa
from awa.testing import drain, eager, run_job

OPENED, CLOSED = ["open async", "open plain"], ["close plain", "close async"]


def with_lifespans(client):
    seen = []

    @client.lifespan
    async def first():
        task = asyncio.current_task()
        seen.append("open async")
        yield
        assert asyncio.current_task() is task
        seen.append("close async")

    @client.lifespan
    @contextlib.contextmanager
    def second():
        thread = threading.current_thread()
        seen.append("open plain")
        yield
        assert threading.current_thread() is thread is not threading.main_thread()
        seen.append("close plain")

    @client.task
    def work(more: int = 0) -> None:
        seen.append("job")
        if more:
            work.enqueue_sync()

    return work, seen


@pytest.mark.parametrize("is_fleet", [False, True])
async def test_lifespans_open_once_for_workers_and_not_for_maintenance(database_url, is_fleet):
    client = awa.Fleet({"a": database_url}) if is_fleet else awa.AsyncClient(database_url)
    work, seen = with_lifespans(client)
    async with client:
        await client.start(roles=["maintenance"])
        await client.shutdown()
        await client.start([("default", 1)])
        await client.wait_job(await work.enqueue())
        await run_job(client, work.draft())
        with pytest.raises(awa.Conflict):
            client.lifespan(lambda: (yield))
    assert seen == [*OPENED, "job", "job", *CLOSED]


@pytest.mark.parametrize("error", [OSError, SystemExit])
async def test_failing_lifespan_closes_the_others_and_claims_nothing(database_url, error):
    async with awa.AsyncClient(database_url) as client:
        work, seen = with_lifespans(client)

        @client.lifespan
        async def model():
            raise error("no weights")
            yield

        job = await work.enqueue()
        with pytest.raises(awa.AwaError, match=r"lifespan model .* no weights$"):
            await client.start([("default", 1)])
        assert seen == OPENED + CLOSED
        assert (await client.get_job(job.id)).state == "available"


async def test_cancelled_start_closes_the_open_lifespans(database_url):
    async with awa.AsyncClient(database_url) as client:
        _, seen = with_lifespans(client)

        @client.lifespan
        async def hang():
            starting.cancel()
            yield await asyncio.Future()

        starting = asyncio.create_task(client.start([("default", 1)]))
        await asyncio.wait([starting])
        assert seen == OPENED + CLOSED


async def test_helpers_for_tests_open_lifespans_once(database_url):
    async with awa.AsyncClient(database_url) as client:
        work, seen = with_lifespans(client)
        await client.insert_many([work.draft(), work.draft()])
        await drain(client)
        await asyncio.gather(run_job(client, work.draft()), run_job(client, work.draft()))
        with eager(client):
            await work.enqueue(more=1)
        assert seen == [*OPENED, "job", "job", *CLOSED] * 3


async def test_resource_that_opens_only_once_gets_an_error_with_the_remedy():
    client, http = awa.AsyncClient(), httpx.AsyncClient()
    work, _ = with_lifespans(client)

    @client.lifespan
    async def resources():
        async with http:
            yield

    await run_job(client, work.draft())
    with pytest.raises(awa.AwaError, match=r"resources failed to open.* inside the function"):
        await run_job(client, work.draft())


def test_blocking_eager_calls_share_their_lifespans_and_raise_errors_of_closing():
    work, seen = with_lifespans(client := awa.Client())
    client.lifespan(lambda: 1 / len((yield) or ""))
    with pytest.raises(awa.AwaError, match="failed to close: ZeroDivision"), eager(client):
        [work.enqueue_sync(more) for more in (0, 1)]
    assert seen == [*OPENED, "job", "job", "job", *CLOSED]


@pytest.mark.parametrize("function", [None, lambda: None, lambda app: (yield)])
def test_lifespan_must_be_a_generator_without_parameters(function):
    with pytest.raises(awa.ValidationError, match="yield"):
        awa.AsyncClient().lifespan(function)


async def test_sync_middleware_wraps_sync_handlers_in_their_thread():
    client, local = awa.AsyncClient(), threading.local()

    @client.middleware
    def outer(job, call_next):
        local.names = ["outer"]
        try:
            return call_next(job)
        except LookupError:
            return awa.Snooze(1)

    client.middleware(lambda job, call_next: local.names.append("inner") or call_next(job))

    @client.task
    def name(position: int) -> str:
        return local.names[position]

    @client.task
    async def on_loop() -> bool:
        return hasattr(local, "names")

    def names() -> list[str]:
        return local.names

    @client.workflow
    async def flow() -> list[str]:
        return await awa.step(names)

    assert (await run_job(client, flow.draft())).returned == ["outer", "inner"]
    assert (await run_job(client, name.draft(1))).returned == "inner"
    assert (await run_job(client, name.draft(2))).outcome == "snoozed"
    assert (await run_job(client, on_loop.draft())).returned is False


SCRIPT = """
import asyncio, sqlite3, sys, awa
client = awa.Client(sys.argv[1])

@client.lifespan
def database():
    global db
    db = sqlite3.connect(":memory:")
    yield
    db.close()
    print("closed", __name__, flush=True)

@client.lifespan
async def remember_loop():
    global loop
    loop = asyncio.get_running_loop()
    yield

@client.middleware
def add_place(job, call_next):
    return f"{call_next(job)} {__name__}"

@client.task(executor="process", max_attempts=1)
def query():
    return db.execute("SELECT 7").fetchone()[0]

@client.task(executor="process", max_attempts=1)
async def has_loop():
    return loop is asyncio.get_running_loop()

if __name__ == "__main__":
    with client:
        client.start([("default", 1)])
        print(*(client.result(task.enqueue_sync()) for task in (query, has_loop)), flush=True)
"""


def test_processes_of_the_pool_run_lifespans_and_sync_middleware(database_url, tmp_path):
    (script := tmp_path / "app.py").write_text(SCRIPT)
    output = subprocess.check_output([sys.executable, script, database_url], text=True)
    assert output.splitlines() == ["7 __mp_main__ True", "closed __mp_main__", "closed __main__"]
