"""A successor can't start, because the application opens a port or because a deploy is broken."""

import asyncio
import socket
from dataclasses import replace
from http import HTTPStatus
from pathlib import Path
from typing import Any

import pytest

import awa
from awa.apps.supervisor.health import Health
from awa.apps.supervisor.policy import Policy
from awa.apps.supervisor.supervisor import Supervisor
from tests.apps.supervisor.supervised import MODULE, WAIT_S, Run, steps_reached
from tests.fixtures.waiting import eventually

QUICK = Policy(check_interval_s=0.05, lost_slots_max_s=0.0, replacement_wait_s=0.5, backoff_s=0.1)
AT_IMPORT = """
from prometheus_client import start_http_server
start_http_server({port}, addr="127.0.0.1")
"""
IN_LIFESPAN = """
import socket
@client.lifespan
async def listen():
    with socket.create_server(("127.0.0.1", {port})):
        yield
"""
IN_POOL = """
@client.task(dict, kind="compute", executor="process")
def compute(job): ...
"""
BROKEN = "raise RuntimeError('a broken deploy')"


def deploy(code: str) -> None:
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    Path("shop.py").write_text(MODULE + code.format(port=port))


async def next_pid(client: awa.AsyncClient) -> Any:
    return await client.result(await client.insert({"bytes": 0}, kind="leak"), timeout=WAIT_S)


async def lose_a_slot(client: awa.AsyncClient) -> None:
    hanging = await client.insert({}, kind="hang", queue="risky", max_attempts=1)
    await steps_reached("hanging")
    await client.cancel(hanging.id)


async def until_unready(supervisor: Supervisor, words: bytes) -> None:
    async def is_unready() -> bool:
        response = await Health(supervisor).readyz()
        return response.status == HTTPStatus.SERVICE_UNAVAILABLE and words in response.body

    await eventually(is_unready)


@pytest.mark.parametrize(
    ("code", "limit"),
    [
        (AT_IMPORT, "--max-jobs-per-process=1"),
        pytest.param(IN_LIFESPAN, "--max-memory=1MB", marks=pytest.mark.long),
    ],
    ids=["import", "lifespan"],
)
async def test_process_with_a_port_ends_before_its_successor_starts(
    run: Run, client: awa.AsyncClient, caplog: pytest.LogCaptureFixture, code: str, limit: str
) -> None:
    caplog.set_level("INFO", "awa.supervisor")
    deploy(code)
    (old,) = (await run(Policy(), limit)).processes
    assert await next_pid(client) == old.pid
    assert await asyncio.wait_for(old.exited, WAIT_S) == 0
    assert caplog.text.count("Recycling it") == 1
    assert await next_pid(client) != old.pid


@pytest.mark.long
async def test_process_with_a_port_finishes_its_job_and_is_not_ready_meanwhile(
    run: Run, client: awa.AsyncClient, tmp_path: Path
) -> None:
    deploy(AT_IMPORT)
    supervisor = await run(replace(QUICK, isolates_jobs=True), "--max-jobs-per-process=1")
    long: awa.Job[Any] = await client.insert({}, kind="wait")
    (old,) = await steps_reached("begun")
    await until_unready(supervisor, b"its successor has failed to start")
    (tmp_path / "go").touch()
    assert await next_pid(client) != old
    assert (await client.wait_job(long)).attempt == 1


@pytest.mark.long
async def test_process_with_a_port_is_replaced_for_a_hung_handler(
    run: Run, client: awa.AsyncClient
) -> None:
    deploy(AT_IMPORT)
    (old,) = (await run(QUICK)).processes
    await lose_a_slot(client)
    await asyncio.wait_for(old.exited, WAIT_S)
    assert await next_pid(client) != old.pid


@pytest.mark.long
async def test_working_process_is_kept_until_a_broken_deploy_is_repaired(
    run: Run, client: awa.AsyncClient, caplog: pytest.LogCaptureFixture
) -> None:
    (old,) = (await run(QUICK)).processes
    deploy(BROKEN)
    await lose_a_slot(client)

    async def has_failed_twice() -> bool:
        return caplog.text.count("a broken deploy") >= 2

    await eventually(has_failed_twice)
    assert await next_pid(client) == old.pid
    deploy("")
    await asyncio.wait_for(old.exited, WAIT_S)
    assert await next_pid(client) != old.pid


@pytest.mark.long
async def test_process_at_its_limit_is_not_ready_while_its_successor_hangs(
    run: Run, client: awa.AsyncClient
) -> None:
    supervisor = await run(QUICK, "--max-jobs-per-process=1")
    deploy("threading.Event().wait()")
    await next_pid(client)
    await until_unready(supervisor, b"its successor is still starting")


@pytest.mark.long
async def test_job_of_the_pool_names_the_port_that_its_process_cannot_open(
    run: Run, client: awa.AsyncClient
) -> None:
    deploy(IN_POOL + AT_IMPORT)
    await run(Policy())
    job = await client.wait_job(await client.insert({}, kind="compute", max_attempts=1))
    assert "Address already in use" in job.errors[-1]["error"]
    assert "awa.metrics_registry" in job.errors[-1]["error"]


@pytest.mark.long
async def test_readiness_names_the_port_that_a_second_process_cannot_open(run: Run) -> None:
    deploy(AT_IMPORT)
    supervisor = await run(QUICK, processes=2)
    await until_unready(supervisor, b"worker process 2 can't start, because a port")
