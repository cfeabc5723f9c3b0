"""A kind that crashes doesn't stop the others, and a silent process doesn't count as crashed."""

import os
import subprocess
import sys

import pytest

import awa as library
from tests.apps.supervisor import few_connections
from tests.fixtures.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.long]

MODULE = """
import asyncio, contextvars, ctypes, os, time, awa
client = awa.AsyncClient(os.environ["AWA_DATABASE_URL"])
tenant = contextvars.ContextVar("tenant")

async def set_tenant(job, call_next):
    tenant.set("acme")
    return await call_next(job)

client.tasks.middleware.append(set_tenant)

@client.task(queue="images")
def thumbnail(how: str) -> str:
    job = awa.current_job()
    with open("starts", "a") as file:
        print(job.id, file=file)
    if how == "crash":
        os._exit(3)
    if how == "fail":
        raise awa.TerminalError("not an image")
    if how == "wait":
        job.set_progress(50)
        job.flush_progress_sync()
        while not job.is_cancelled():
            time.sleep(0.01)
        open("cancelled", "w").close()
    return tenant.get()

@client.task(queue="mail")
async def mail() -> None:
    await asyncio.sleep(0.2)

async def double(tx: awa.Transaction, n: int) -> int:
    return 2 * n

@client.workflow
async def order(n: int) -> list:
    return [await awa.step(double, n), await thumbnail.run(""), os.getpid()]

@client.task
def solve() -> None:
    # Holds the GIL until the test writes to the pipe.
    ctypes.PyDLL(None).open(b"pipe", os.O_RDONLY)

async def main():
    await client.start([("images", 4), ("mail", 4)])
    await asyncio.Event().wait()
"""
CRASH_TASK = """
@client.task
async def crash() -> None:
    await asyncio.sleep(0.2)
    os._exit(3)
"""
MAILS = "SELECT count(*) FROM awa.jobs WHERE kind = 'mail' AND state = 'completed'"
PROVE = """INSERT INTO awa.crashes SELECT now(), 'process', NULL, now(), ARRAY[kind], 0, 'ended'
             FROM unnest('{order,thumbnail}'::text[]) kind RETURNING 1"""
DEAD = "SELECT count(*) FROM awa.runtimes WHERE state = 'dead'"
PATIENT = {"AWA_RUNTIME_STALE_S": "3600"}


@pytest.fixture
def producer(database_url, tmp_path):
    (tmp_path / "shop.py").write_text(MODULE)
    with library.Client(database_url) as client:
        yield client


def add_jobs(producer):
    producer.insert_many([{"how": "crash"}] * 200, kind="thumbnail", queue="images")
    producer.insert_many([{}] * 6, kind="mail", queue="mail")


def test_crashing_kind_gets_a_process_and_is_named(producer, start, rows, awa):
    add_jobs(producer)
    start("worker", "run", "shop:client", AWA_RELEASE="v7", **PATIENT)
    until(lambda: rows(MAILS) == [(6,)])
    until(lambda: rows("SELECT count(*) >= 5 FROM awa.crashes") == [(True,)])
    until(lambda: "Jobs of the kind thumbnail crash in the release v7" in awa("doctor").out)
    assert "breaker" not in awa("doctor").out
    assert rows(DEAD)[0][0] <= 5


@pytest.mark.new_sessions
def test_crashes_and_their_processes_add_no_connection_to_a_budget(producer, start, rows, tmp_path):
    (tmp_path / "shop.py").write_text(few_connections.MODULE + CRASH_TASK)
    producer.insert_many([{}] * 20, kind="crash")
    start("worker", "run", "shop:client", **few_connections.BUDGET)
    until(lambda: rows("SELECT FROM awa.crashes WHERE place = 'process'"))
    connected = {int(line.split()[0]) for line in (tmp_path / "open").read_text().splitlines()}
    assert connected == {pid for (pid,) in rows("SELECT pid FROM awa.runtimes")}
    assert max(few_connections.peaks()) == 2


def test_crashing_kind_is_held_without_a_supervisor(producer, rows, tmp_path, database_url):
    add_jobs(producer)
    command = [sys.executable, "-c", "import asyncio, shop; asyncio.run(shop.main())"]
    environment = {**os.environ, "AWA_DATABASE_URL": database_url, **PATIENT}
    held = "SELECT count(*) > 100 FROM awa.jobs WHERE kind = 'thumbnail' AND state = 'scheduled'"
    for _ in range(5):
        assert subprocess.run(command, cwd=tmp_path, env=environment, check=False).returncode == 3
    with subprocess.Popen(command, cwd=tmp_path, env=environment) as worker:
        try:
            later = producer.insert({}, kind="mail", queue="mail")
            assert producer.wait_job(later, timeout=60).state == "completed"
            until(lambda: rows(held) == [(True,)])
        finally:
            worker.kill()


def test_jobs_in_the_process_of_their_kind_work_as_in_the_worker(producer, start, rows, tmp_path):
    def thumbnail(how, **options):
        return producer.insert({"how": how}, kind="thumbnail", queue="images", **options)

    rows(PROVE)
    start("worker", "run", "shop:client", **PATIENT)
    *results, pid = producer.result(producer.insert({"n": 21}, kind="order"), timeout=60)
    assert results == [42, "acme"]
    assert (pid,) not in rows("SELECT pid FROM awa.runtimes")
    assert producer.wait_job(thumbnail("fail")).errors[-1]["error"] == "not an image"
    waiting = thumbnail("wait")
    until(lambda: producer.get_job(waiting.id).progress)
    producer.cancel(waiting.id)
    until((tmp_path / "cancelled").exists)

    once = [thumbnail(how, max_attempts=1) for how in ("", "crash", "")]
    ended = [producer.wait_job(job, timeout=60) for job in once]
    assert [job.state for job in ended] == ["completed", "failed", "completed"]
    assert ended[1].errors[-1]["kind"] == "WorkerKilled"
    starts = (tmp_path / "starts").read_text().split()
    assert len(starts) == len(set(starts)) == 6
    assert rows(DEAD) == [(0,)]


@pytest.mark.parametrize("roles", ["worker,maintenance", "worker"])
def test_heartbeats_are_sent_for_a_process_that_holds_the_gil(
    producer, start, rows, tmp_path, roles
):
    os.mkfifo(tmp_path / "pipe")
    job = producer.insert({}, kind="solve")
    limits = {"AWA_HEARTBEAT_INTERVAL_S": "0.5", "AWA_RUNTIME_STALE_S": "20"}
    start("worker", "run", "shop:client", "--roles", roles, **limits)
    beats_later = """SELECT r.heartbeat_at > j.attempted_at + interval '3 s'
                       FROM awa.jobs j JOIN awa.runtimes r ON r.id = j.runtime_id"""
    until(lambda: rows(beats_later) == [(True,)])
    (tmp_path / "pipe").write_text("")
    job = producer.wait_job(job, timeout=60)
    assert (job.state, job.attempt) == ("completed", 1)
