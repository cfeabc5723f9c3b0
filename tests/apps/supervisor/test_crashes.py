"""Jobs kill real worker processes, or block them while maintenance has work."""

import os
import signal
import subprocess
import sys

import psycopg
import pytest

import awa as library
from tests.fixtures.waiting import until

pytestmark = pytest.mark.slow

MODULE = """
import asyncio, ctypes, os, time, awa
client = awa.AsyncClient(os.environ["AWA_DATABASE_URL"])

if os.path.exists("only-once"):
    os.open("imported", os.O_CREAT | os.O_EXCL)
    __import__("atexit").register(os.unlink, "imported")

def die(how):
    with open("crashes", "a") as file:
        print(how, file=file)
    {"exit": lambda: os._exit(3), "segfault": lambda: ctypes.string_at(0),
     "kill": lambda: os.kill(os.getpid(), 9)}[how]()

@client.task(max_attempts=2)
async def sound() -> None:
    await asyncio.sleep(0.3)

@client.task
async def poison(how: str) -> None:
    await asyncio.sleep(0.1)
    die(how)

@client.task(executor="process")
def in_pool(how: str) -> None:
    if how == "worker":
        os.kill(int(open("pid").read()), 9)
        time.sleep(600)
    elif how:
        die(how)

@client.task
async def note_pid() -> None:
    open("pid", "w").write(str(os.getpid()))

@client.task
async def block() -> None:
    print("blocked", flush=True)
    time.sleep(600)

async def main():
    await client.start([("default", 10)])
    await asyncio.Event().wait()
"""
UNFINISHED = "SELECT count(*) FROM awa.jobs WHERE state NOT IN ('completed', 'failed')"
ENDS = """SELECT kind, state::text, errors -> -1 ->> 'kind', errors -> -1 ->> 'exit'
            FROM awa.jobs ORDER BY id"""
# Only the supervisor's report can lead to a rescue in time.
PATIENT = {"AWA_RUNTIME_STALE_S": "3600"}


@pytest.fixture
def producer(database_url, tmp_path):
    (tmp_path / "shop.py").write_text(MODULE)
    with library.Client(database_url) as client:
        yield client


@pytest.fixture
def all_ended(database_url):
    """Return whether all jobs have ended, and spare the others their backoff."""

    def check():
        conn.execute("UPDATE awa.deferred_jobs SET run_at = now() WHERE run_at > now()")
        return conn.execute(UNFINISHED).fetchone() == (0,)

    with psycopg.connect(database_url, autocommit=True) as conn:
        yield check


def test_operation_ends_and_rule_is_released_while_a_handler_blocks_the_only_worker(
    producer, start, rows
):
    producer.insert({}, kind="block")
    program = start("worker", "run", "shop:client", "--queue", "default=1")
    assert "maintenance" in program.line()
    assert program.line() == "blocked\n"
    producer.insert_many([{}] * 3, kind="unwanted", queue="other")
    producer.insert_many([{}] * 3, kind="held", queue="other")
    operation = producer.submit_batch_operation("cancel", {}, {"kind": "unwanted"})
    assert producer.wait_batch_operation(operation["id"], timeout=60)["processed"] == 3
    rule = producer.create_rule("hold", {}, {"kind": "held", "queue": "other"})
    held = "SELECT count(*) FROM awa.deferred_jobs WHERE held_by IS NOT NULL"
    until(lambda: rows(held) == [(3,)])
    producer.end_rule(rule["id"])
    until(lambda: rows(held) == [(0,)])
    assert rows("SELECT roles FROM awa.runtimes ORDER BY 1") == [(["maintenance"],), (["worker"],)]


@pytest.mark.long
def test_worker_runs_maintenance_if_the_application_can_be_imported_only_once(
    producer, start, rows, tmp_path
):
    (tmp_path / "only-once").touch()
    program = start("worker", "run", "shop:client")
    leaders = "SELECT r.roles FROM awa.runtimes r JOIN awa.leases l ON l.holder = r.id"
    until(lambda: rows(leaders) == [(["maintenance", "worker"],)])
    program.process.terminate()
    assert "may allow only one process" in program.end().err


@pytest.mark.long
def test_jobs_that_a_killed_process_had_not_started_lose_no_attempt(
    producer, start, rows, all_ended
):
    start("worker", "run", "shop:client", AWA_PROCESS_POOL_SIZE="1", **PATIENT)
    producer.wait_job(producer.insert({}, kind="note_pid"))
    calls = [{"how": how} for how in ("worker", "", "")]
    producer.insert_many(calls, kind="in_pool", max_attempts=1)
    until(all_ended, invariant=True)
    assert [row[1:3] for row in rows(ENDS)[1:]] == [
        ("failed", "WorkerKilled"),
        *[("completed", None)] * 2,
    ]


@pytest.mark.long
def test_two_culprits_are_stopped_and_named_and_their_neighbours_complete(
    producer, start, rows, all_ended, tmp_path
):
    culprits = [producer.insert({"how": how}, kind="poison").id for how in ("segfault", "kill")]
    producer.insert_many([{}] * 4, kind="sound", max_attempts=2)
    program = start("worker", "run", "shop:client", **PATIENT)
    until(all_ended, invariant=True)
    segfault, kill, *sound = rows(ENDS)
    assert segfault[1:3] == kill[1:3] == ("failed", "WorkerKilled")
    assert "SIGSEGV" in segfault[3]
    assert "SIGKILL" in kill[3]
    assert {row[1:3] for row in sound} == {("completed", "RuntimeLost")}
    crashes = (tmp_path / "crashes").read_text().split()
    assert max(map(crashes.count, crashes)) <= 4
    named = rows("SELECT subject::bigint FROM awa.events WHERE action = 'worker.killed_by_job'")
    assert sorted(named) == [(job,) for job in culprits]
    program.process.terminate()
    log = program.end(failures=True).err
    assert log.count("(permanently): WorkerKilled: this job killed its worker") == 2


@pytest.mark.long
@pytest.mark.usefixtures("leader")
def test_culprit_is_stopped_without_a_supervisor(producer, rows, all_ended, tmp_path, database_url):
    producer.insert({"how": "exit"}, kind="poison")
    producer.insert_many([{}] * 3, kind="sound", max_attempts=2)
    command = [sys.executable, "-c", "import asyncio, shop; asyncio.run(shop.main())"]
    for _ in range(5):
        environment = {**os.environ, "AWA_DATABASE_URL": database_url}
        with subprocess.Popen(command, cwd=tmp_path, env=environment) as worker:
            try:
                until(lambda: worker.poll() or all_ended(), invariant=True)
            finally:
                worker.send_signal(signal.SIGKILL)
        rows(f"UPDATE awa.runtimes SET state = 'dead' WHERE pid = {worker.pid} RETURNING 1")
    poison, *sound = rows(ENDS)
    assert poison[1:3] == ("failed", "WorkerKilled")
    assert {row[1] for row in sound} == {"completed"}
    assert len((tmp_path / "crashes").read_text().split()) == 4


@pytest.mark.long
def test_job_that_kills_processes_of_the_pool_fails_at_the_fourth(producer, start, rows, all_ended):
    producer.insert({"how": "exit"}, kind="in_pool")
    start("worker", "run", "shop:client")
    until(all_ended, invariant=True)
    assert rows(ENDS) == [("in_pool", "failed", "WorkerKilled", "ended with exit code 3")]
    assert rows("SELECT attempt FROM awa.jobs") == [(4,)]
    assert rows("SELECT action FROM awa.events") == [("worker.killed_by_job",)]
