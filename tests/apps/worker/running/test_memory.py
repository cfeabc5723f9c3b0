"""An attempt's local variables are freed when it has ended, without the garbage collector."""

import asyncio
import traceback
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from typing import Any, NoReturn

import psycopg
import pytest

import awa
from awa.apps.worker.running.event_loop import HandlerExecutor
from awa.core.interpreter import cycles
from tests.fixtures.documents import Document, collector_off, fail_in_cycle, fail_or_count
from tests.fixtures.waiting import eventually


@pytest.fixture(autouse=True)
def without_collector() -> Iterator[None]:
    with collector_off():
        yield


@pytest.fixture
def without_cycle_search(monkeypatch: pytest.MonkeyPatch) -> None:
    """Use the fallback, which shows that Awa leaves no cycles of its own."""
    monkeypatch.setattr(cycles, "can_count_references", lambda: False)


async def run_and_expect_freed(client: awa.AsyncClient, task: Any, *args: object) -> None:
    """Run the first attempts of two jobs, and wait until their documents are gone."""
    asyncio.get_running_loop().set_default_executor(HandlerExecutor())
    jobs = [await task.enqueue(*args) for _ in range(2)]
    await client.start([("default", 2)], roles=["worker"])

    async def have_ended() -> bool:
        states = {(await client.get_job(job.id)).state for job in jobs}
        return states.isdisjoint({"available", "running"})

    await eventually(have_ended)
    await eventually(lambda: not Document.alive, invariant=True)


def has_document(error: BaseException) -> bool:
    frames = traceback.walk_tb(error.__traceback__)
    return any("_document" in frame.f_locals for frame, _ in frames)


ERRORS = {
    "error": lambda: OSError("the provider is down"),
    "terminal": lambda: awa.TerminalError("never"),
    "retry_after": lambda: awa.RetryAfter(600),
    "snooze": lambda: awa.Snooze(600),
    "cancel": lambda: awa.Cancel("unwanted"),
    "group": lambda: ExceptionGroup("several", [OSError()]),
    "cancelled": asyncio.CancelledError,
}


def fail(how: str = "error") -> NoReturn:
    _document, _job = Document(), awa.current_job()
    try:
        raise ConnectionError("refused")
    except ConnectionError as cause:
        raise ERRORS[how]() from cause


async def fail_async(how: str = "error") -> None:
    _document = Document()
    await asyncio.sleep(0)
    fail(how)


def fail_sync(how: str = "error") -> None:
    fail(how)


async def fail_in_thread(how: str) -> None:
    _document = Document()
    await asyncio.to_thread(fail, how)


@awa.batched(size=2, seconds=0.1)
async def send_all(hows: list[str]) -> None:
    _document = Document()
    raise ERRORS[hows[0]]()


async def fail_in_batch(how: str) -> None:
    _document = Document()
    await send_all(how)


async def hang() -> None:
    _document, _job = Document(), awa.current_job()
    await asyncio.Event().wait()


HANDLERS = [fail_async, fail_sync, fail_in_thread, fail_in_batch]


@pytest.mark.parametrize("how", ERRORS)
@pytest.mark.parametrize("handler", HANDLERS)
@pytest.mark.usefixtures("without_cycle_search")
async def test_variables_are_freed_after_each_outcome(
    client: awa.AsyncClient, handler: Any, how: str
) -> None:
    await run_and_expect_freed(client, client.task(handler), how)


@pytest.mark.parametrize("call", [fail_in_thread, fail_in_batch])
@pytest.mark.usefixtures("without_cycle_search")
async def test_variables_are_freed_after_a_caught_error(client: awa.AsyncClient, call: Any) -> None:
    @client.task
    async def recover() -> None:
        _document = Document()
        with suppress(OSError):
            await call("error")

    await run_and_expect_freed(client, recover)


@pytest.mark.usefixtures("without_cycle_search")
async def test_variables_are_freed_after_a_timeout(client: awa.AsyncClient) -> None:
    await run_and_expect_freed(client, client.task(timeout=0.01)(hang))


@pytest.mark.parametrize("stop", ["cancel", "shutdown"])
@pytest.mark.usefixtures("without_cycle_search")
async def test_variables_of_a_stopped_handler_are_freed(client: awa.AsyncClient, stop: str) -> None:
    job = await client.task(hang).enqueue()
    await client.start([("default", 1)], roles=["worker"])
    await eventually(lambda: Document.alive)
    await (client.cancel(job.id) if stop == "cancel" else client.shutdown(timeout=0))
    await eventually(lambda: not Document.alive, invariant=True)


@pytest.mark.parametrize("handler", HANDLERS)
@pytest.mark.usefixtures("without_cycle_search")
async def test_middleware_and_hooks_see_the_variables_before_they_are_freed(
    client: awa.AsyncClient, handler: Any
) -> None:
    seen = []

    @client.middleware
    async def watch(job: awa.Job[Any], call_next: Any) -> object:
        try:
            return await call_next(job)
        except OSError as error:
            seen.append(has_document(error))
            raise

    @client.on("retried")
    def in_thread(event: awa.JobEvent) -> None:
        seen.append(has_document(event.exception))

    @client.on("retried")
    async def failing(event: awa.JobEvent) -> None:
        seen.append(has_document(event.exception))
        raise OSError("the pager is down too")

    await run_and_expect_freed(client, client.task(handler), "error")
    assert seen == [True] * 6


async def one() -> int:
    return 1


async def in_branch(how: str) -> None:
    _document = Document()
    await awa.step(fail_async, how)


async def sleeping_branch() -> None:
    _document = Document()
    await awa.sleep(600)


async def step_with_timeout() -> None:
    async with asyncio.timeout(0.05):
        await awa.step(hang)


CALLS = {
    "function": fail_async,
    "step": lambda: awa.step(fail_async),
    "sync_step": lambda: awa.step(fail_sync),
    "terminal_step": lambda: awa.step(fail_async, "terminal"),
    "snoozing_step": lambda: awa.step(fail_async, "snooze"),
    "retried_step": lambda: awa.step.options(max_attempts=5)(fail_async),
    "exhausted_step": lambda: awa.step.options(max_attempts=1)(fail_sync),
    "slow_step": lambda: awa.step.options(timeout=0.01)(hang),
    "timeout_block": step_with_timeout,
    "sleep": lambda: awa.sleep(600),
    "gather": lambda: awa.gather(in_branch("error"), awa.step(one)),
    "terminal_gather": lambda: awa.gather(in_branch("terminal"), awa.step(one)),
    "gathered_errors": lambda: awa.gather(in_branch("terminal"), return_exceptions=True),
    "waiting_gather": lambda: awa.gather(in_branch("terminal"), sleeping_branch()),
    "failed_race": lambda: awa.first(in_branch("terminal"), sleeping_branch()),
    "won_race": lambda: awa.first(awa.step(hang), sleeping_branch(), awa.step(one)),
}


@pytest.mark.parametrize("catches", [False, True])
@pytest.mark.parametrize("call", CALLS)
@pytest.mark.usefixtures("without_cycle_search")
async def test_variables_of_a_workflow_and_its_steps_are_freed(
    client: awa.AsyncClient, call: str, catches: bool
) -> None:
    @client.workflow
    async def flow() -> None:
        _document = Document()
        with suppress(Exception if catches else ()):
            await CALLS[call]()

    await run_and_expect_freed(client, flow)


@pytest.mark.parametrize("gathers", [False, True])
@pytest.mark.usefixtures("without_cycle_search")
async def test_variables_of_a_workflow_are_freed_after_its_child_has_failed(
    client: awa.AsyncClient, gathers: bool
) -> None:
    child = client.task(fail_async)

    @client.workflow
    async def flow() -> None:
        _document = Document()
        call = child.run("terminal")
        await (awa.gather(call, awa.step(one)) if gathers else call)

    job = await flow.enqueue()
    await client.start([("default", 2)])
    assert (await client.wait_job(job.id)).state == "failed"
    await eventually(lambda: not Document.alive, invariant=True)


async def await_task() -> None:
    task = asyncio.create_task(fail_async())
    await task


async def await_group() -> None:
    async with asyncio.TaskGroup() as group:
        group.create_task(fail_async())


async def snooze_after_error() -> None:
    try:
        fail_in_cycle()
    except ConnectionError:
        raise awa.Snooze(600) from None


CYCLES = {
    "task": await_task,
    "group": await_group,
    "wait_for": lambda: asyncio.wait_for(fail_async(), 60),
    "thread": lambda: asyncio.to_thread(fail_in_cycle),
    "snooze": snooze_after_error,
}


@pytest.mark.parametrize("has_hook", [False, True])
@pytest.mark.parametrize("call", CYCLES)
async def test_variables_in_cycles_of_other_code_are_freed(
    client: awa.AsyncClient, call: str, has_hook: bool
) -> None:
    @client.task
    async def handle() -> None:
        _document = Document()
        await CYCLES[call]()

    seen = []
    if has_hook:
        client.on("retried")(lambda event: seen.append(has_document(event.exception)))
    await run_and_expect_freed(client, handle)
    assert seen == ([True, True] if has_hook and call != "snooze" else [])


@pytest.mark.parametrize("place", ["handler", "step", "retried_step", "last_step", "on_completed"])
async def test_variables_are_freed_after_a_refused_connection(
    client: awa.AsyncClient, reserved_port: int, place: str
) -> None:
    def connect() -> None:
        _document = Document()
        psycopg.connect(host="127.0.0.1", port=reserved_port)

    async def flow() -> None:
        max_attempts = {"retried_step": 5, "last_step": 1}.get(place)
        await awa.step.options(max_attempts=max_attempts)(connect)

    if place == "on_completed":
        task = client.task(one, on_completed=lambda job: connect())
    else:
        task = client.task(connect) if place == "handler" else client.workflow(flow)
    await run_and_expect_freed(client, task)


async def test_result_that_can_not_be_stored_is_freed(client: awa.AsyncClient) -> None:
    @client.task
    async def render() -> Any:
        return Document()

    await run_and_expect_freed(client, render)


async def test_process_of_the_pool_frees_the_variables(client: awa.AsyncClient) -> None:
    client.settings = replace(client.settings, process_pool_size=1)
    task = client.task(fail_or_count, executor="process", max_attempts=1)
    await client.start([("default", 1)], roles=["worker"])
    await task.enqueue("fail")
    assert await client.result(await task.enqueue("count")) == 0


@pytest.mark.parametrize("part", ["exception", "traceback"])
async def test_error_that_a_hook_keeps_still_has_its_variables(
    client: awa.AsyncClient, part: str
) -> None:
    kept = []

    @client.on("retried")
    async def keep(event: awa.JobEvent) -> None:
        kept.append(event.exception if part == "exception" else event.exception.__traceback__)

    await client.task(fail_or_count).enqueue("fail")
    await client.start([("default", 1)], roles=["worker"])
    await eventually(lambda: kept)
    await client.shutdown()
    assert has_document(kept[0] if part == "exception" else OSError().with_traceback(kept[0]))


async def test_suspended_coroutine_in_a_traceback_continues(client: awa.AsyncClient) -> None:
    requests: asyncio.Queue[asyncio.Future[None]] = asyncio.Queue()

    async def serve() -> None:
        while True:
            replies = [await requests.get()]
            try:
                fail_in_cycle()
            except ConnectionError as error:
                replies.pop().set_exception(error)

    @client.task
    async def ask() -> None:
        requests.put_nowait(reply := asyncio.Future())
        await reply

    server = asyncio.create_task(serve())
    await run_and_expect_freed(client, ask)
    with pytest.raises(ConnectionError):
        await asyncio.wait_for(ask(), 60)
    server.cancel()


async def test_long_workflow_frees_each_failed_step_as_it_goes(client: awa.AsyncClient) -> None:
    async def count_after_cleanup() -> int:
        await eventually(lambda: len(Document.alive) <= 1)  # other threads free them
        return len(Document.alive)

    @client.workflow(max_attempts=1)
    async def flow() -> int:
        for _ in range(10):
            with suppress(awa.StepFailed):
                await awa.step.options(max_attempts=1)(fail_or_count, "fail")
        return await awa.step(count_after_cleanup)

    # asyncio's threads keep an error a moment longer.
    asyncio.get_running_loop().set_default_executor(HandlerExecutor())
    await client.start([("default", 1)], roles=["worker"])
    assert await client.result(await flow.enqueue()) <= 1
