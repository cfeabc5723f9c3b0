"""A worker starts suspects apart from each other, and no job while its heartbeat is too old."""

import asyncio
import math
import os
from collections import defaultdict
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock
from uuid import uuid4

import pytest
from psycopg.types.json import Jsonb

import awa
from awa.apps.worker.attempts.attempt import Attempt, WorkerLedger
from awa.apps.worker.attempts.crash_records import Crashes, crashes_of, stop_culprit
from awa.apps.worker.attempts.starts import StartPage, new_file, read_starts
from awa.apps.worker.crashes import suspects
from awa.apps.worker.processes.pool import Processes
from awa.apps.worker.running.executors import InThread
from awa.core.engine.maintaining.maintenance_tasks import promote
from awa.core.engine.working import runtimes
from awa.core.tasks.task import Tasks
from tests.fixtures.waiting import eventually


class Jobs:
    """Jobs that run until the test ends them."""

    def __init__(self, client, conn):
        self.client, self.conn = client, conn
        self.started, self.running = [], set()
        self.company = {}  # the jobs that were running when each one started
        self.end = defaultdict(asyncio.Event)
        client.task(dict, kind="wait")(self.handle)

    async def handle(self, job):
        name = job.args["name"]
        self.company[name] = set(self.running)
        self.started.append(name)
        self.running.add(name)
        await self.end[name].wait()
        self.running.remove(name)

    async def add(self, name, crashes=0, duration_s=100.0):
        at = datetime.now(UTC)
        job = await self.client.insert({"name": name}, kind="wait", run_at=at + timedelta(days=1))
        errors = [{"crashes": crashes, "at": at.isoformat(), "duration_s": duration_s}]
        await self.conn.execute(
            "UPDATE awa.deferred_jobs SET errors = %s, run_at = now() WHERE job_id = %s",
            [Jsonb(errors), job.id],
        )
        await promote(self.conn)
        return job.id

    async def recorded(self, columns):
        return await (await self.conn.execute(f"SELECT {columns} FROM awa.runtimes")).fetchone()


@pytest.fixture
def jobs(client, conn, monkeypatch):
    monkeypatch.setattr(suspects, "TURN_WAIT_S", 60.0)
    monkeypatch.setattr(suspects, "TURN_S", 60.0)
    return Jobs(client, conn)


async def start(client):
    await client.start([("default", 10)], roles=["worker"])


async def test_suspects_take_turns_beside_ordinary_jobs(client, jobs):
    for name, crashes in {"first": 2, "second": 2, "ordinary": 1}.items():
        await jobs.add(name, crashes)
    await start(client)
    await eventually(lambda: jobs.running == {"first", "ordinary"})
    assert await jobs.recorded("cardinality(suspects), runs_alone") == (1, False)
    jobs.end["first"].set()
    await eventually(lambda: "second" in jobs.running)
    assert jobs.company["second"] == {"ordinary"}


async def test_next_suspect_starts_when_one_has_outlasted_its_crashes(client, jobs):
    await jobs.add("long", 2, duration_s=0.0)
    await jobs.add("next", 2)
    await start(client)
    await eventually(lambda: jobs.running == {"long", "next"})
    assert await jobs.recorded("cleared = suspects[:1], watched = suspects[2]") == (True, True)


async def test_suspect_without_a_turn_frees_its_slot(client, jobs, monkeypatch):
    monkeypatch.setattr(suspects, "TURN_WAIT_S", 0.05)
    await jobs.add("first", 2)
    second = await jobs.add("second", 2)
    await start(client)
    (job,) = await eventually(lambda: client.list_jobs(state="scheduled"))
    assert (job.id, job.attempt) == (second, 0)


async def test_job_of_three_crashes_runs_alone(client, jobs, worker_of, monkeypatch):
    monkeypatch.setattr(suspects, "REPLACE_AFTER_S", 0.0)
    await jobs.add("earlier")
    await start(client)
    asked = []
    worker_of(client).suspects.probation.ask_for_replacement = asked.append
    await eventually(lambda: jobs.running)
    suspect = await jobs.add("suspect", 3)
    await eventually(lambda: asked)
    assert asked == [f"runs job {suspect} (wait, queue default) alone"]
    later = await jobs.add("later")
    jobs.end["earlier"].set()
    await eventually(lambda: "suspect" in jobs.running)
    assert await jobs.recorded("runs_alone") == (True,)
    assert (await client.get_job(later)).state is awa.JobState.AVAILABLE
    jobs.end["suspect"].set()
    await eventually(lambda: "later" in jobs.running)
    assert jobs.company == {"earlier": set(), "suspect": set(), "later": set()}


async def test_only_one_process_of_a_host_runs_a_job_alone(client, jobs, conn):
    await runtimes.register(conn, uuid4(), ["worker"], {})
    await conn.execute("UPDATE awa.runtimes SET runs_alone = true")
    await jobs.add("suspect", 3)
    await start(client)
    await eventually(lambda: client.list_jobs(state="scheduled"))
    assert await jobs.recorded("count(*) FILTER (WHERE runs_alone)") == (1,)
    assert jobs.started == []


@pytest.mark.parametrize("crashes", [0, 2])
async def test_jobs_that_were_claimed_with_such_a_job_wait_for_it(client, jobs, crashes):
    await jobs.add("other", crashes)
    await jobs.add("suspect", 3)
    jobs.end["suspect"].set()
    await start(client)
    await eventually(lambda: jobs.started)
    assert jobs.started[0] == "suspect"


async def test_worker_with_an_endless_job_claims_again(client, jobs, monkeypatch):
    monkeypatch.setattr(suspects, "DRAIN_MAX_S", 0.0)
    await jobs.add("endless")
    await start(client)
    await eventually(lambda: jobs.running)
    suspect = await jobs.add("suspect", 3)
    await jobs.add("later")
    await eventually(lambda: "later" in jobs.running)
    await client.shutdown(timeout=0)
    assert (await client.get_job(suspect)).state is awa.JobState.SCHEDULED
    assert jobs.started == ["endless", "later"]


async def test_new_rule_and_shutdown_hand_back_waiting_suspects(client, jobs, worker_of):
    await jobs.add("first", 2)
    await jobs.add("held", 2)
    await jobs.add("returned", 2)
    await start(client)
    await eventually(lambda: jobs.running)
    loop = worker_of(client).queues["default"]
    await client.create_rule("hold", {}, {"args_contains": {"name": "held"}})
    await eventually(lambda: len(loop.admission.waiting) == 1)
    assert await client.shutdown(timeout=0) >= 2
    assert jobs.started == ["first"]


async def test_shutdown_is_recorded_while_jobs_still_run(client, jobs):
    await jobs.add("long")
    await start(client)
    await eventually(lambda: jobs.running)
    stopping = asyncio.create_task(client.shutdown(timeout=60))

    async def is_recorded():
        return await jobs.recorded("stopping") == (True,)

    await eventually(is_recorded)
    jobs.end["long"].set()
    await stopping


async def test_no_job_starts_until_a_late_heartbeat_is_confirmed(client, worker_of):
    allowed = []

    @client.task(dict, kind="suspend")
    async def suspend(job):
        ledger = worker_of(client).ledger
        allowed.append(ledger.start_until_s > 0)
        if len(allowed) == 1:
            ledger.start_until_s = -math.inf

    await client.insert_many([{}] * 5, kind="suspend")
    await start(client)
    await eventually(lambda: len(allowed) == 5)
    assert all(allowed)


def test_thread_that_gets_its_job_after_a_suspension_does_not_start_it():
    ledger = WorkerLedger(uuid4(), None, None, None)
    ledger.start_until_s = -math.inf
    with pytest.raises(asyncio.CancelledError):
        InThread(None)._call(Attempt(None, ledger, 0.0), pytest.fail, "started")


async def test_job_that_gets_a_process_after_a_suspension_does_not_start():
    ledger = WorkerLedger(uuid4(), None, None, None)
    ledger.start_until_s = -math.inf
    attempt = Attempt(SimpleNamespace(metadata=None, lane_seq=1), ledger, 0.0)
    pool, process = Processes(Tasks(), 1), Mock(load=AsyncMock(), run=AsyncMock())
    pool._take = Mock(return_value=process)
    with pytest.raises(asyncio.CancelledError):
        await pool.run(attempt, None, SimpleNamespace(id=1, should_stop=bool))
    process.run.assert_not_called()


def test_supervisor_reads_the_started_attempts_of_each_runtime():
    with new_file() as file:
        page = StartPage(file.fileno())
        ledgers = [WorkerLedger(uuid4(), None, None, None) for _ in range(3)]
        for ledger in ledgers:
            ledger.join_page(page)
            for seq in (1, 256, 2**40, 7):
                ledger.open[seq] = Attempt(SimpleNamespace(lane_seq=seq), ledger, 0.0)
                if seq != 7:
                    ledger.note_start(ledger.open[seq])
        ledgers[0].declare_dead()
        ledgers[1].close(ledgers[1].open[1])
        assert read_starts(file) == {
            ledgers[1].runtime_id: [256, 2**40],
            ledgers[2].runtime_id: [1, 256, 2**40],
        }
        assert not os.get_inheritable(file.fileno())


@pytest.mark.parametrize(
    "errors",
    [None, [1], [{"crashes": "3"}], [{"crashes": 3}], [{"crashes": 3, "at": "2001-01-01"}]],
)
def test_old_and_malformed_errors_make_no_suspect(errors):
    assert crashes_of(SimpleNamespace(errors=errors, run_at_s=2e9)) == Crashes()


@pytest.mark.parametrize(
    ("earlier", "max_attempts", "is_stopped"),
    [(0, 1, False), (1, 2, True), (2, 25, False), (3, 25, True)],
)
def test_job_that_kills_processes_of_the_pool_is_stopped(earlier, max_attempts, is_stopped):
    errors = [{"kind": "ProcessDied"}] * earlier
    row = SimpleNamespace(errors=errors, attempt=earlier + 1, max_attempts=max_attempts)
    assert (stop_culprit(row, "ended with exit code 3") is not None) is is_stopped
