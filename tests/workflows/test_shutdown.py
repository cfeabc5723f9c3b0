"""A stopping worker lets running steps finish, and leaves the others to the next worker."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

import awa
from awa.apps.worker.claiming import queue_loop
from awa.core.context import CURRENT_REPLAY
from awa.testing import drain
from tests.fixtures.waiting import eventually


class Calls:
    """Steps that note their start. Those whose names begin with "slow" wait for `go`."""

    def __init__(self):
        started, go = self.started, self.go = [], asyncio.Event()

        async def call(name: str) -> None:
            started.append(name)
            if name.startswith("slow"):
                await go.wait()
            if name == "slow failure":
                raise awa.TerminalError(name)

        self.step = lambda name: awa.step.options(name=name.replace(" ", "_"))(call, name)

    async def chain(self, *names):
        for name in names:
            await self.step(name)


async def start(client, body, has_begun):
    job = await client.workflow(kind="flow", max_attempts=1)(body).enqueue()
    await client.start(["default"], roles=["worker"])
    await eventually(has_begun)
    return job


async def stop(client, passed_s=301):
    """Begin a shutdown of 600 seconds, of which some have passed for the workflows."""
    ledger = client._node.worker.ledger
    stopping = asyncio.create_task(client.shutdown(600))
    await eventually(lambda: ledger.stopping)
    ledger.steps_until_s -= passed_s
    return stopping


async def finish_elsewhere(client, job):
    job = await client.get_job(job.id)
    assert (job.state, job.attempt, list(job.errors)) == ("available", 0, [])
    await drain(client)
    return await client.result(job, timeout=0)


@pytest.mark.parametrize("shape", ["chain", "gather", "first", "compensation", "catch all"])
async def test_no_step_starts_in_the_second_half_and_none_runs_twice(client, shape):
    calls = Calls()

    async def flow():
        try:
            if shape == "gather":
                await awa.gather(calls.chain("slow", "next"), calls.step("slow too"))
            elif shape == "first":
                await awa.first(calls.chain("slow", "next"), awa.receive("never"))
            else:
                await calls.chain("slow failure" if shape == "compensation" else "slow", "next")
        except awa.TerminalError:
            await calls.step("next")
        except BaseException:
            if shape != "catch all":
                raise
        finally:
            await calls.step("last")

    job = await start(client, flow, lambda: calls.started)
    stopping, before = await stop(client), calls.started.copy()
    calls.go.set()
    assert (await stopping, calls.started) == (1, before)
    await finish_elsewhere(client, job)
    assert calls.started == [*before, "next", "last"]


async def test_workflow_that_the_last_claim_takes_again_is_counted_once(client, monkeypatch):
    calls, claim = Calls(), queue_loop.claim
    claiming, may_claim = asyncio.Event(), asyncio.Event()

    async def flow():
        await calls.chain("slow", "next")

    async def slow_claim(*args, **options):
        claiming.set()
        await may_claim.wait()
        return await claim(*args, **options)

    job = await start(client, flow, lambda: calls.started)
    worker = client._node.worker
    monkeypatch.setattr(queue_loop, "claim", slow_claim)
    worker.queues["default"].wake.notify()
    await eventually(claiming.is_set)
    stopping = await stop(client)
    calls.go.set()
    await eventually(lambda: not worker.ledger.open)
    may_claim.set()
    assert (await stopping, worker.queues["default"].claimed_jobs) == (1, 2)
    await finish_elsewhere(client, job)
    assert calls.started == ["slow", "next"]


@pytest.mark.parametrize(("passed_s", "names"), [(240, ["slow", "next"]), (301, ["slow"])])
async def test_workflow_that_needs_no_late_step_completes(client, passed_s, names):
    calls = Calls()

    async def flow():
        await calls.chain(*names)

    job = await start(client, flow, lambda: calls.started)
    stopping = await stop(client, passed_s)
    calls.go.set()
    assert await stopping == 0
    assert (await client.get_job(job.id)).state == "completed"


async def test_workflow_that_cannot_replay_goes_on(client):
    calls = Calls()

    async def flow():
        await client.insert({}, kind="mail", queue="other")
        await calls.chain("slow", "next")

    job = await start(client, flow, lambda: calls.started)
    stopping = await stop(client)
    calls.go.set()
    await stopping
    assert (await client.get_job(job.id)).state == "completed"


async def test_finished_step_is_kept_when_another_outlasts_the_shutdown(client):
    early, late, endless, replays = Calls(), Calls(), Calls(), []

    async def flow():
        replays.append(CURRENT_REPLAY.get())
        await awa.gather(early.chain("slow", "next"), late.step("slow2"), endless.step("slow3"))

    job = await start(client, flow, lambda: endless.started)
    stopping, replay = await stop(client), replays[0]
    early.go.set()
    await eventually(lambda: replay.is_handed_back)
    late.go.set()
    await eventually(lambda: "slow2#1" in replay.journal.entries and not replay.new)
    await client.shutdown(0)
    await stopping
    endless.go.set()
    await finish_elsewhere(client, job)
    assert (late.started, endless.started) == (["slow2"], ["slow3", "slow3"])


async def test_timeouts_interrupt_running_steps_but_not_refused_ones(client):
    early, endless, blocks, replays = Calls(), Calls(), [], []

    async def limited(calls, *names):
        try:
            async with asyncio.timeout(600) as block:
                blocks.append(block)
                await calls.chain(*names)
        except TimeoutError:
            return "late"
        return "done"

    async def flow():
        replays.append(CURRENT_REPLAY.get())
        return await awa.gather([limited(early, "slow", "next"), limited(endless, "slow")])

    job = await start(client, flow, lambda: endless.started)
    stopping = await stop(client)
    early.go.set()
    await eventually(lambda: replays[0].is_handed_back and len(replays[0].running) == 1)
    for block in blocks:
        block.reschedule(0)
    await stopping
    assert await finish_elsewhere(client, job) == ["done", "late"]


async def test_step_that_waits_for_a_thread_does_not_start(client):
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(4))
    started, go = [], threading.Event()

    def call(number: int) -> None:
        started.append(number)
        go.wait(60)

    async def flow():
        await awa.gather(awa.step(call, number) for number in range(6))

    job = await start(client, flow, lambda: len(started) == 4)
    stopping = await stop(client)
    go.set()
    assert (await stopping, len(started)) == (1, 4)
    await finish_elsewhere(client, job)
    assert sorted(started) == list(range(6))
