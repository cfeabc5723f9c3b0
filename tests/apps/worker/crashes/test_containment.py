"""A worker keeps a kind that crashes away from its other kinds."""

import asyncio
import os
import socket
from dataclasses import replace
from datetime import UTC, datetime
from types import SimpleNamespace

import pytest

from awa.apps.worker.attempts import crash_decision
from awa.apps.worker.attempts.crash_records import Crashes, crash_in_process
from awa.apps.worker.crashes import containment
from awa.apps.worker.processes import deaths as process_deaths
from awa.apps.worker.processes import kind as process_kind
from awa.apps.worker.processes.channel import Child, frame
from awa.apps.worker.processes.kind import KindProcesses
from awa.apps.worker.running.execution import is_final
from awa.core.engine.working import crash_limits
from tests.apps.worker.crashes import contained
from tests.fixtures.deploys import worker_of
from tests.fixtures.failures import crash
from tests.fixtures.waiting import eventually

KINDS = "SELECT kind, is_proven FROM awa.crashing_kinds('{}') ORDER BY 1"


async def suspected(conn):
    return await (await conn.execute(KINDS)).fetchall()


async def state_of(client, job, state):
    async def reached():
        current = await client.get_job(job.id)
        return current if current.state == state else None

    return await eventually(reached)


async def test_proof_against_one_kind_clears_its_neighbours(conn):
    await crash(conn, 2, "worker", "mail", "thumbnail")
    assert await suspected(conn) == []
    await crash(conn, 1, "worker", "mail", "thumbnail")
    assert await suspected(conn) == [("mail", False), ("thumbnail", False)]
    await crash(conn, 1, "process", "thumbnail")
    assert await suspected(conn) == [("thumbnail", True)]
    await conn.execute("UPDATE awa.crashes SET at = at - interval '10 minutes'")
    assert await suspected(conn) == []


@pytest.mark.parametrize(
    ("lone_jobs", "is_separated"),
    [
        ([None, None, None], False),
        ([None, None, None, 1], False),
        ([1, 1, 1, 1], False),
        ([None, None, None, None], True),
        ([1, 2, None], True),
        ([1, 1, None, 1, None], True),
    ],
    ids=["shared", "then-alone", "one-job", "four-shared", "two-jobs", "five"],
)
async def test_kind_gets_a_process_only_after_crashes_that_one_job_can_not_cause(
    client, conn, monkeypatch, lone_jobs, is_separated
):
    separated = []
    monkeypatch.setattr(KindProcesses, "can_run", lambda *_: True)
    monkeypatch.setattr(KindProcesses, "assign", lambda *_, is_alone: separated.append(is_alone))
    client.task(dict, kind="label")(lambda job: None)
    await crash(conn, len(lone_jobs), "worker", "label")
    await conn.execute("UPDATE awa.crashes SET job_id = (%s::bigint[])[job_id]", [lone_jobs])
    await client.start([("default", 1)], roles=["worker"])
    attempt = SimpleNamespace(row=SimpleNamespace(kind="label", queue="default", max_attempts=25))
    for crashes in (Crashes(), Crashes(3, was_seen=True)):
        client._node.worker.suspects.containment.admit(attempt, crashes)
    assert separated == ([False, True] if is_separated else [])


async def test_loss_of_a_host_with_many_processes_makes_no_kind_a_suspect(conn):
    await crash(conn, 8, "worker", "mail", seen=False)
    await conn.execute("UPDATE awa.crashes SET worker_started_at = now() - interval '1 day'")
    assert await suspected(conn) == []


@pytest.mark.parametrize(("release", "state"), [("v1", "scheduled"), ("v2", "completed")])
async def test_kind_that_failed_two_trials_is_held_in_its_release(client, conn, release, state):
    client.settings = replace(client.settings, release=release)
    for kind in ("thumbnail", "mail"):
        client.task(dict, kind=kind)(lambda job: None)
    await crash(conn, 2, "trial", "thumbnail", release="v1", seen=False)
    thumbnail, mail = [await client.insert({}, kind=kind) for kind in ("thumbnail", "mail")]
    await client.start([("default", 1)], roles=["worker"])
    await state_of(client, mail, "completed")
    assert (await state_of(client, thumbnail, state)).attempt == (state == "completed")


async def test_backlog_of_a_held_kind_is_left_to_a_sound_release(client, conn, monkeypatch):
    monkeypatch.setattr(containment, "STAND_BACK_FROM_JOBS", 3)
    monkeypatch.setattr(containment, "STAND_BACK_S", 600.0)
    monkeypatch.setattr(crash_decision, "WAIT_MAX_S", 600.0)
    monkeypatch.setattr(crash_limits, "HOLD_FIRST_S", 300.0)
    client.settings = replace(client.settings, release="v2")
    client.task(dict, kind="thumbnail")(lambda job: None)
    await worker_of(conn, "v1")
    await crash(conn, 2, "trial", "thumbnail", release="v2", seen=False)
    await client.insert_many([{}] * 500, kind="thumbnail")
    await client.start([("default", 5)], roles=["worker"])
    await eventually(lambda: client._node.worker.suspects.containment.stands_back("default"))
    await client.shutdown()
    put_off = "SELECT count(*), max(run_at - now()) FROM awa.jobs WHERE state = 'scheduled'"
    jobs, longest = await (await conn.execute(put_off)).fetchone()
    assert 3 <= jobs < 500
    assert longest.total_seconds() < 60


@pytest.mark.parametrize(("kind", "fails_at"), [("RuntimeLost", 4), ("ProcessDied", 6)])
def test_first_crashes_that_a_job_shared_in_the_process_of_its_kind_do_not_fail_it(kind, fails_at):
    now = datetime.now(UTC)
    errors = [{"kind": kind, "crashes": n, "shared_with": 9, "at": now.isoformat()} for n in (1, 2)]
    row = SimpleNamespace(errors=errors, max_attempts=25, run_at_s=now.timestamp())
    while (ending := crash_in_process(row, "ended", jobs=1)).outcome == "retried":
        errors.append(ending.error | {"at": now.isoformat()})
    assert ending.error["crashes"] == fails_at


async def test_first_job_of_a_suspected_kind_runs_alone(client, conn):
    started, end = [], asyncio.Event()

    @client.task(dict, kind="suspected")
    async def wait(job):
        started.append(job.id)
        await end.wait()

    await crash(conn, 3, "worker", "suspected", seen=False)
    first, second = [await client.insert({}, kind="suspected") for _ in range(2)]
    await client.start([("default", 2)], roles=["worker"])
    await eventually(lambda: started)
    assert await (await conn.execute("SELECT on_trial FROM awa.runtimes")).fetchone() == (True,)
    assert (await state_of(client, second, "scheduled")).attempt == 0
    end.set()
    await state_of(client, first, "completed")


async def test_kind_whose_processes_keep_dying_starts_one_job_after_each_pause(client, monkeypatch):
    clock = SimpleNamespace(now_s=0.0)
    monkeypatch.setattr(process_deaths, "monotonic", lambda: clock.now_s)
    await client.start([("default", 1)], roles=["worker"])
    worker = client._node.worker
    row = SimpleNamespace(kind="thumbnail", queue="default", job_id=1, max_attempts=25)
    attempt = SimpleNamespace(row=row, ledger=None)

    def action():
        return worker.suspects.containment.admit(attempt, Crashes()).action.name

    for _ in range(3):
        assert action() == "RUN"
        worker.processes.deaths.add([attempt], "ended")
    assert action() == "WAIT"
    clock.now_s = 1.0
    assert [action(), action()] == ["RUN", "WAIT"]
    worker.processes.deaths.clear("thumbnail")
    assert action() == "RUN"


def test_no_job_is_a_culprit_while_all_jobs_of_its_kind_crash():
    now, deaths = datetime.now(UTC), process_deaths.Deaths()
    errors = [{"kind": "ProcessDied", "crashes": 3, "at": now.isoformat()}]

    def outcome_of(job_id):
        row = SimpleNamespace(
            kind="video", job_id=job_id, errors=errors, max_attempts=25, run_at_s=now.timestamp()
        )
        deaths.add([SimpleNamespace(row=row)], "ended")
        return crash_in_process(row, "ended", 1, is_kind_broken=deaths.is_broken("video")).outcome

    assert [outcome_of(job_id) for job_id in (1, 1, 2, 3, 4)] == ["failed"] * 5
    assert [outcome_of(job_id) for job_id in (5, 1)] == ["retried"] * 2
    deaths.clear("video")
    assert outcome_of(1) == "failed"


async def test_restarted_worker_knows_that_all_jobs_of_a_kind_crash(client, conn):
    await crash(conn, 5, "process", "video")
    await crash(conn, 4, "process", "thumbnail")
    await client.start([("default", 1)], roles=["worker"])
    deaths = client._node.worker.processes.deaths
    assert [deaths.is_broken(kind) for kind in ("video", "thumbnail")] == [True, False]


@pytest.mark.parametrize(("max_attempts", "fails"), [(1, True), (3, False)])
def test_crash_in_the_last_attempt_is_final_only_if_the_job_must_run_once(max_attempts, fails):
    row = SimpleNamespace(errors=None, attempt=max_attempts, max_attempts=max_attempts)
    assert is_final(SimpleNamespace(row=row), crash_in_process(row, "ended", jobs=2)) is fails


async def test_last_messages_of_a_process_are_read_after_a_write_has_failed():
    async def spawn_and_die(connection):
        connection.sendall(frame(("started", 0)) + frame(("started", 1)))
        connection.shutdown(socket.SHUT_RDWR)
        return SimpleNamespace(pid=0, stdin=None, wait=lambda: asyncio.sleep(0, 3))

    received = []
    child = Child(spawn_and_die, received.append)
    assert await child.ask("load") is None
    assert received == [("started", 0), ("started", 1), None]


@pytest.fixture
async def isolating(client, conn, monkeypatch):
    monkeypatch.setattr(KindProcesses, "load", contained.load)
    client.task(dict, kind="contained")(contained.handle)
    await crash(conn, 1, "process", "contained")
    await client.start([("default", 5)], roles=["worker"])
    return client


@pytest.mark.long
async def test_crash_of_the_process_costs_its_jobs_no_attempt(isolating):
    waiting = await isolating.insert({"how": "wait"}, kind="contained", max_attempts=2)

    async def has_progress():
        return (await isolating.get_job(waiting.id)).progress

    await eventually(has_progress)
    await isolating.insert({"how": "crash"}, kind="contained")
    job = await state_of(isolating, waiting, "retryable")
    assert (job.max_attempts, job.errors[-1]["shared_with"]) == (3, 1)


@pytest.mark.long
async def test_thread_in_the_process_fails_at_its_timeout(client, conn, monkeypatch):
    monkeypatch.setattr(KindProcesses, "load", contained.load)
    client.task(dict, kind="hanging")(lambda job: None)
    await crash(conn, 1, "process", "hanging")
    await client.start(["default"], roles=["worker"])
    job = await client.insert({}, kind="hanging", timeout=0.2, max_attempts=1)
    (error,) = (await state_of(client, job, "failed")).errors
    assert (error["kind"], error["error"].endswith(" in hang")) == ("TimeoutError", True)


@pytest.mark.long
async def test_process_frees_the_variables_of_a_failed_job(isolating):
    failing = await isolating.insert({"how": "fail"}, kind="contained", max_attempts=1)
    await state_of(isolating, failing, "failed")
    counting = await isolating.insert({"how": "count"}, kind="contained")
    assert await isolating.result(counting, timeout=60) == 0


@pytest.mark.long
async def test_process_that_does_not_respond_is_killed(isolating, monkeypatch):
    monkeypatch.setattr(process_kind, "BLOCKED_MAX_S", 3.0)
    blocking = await isolating.insert({"how": "block"}, kind="contained")
    job = await state_of(isolating, blocking, "retryable")
    assert "didn't respond" in job.errors[-1]["exit"]


@pytest.mark.long
async def test_jobs_run_in_the_worker_if_no_second_import_works(isolating, monkeypatch):
    monkeypatch.setattr(KindProcesses, "load", contained.load_once)
    job = await isolating.insert({"how": ""}, kind="contained")
    assert await isolating.result(job, timeout=60) == os.getpid()
    assert (await isolating.get_job(job.id)).attempt == 1


@pytest.mark.long
async def test_stopping_worker_gets_a_workflow_back_from_its_process(client, conn, monkeypatch):
    monkeypatch.setattr(KindProcesses, "load", contained.load)
    flow = client.workflow(contained.flow)
    await crash(conn, 1, "process", "flow")
    await client.start(["default"], roles=["worker"])
    job, worker = await flow.enqueue(), client._node.worker
    await eventually(lambda: any(attempt.progress for attempt in worker.running()))
    assert worker.processes.kinds.is_ready("flow")
    worker.announce_shutdown(0)
    assert await client.shutdown(600) == 1
    job = await client.get_job(job.id)
    assert (job.state, job.attempt) == ("available", 0)
