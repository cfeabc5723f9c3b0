"""A task of the worker that fails or hangs is noticed."""

import asyncio
from collections.abc import Callable
from typing import Any

import pytest

import awa
from awa.apps.worker import runtime
from awa.apps.worker.support import services
from tests.conftest import Connect


@pytest.mark.parametrize("problem", [RuntimeError("odd"), SystemExit("odd")])
async def test_task_is_logged_and_restarted_after_any_exception(
    problem: BaseException, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(services, "RESTART_S", 0)
    problems = [problem]

    async def run() -> None:
        if problems:
            raise problems.pop()

    await services.kept_alive("queue default", run)
    assert "queue default failed unexpectedly" in caplog.text


async def test_claim_that_waits_for_a_lock_is_logged_and_reported(
    client: awa.AsyncClient,
    connect: Connect,
    worker_of: Callable[[awa.AsyncClient], runtime.Worker],
    caplog: pytest.LogCaptureFixture,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("awa.apps.worker.claiming.queue_loop.STUCK_CLAIM_S", 0.2)
    monkeypatch.setattr("awa.core.engine.observing.metrics._Late.until_s", 0.0)
    client.task(dict, kind="k")(lambda job: None)
    job: awa.Job[Any] = await client.insert({}, kind="k")
    other = await connect()
    async with other.transaction():
        await other.execute("LOCK TABLE awa.queue_meta")
        await client.start(["default"], roles=["worker"])
        worker = worker_of(client)
        async with asyncio.timeout(20):
            while not worker.status().queues[0].claims_fail:  # noqa: ASYNC110
                await asyncio.sleep(0.02)
        worker.report_slots()
        worker.report_slots()
        assert caplog.text.count("a claim from queue default has been waiting") == 1
    await client.wait_job(job)
    async with asyncio.timeout(20):  # a later claim may be slow too
        while worker.status().queues[0].claims_fail:  # noqa: ASYNC110
            await asyncio.sleep(0.02)
