"""The supervisor replaces worker processes that are alive but no longer useful."""

import asyncio
import os
import signal
import sys
from dataclasses import replace
from http import HTTPStatus
from pathlib import Path
from subprocess import PIPE, STDOUT
from typing import Any

import pytest

import awa
from awa.apps.supervisor.health import UNHEALTHY_AFTER_S, Health, serve_health
from awa.apps.supervisor.policy import Policy
from awa.monitoring.diagnosing.diagnosis import examine
from awa.monitoring.findings import Finding
from tests.apps.supervisor.supervised import WAIT_S, Run, steps_reached
from tests.fixtures.commands import with_limits
from tests.fixtures.waiting import eventually

QUICK = Policy(check_interval_s=0.05, lost_slots_max_s=0.0, replacement_wait_s=0.5)


async def lose_a_slot(client: awa.AsyncClient, *steps_before: str) -> None:
    """Lose the only slot of the queue `risky`."""
    hanging = await client.insert({}, kind="hang", queue="risky", max_attempts=1)
    await steps_reached(*steps_before, "hanging")
    await client.cancel(hanging.id)


async def pid_of_next_job(client: awa.AsyncClient, queue: str, size: int = 0) -> Any:
    job = await client.insert({"bytes": size}, kind="leak", queue=queue)
    return await client.result(job, timeout=WAIT_S)


async def finding(client: awa.AsyncClient, code: str) -> Finding:
    """Wait until the doctor has a finding."""
    found: list[Finding] = []

    async def is_found() -> bool:
        async with client.connection() as conn:
            found.extend(one for one in await examine(conn) if one.code == code)
        return bool(found)

    await eventually(is_found)
    return found[0]


@pytest.mark.long
async def test_successor_is_replaced_while_its_predecessors_finish_long_jobs(
    run: Run, client: awa.AsyncClient, tmp_path: Path
) -> None:
    supervisor = await run(QUICK)
    (first,) = supervisor.processes
    long: list[awa.Job[Any]] = [await client.insert({}, kind="wait") for _ in range(2)]
    await steps_reached("begun")
    await lose_a_slot(client, "begun")
    await steps_reached("begun", "hanging", "begun")
    await lose_a_slot(client, "begun", "hanging", "begun")
    third = await pid_of_next_job(client, "risky")
    pids = await steps_reached("begun", "hanging", "begun", "hanging")
    assert first.pid == pids[0] == pids[1] != pids[2] == pids[3]
    assert {process.pid for process in supervisor.processes} == {pids[0], pids[2], third}
    (tmp_path / "go").touch()
    assert await asyncio.wait_for(first.exited, WAIT_S) == 0
    assert [(await client.wait_job(job)).attempt for job in long] == [1, 1]


@pytest.mark.long
async def test_checks_and_doctor_report_a_lost_queue_whose_replacement_waits(
    run: Run, client: awa.AsyncClient, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("AWA_RUN_DIR", str(tmp_path))
    supervisor = await run(replace(QUICK, predecessors_max_processes=0))
    (process,) = supervisor.processes
    await client.insert({}, kind="wait")
    await steps_reached("begun")
    await lose_a_slot(client, "begun")
    assert "limit of 0 old processes" in (await finding(client, "replacement_waits")).detail
    assert "can't replace" in (await finding(client, "lost_slots")).next_step
    health = Health(supervisor)
    assert b"has lost all slots of queue risky" in (await health.readyz()).body
    async with serve_health(supervisor, None):
        check = await asyncio.create_subprocess_exec(
            sys.executable, "-m", "awa", "worker", "check", stdout=PIPE, stderr=STDOUT
        )
        output = (await check.communicate())[0].decode()
    assert check.returncode == 0
    assert "Healthy" not in output
    assert "all slots of queue risky" in output
    supervisor.healthy_s -= UNHEALTHY_AFTER_S
    await supervisor._check(process)
    assert (await health.healthz()).status == HTTPStatus.SERVICE_UNAVAILABLE
    (tmp_path / "go").touch()
    assert await pid_of_next_job(client, "risky") != process.pid


@pytest.mark.long
async def test_process_with_too_many_abandoned_threads_is_replaced(
    run: Run, client: awa.AsyncClient
) -> None:
    supervisor = await run(QUICK)
    (old,) = supervisor.processes
    await client.insert({}, kind="abandon", max_attempts=1)
    assert "1 thread" in (await finding(client, "abandoned_threads")).title
    assert await pid_of_next_job(client, "default") == old.pid
    await client.insert({}, kind="abandon", max_attempts=1)
    assert await asyncio.wait_for(old.exited, WAIT_S) == 0
    assert await pid_of_next_job(client, "default") != old.pid
    assert b'replaced_total{reason="abandoned_threads"} 1' in supervisor.metrics_text()


@pytest.mark.long
async def test_process_whose_abandoned_thread_keeps_a_key_is_replaced(
    run: Run, client: awa.AsyncClient
) -> None:
    (old,) = (await run(QUICK)).processes
    first, second = [
        await client.insert({}, kind="abandon", max_attempts=1, concurrency_key="k") for _ in "ab"
    ]
    await client.wait_job(first, timeout=WAIT_S)
    assert await asyncio.wait_for(old.exited, WAIT_S) == 0
    assert (await client.wait_job(second, timeout=WAIT_S)).state == "failed"


@pytest.mark.long
async def test_process_whose_pool_hangs_is_replaced_and_exits_by_itself(
    run: Run, client: awa.AsyncClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    limits = with_limits({"awa.apps.commands.worker_exit.HUNG_AFTER_S": 0.0})
    monkeypatch.setenv("TEST_LIMITS", limits["TEST_LIMITS"])
    (old,) = (await run(QUICK)).processes
    for _ in range(2):
        await client.insert({}, kind="fill_pool", max_attempts=1)
    assert await asyncio.wait_for(old.exited, WAIT_S) == 0
    assert await steps_reached("exit", "exit") == [old.pid] * 2


@pytest.mark.long
async def test_job_limit_yields_to_long_jobs_but_the_memory_limit_does_not(
    run: Run, client: awa.AsyncClient, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    limits = "--max-jobs-per-process=1", "--max-memory=250MB", "--queue=a=5"
    supervisor = await run(replace(QUICK, draining_max_processes=1), *limits)
    for _ in range(2):
        await client.insert({}, kind="wait", queue="a")
    _, second = await steps_reached("begun", "begun")
    assert [await pid_of_next_job(client, "a") for _ in range(3)] == [second] * 3
    assert caplog.text.count("--max-jobs-per-process yields") == 1
    assert len(supervisor.processes) == 2
    assert (await Health(supervisor).readyz()).status == HTTPStatus.OK

    async def is_stalled() -> bool:
        return b"more than --max-memory" in (await Health(supervisor).readyz()).body

    assert await pid_of_next_job(client, "a", 250_000_000) == second
    await eventually(is_stalled)
    assert "takes no new jobs" in caplog.text
    waiting = await client.insert({"bytes": 0}, kind="leak", queue="a")
    (tmp_path / "go").touch()
    assert await client.result(waiting, timeout=WAIT_S) != second


@pytest.mark.long
async def test_job_limit_of_one_waits_at_three_old_processes(
    run: Run, client: awa.AsyncClient
) -> None:
    policy = replace(QUICK, isolates_jobs=True, is_recycled=True)  # as the command does
    supervisor = await run(policy, "--max-jobs-per-process=1", "--queue=a=10")
    await client.insert_many([{}] * 7, kind="wait", queue="a")

    async def is_stalled() -> bool:
        return b"limit of 3 old processes" in (await Health(supervisor).readyz()).body

    await eventually(is_stalled)
    assert len(supervisor.processes) == 4
    assert "takes no new jobs" in (await finding(client, "replacement_waits")).detail


@pytest.mark.long
async def test_successor_starts_beside_a_long_job_once_an_old_process_has_exited(
    run: Run, client: awa.AsyncClient, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("awa.apps.supervisor.process.KILL_AFTER_S", WAIT_S)
    policy = replace(QUICK, isolates_jobs=True, is_recycled=True, draining_max_processes=1)
    supervisor = await run(policy, "--max-jobs-per-process=1", "--queue=a=10")
    await client.insert({}, kind="delay_exit", queue="a")
    await steps_reached("exiting")
    await client.insert({}, kind="wait", queue="a")
    await steps_reached("exiting", "begun")
    await finding(client, "replacement_waits")
    (tmp_path / "exit").touch()
    await pid_of_next_job(client, "a")

    async def is_ready() -> bool:
        return (await Health(supervisor).readyz()).status == HTTPStatus.OK

    await eventually(is_ready)


@pytest.mark.long
async def test_process_that_does_not_respond_is_killed_and_restarted(
    run: Run, database_url: str
) -> None:
    policy = Policy(check_interval_s=0.05, blocked_max_s=5.0, backoff_s=0.01)
    supervisor = await run(policy)
    (old,) = supervisor.processes
    os.kill(old.pid, signal.SIGSTOP)
    assert await asyncio.wait_for(old.exited, WAIT_S) == -signal.SIGKILL
    async with awa.AsyncClient(database_url) as client:
        await client.insert({}, kind="wait")
        assert await steps_reached("begun") != [old.pid]


async def test_recycling_is_exact_and_does_not_wait_for_a_long_job(
    run: Run, client: awa.AsyncClient, tmp_path: Path
) -> None:
    long: awa.Job[Any] = await client.insert({}, kind="wait")
    supervisor = await run(Policy(), "--max-jobs-per-process=4", "--queue=a=5", "--queue=b=5")
    (old,) = supervisor.processes
    await steps_reached("begun")
    drafts = [awa.Draft({"bytes": 0}, kind="leak", queue=queue) for queue in "ababab"]
    pids = await asyncio.gather(*map(client.result, await client.insert_many(drafts)))
    assert (pids.count(old.pid), len(set(pids))) == (3, 2)
    (tmp_path / "go").touch()
    assert await old.exited == 0
    await steps_reached("begun", "done")
    assert (await client.wait_job(long)).attempt == 1
    assert b'recycled_total{reason="max_jobs"}' in supervisor.metrics_text()


@pytest.mark.long
async def test_process_is_recycled_above_its_memory_limit(
    run: Run, client: awa.AsyncClient
) -> None:
    async def leak(size: int) -> Any:
        return await client.result(await client.insert({"bytes": size}, kind="leak"))

    (old,) = (await run(Policy(), "--max-memory=250MB")).processes
    assert [await leak(0), await leak(0), await leak(250_000_000)] == [old.pid] * 3
    assert await old.exited == 0
    assert await leak(0) != old.pid
