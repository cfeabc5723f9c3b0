"""Errors with an unknown outcome, and errors in the worker's own code, strand no job."""

import asyncio

import pytest
from psycopg import errors

import awa
from awa.apps.worker.claiming import queue_loop
from awa.apps.worker.reporting import finisher
from awa.apps.worker.running import runners
from awa.core.engine.working import claim
from tests.fixtures.waiting import eventually


def lose_first_claim(monkeypatch, instead):
    """Commit the first claim that has jobs, and then await `instead()`."""
    lost = []

    async def lossy(*args, **options):
        result = await claim.claim(*args, **options)
        if result.jobs and not lost:
            lost.append(result)
            await instead()
        return result

    monkeypatch.setattr(queue_loop, "claim", lossy)


@pytest.mark.parametrize("state", ["08P01", "08006", "57014", "57P05", "58000", "XX000", "40003"])
async def test_jobs_of_a_claim_with_an_unknown_outcome_are_handed_back(client, monkeypatch, state):
    async def fail():
        raise errors.lookup(state)("no result")

    lose_first_claim(monkeypatch, fail)
    client.task(dict, kind="k")(lambda job: None)
    job = await client.insert({}, kind="k", max_attempts=1)
    await client.start(["default"], roles=["worker"])
    assert (await client.wait_job(job, timeout=20)).state == "completed"


async def test_shutdown_hands_back_the_jobs_of_a_claim_that_it_interrupts(client, monkeypatch):
    monkeypatch.setattr("awa.apps.worker.runtime.UNWIND_S", 0.0)
    monkeypatch.setattr(
        "awa.apps.worker.health.heartbeat.Heartbeat.run", lambda _: asyncio.sleep(600)
    )
    committed = asyncio.Event()

    async def hang():
        committed.set()
        await asyncio.Event().wait()

    lose_first_claim(monkeypatch, hang)
    job = await client.insert({}, kind="k")
    await client.start(["default"], roles=["worker"])
    await committed.wait()
    await client.shutdown(timeout=0)
    seen = await client.get_job(job.id)
    assert (seen.state, seen.attempt) == ("available", 0)


@pytest.fixture
def search_often(monkeypatch):
    monkeypatch.setattr("awa.core.engine.maintaining.stranded.INTERVAL_MAX_S", 0.1)
    monkeypatch.setattr("awa.apps.maintenance.rounds.QUIET_INTERVAL_S", 0.1)


@pytest.mark.usefixtures("search_often")
async def test_reported_attempt_is_rescued_once_it_is_lost_but_not_while_its_result_waits(
    client, monkeypatch
):
    send, release = finisher._send_endings, asyncio.Event()

    async def slow(*args):
        await release.wait()
        return await send(*args)

    monkeypatch.setattr(finisher, "_send_endings", slow)

    @client.task
    async def work(is_lost: bool):
        await awa.current_job().flush_progress()
        if is_lost:
            awa.current_job()._attempt.end(None, 0.0)  # the finisher then ignores it

    waits, lost = [await work.options(max_attempts=1).enqueue(one) for one in (False, True)]
    await client.start([("default", 2)])
    try:
        assert (await client.wait_job(lost, timeout=20)).errors[0]["kind"] == "Stranded"
    finally:
        release.set()
    assert (await client.wait_job(waits, timeout=20)).state == "completed"


@pytest.mark.usefixtures("search_often")
async def test_job_of_a_claim_that_hangs_is_rescued_and_not_started_late(client, monkeypatch):
    monkeypatch.setattr("awa.apps.worker.attempts.ledger.CLAIM_MAX_S", 0.3)
    release, ran = asyncio.Event(), []
    lose_first_claim(monkeypatch, release.wait)

    @client.task(dict, kind="k")
    async def work(job):
        ran.append(job.id)

    await client.insert({}, kind="k", max_attempts=1)
    await client.start([("default", 1)])
    await eventually(lambda: client.list_jobs(state="failed"))
    release.set()
    later = await client.wait_job(await client.insert({}, kind="k"), timeout=20)
    assert ran == [later.id]


@pytest.mark.parametrize(
    ("owner", "name"),
    [
        (finisher, "_send_endings"),
        (finisher, "split_into_calls"),
        (finisher.Finisher, "_record_response"),
        (finisher.metrics, "ended"),
    ],
)
async def test_unexpected_error_in_the_finisher_loses_no_result(
    client, monkeypatch, caplog, owner, name
):
    monkeypatch.setattr("awa.apps.worker.support.services.RESTART_S", 0.01)
    real, surprises = getattr(owner, name), iter(range(2))

    def faulty(*args, **more):
        if next(surprises, None) is not None:
            raise RuntimeError("surprise")
        return real(*args, **more)

    monkeypatch.setattr(owner, name, faulty)

    @client.task
    async def double(n: int) -> int:
        if n % 2:
            awa.current_job().update_metadata({"odd": True})
        return 2 * n

    jobs = [await double.enqueue(n) for n in range(6)]
    await client.start([("default", 6)], roles=["worker"])
    assert [await client.result(job, timeout=20) for job in jobs] == [0, 2, 4, 6, 8, 10]
    assert "surprise" in caplog.text
    assert "weren't stored" not in caplog.text


async def test_result_that_always_raises_an_error_is_lost_alone(client, monkeypatch):
    monkeypatch.setattr(finisher, "UNEXPECTED_MAX_TRIES", 2)
    store = finisher.store_results

    async def picky(conn, results):
        if b"3" in results.values():
            raise RuntimeError("surprise")
        await store(conn, results)

    monkeypatch.setattr(finisher, "store_results", picky)

    @client.task
    async def echo(n: int) -> int:
        return n

    jobs = [await echo.enqueue(n) for n in range(1, 5)]
    await client.start([("default", 4)], roles=["worker"])
    states = [(await client.wait_job(job, timeout=20)).state for job in jobs]
    assert states == ["completed"] * 4
    assert await client.result(jobs[3]) == 4
    with pytest.raises(awa.AwaError, match="surprise"):
        await client.result(jobs[2])


async def test_unexpected_error_in_a_runner_ends_the_attempt_and_frees_its_slot(
    client, monkeypatch
):
    async def faulty(*args):
        raise RuntimeError("surprise")

    monkeypatch.setattr(runners, "run_attempt", faulty)
    client.task(dict, kind="k")(lambda job: None)
    jobs = await client.insert_many([{}, {}], kind="k", max_attempts=1)
    await client.start([("default", 1)], roles=["worker"])
    for job in jobs:
        assert (await client.wait_job(job, timeout=20)).errors[0]["error"] == "surprise"


async def test_attempt_that_no_runner_takes_is_handed_back(client, monkeypatch):
    monkeypatch.setattr(queue_loop, "BUFFERED_MAX_S", 0.0)
    wake, asleep = runners.Runners._wake_one, iter([True])
    monkeypatch.setattr(runners.Runners, "_wake_one", lambda self: next(asleep, 0) or wake(self))
    client.task(dict, kind="k")(lambda job: None)
    job = await client.insert({}, kind="k")
    await client.start([("default", 2)], roles=["worker"])
    assert (await client.wait_job(job, timeout=20)).attempt == 1


async def test_job_whose_result_was_dropped_is_not_handed_back_as_unstarted(
    client, worker_of, caplog
):
    """Otherwise a job with one attempt would run twice."""
    client.task(dict, kind="k")(lambda job: None)
    await client.start([("default", 1)], roles=["worker"])
    worker = worker_of(client)
    worker.finisher.end = lambda *_: None
    since = worker.ledger.db_now
    job = await client.insert({}, kind="k", max_attempts=1)

    async def is_noticed():
        return (
            f"lost track of 1 job, which the maintenance leader will rescue: {job.id}"
            in caplog.text
        )

    await eventually(is_noticed)
    worker.stop_claiming()
    worker.ledger._unanswered.append(since)
    await worker.heartbeat.settle_unanswered(worker.ledger)
    assert (await client.get_job(job.id)).state == "running"
