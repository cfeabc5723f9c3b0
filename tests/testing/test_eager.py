"""`eager` runs jobs when they are enqueued, and `reset` empties a shared database."""

import threading

import pytest
from psycopg.conninfo import make_conninfo

import awa
from awa import testing


def test_blocking_caller_runs_sync_handlers_in_its_own_thread():
    client, threads = awa.Client(), []

    @client.task
    def count_down(job: awa.Job, n: int) -> int:
        threads.append(threading.current_thread())
        if n == 2:
            count_down.options(connection=object(), delay=60).enqueue_sync(1)
        elif n == 1:
            job.follow_up(count_down.draft(0))
        return n

    with testing.eager(client) as ran:
        job = count_down.enqueue_sync(2)
        assert (job.state, job.result, client.result(job)) == ("completed", 2, 2)
        assert [one.returned for one in ran] == [1, 0, 2]
        assert client.insert({"n": 0}, kind="count_down").result == 0
        assert [one.result for one in client.insert_many([count_down.draft(0)] * 2)] == [0, 0]
    assert set(threads) == {threading.current_thread()}
    with pytest.raises(awa.AwaError, match="database"):
        count_down.enqueue_sync(0)
    client.close()


@pytest.mark.parametrize("make", [awa.AsyncClient, awa.Fleet])
async def test_errors_are_raised_or_retried(make):
    client, told = make(max_attempts=3), []
    tell = client.task(lambda: told.append("failed"), kind="tell")

    @client.task(on_failed=lambda job: tell.draft())
    async def broken(job: awa.Job) -> None:
        job.update_metadata({"tries": job.metadata.get("tries", 0) + 1})
        raise KeyError(job.attempt)

    with testing.eager(client):
        with testing.eager(client, reraise=False):
            job = await broken.enqueue()
            with pytest.raises(awa.JobFailed, match="KeyError: 3"):
                await client.result(job)
        with pytest.raises(KeyError, match="1"):
            await broken.enqueue()
    assert (job.state, job.metadata["tries"], len(job.errors), told) == ("failed", 3, 3, ["failed"])


async def test_jobs_that_cannot_end_are_reported(monkeypatch):
    monkeypatch.setattr("awa.testing.eagerly.JOBS_MAX", 3)
    client = awa.AsyncClient()
    sleepy = client.task(lambda: awa.Snooze(1), kind="sleepy")
    endless = client.task(lambda: awa.current_job().follow_up(endless), kind="endless")

    @client.workflow
    async def flow() -> None: ...

    with testing.eager(client):
        with pytest.raises(awa.Conflict, match="is scheduled"):
            await client.result(await sleepy.enqueue())
        with pytest.raises(testing.DrainedTooMany):
            await endless.enqueue()
        with pytest.raises(awa.Conflict, match="workflow"):
            await flow.enqueue()
        with pytest.raises(awa.UnknownJobKind):
            await client.insert({}, kind="unknown")
        with pytest.raises(awa.NotFound):
            await client.get_job(99)


def test_reset_leaves_a_database_like_a_new_one(database_url):
    with awa.Client(database_url) as client:
        task = client.task(lambda: None, kind="once", unique_opts={"by_args": True})
        for _ in range(2):
            task.enqueue_sync()
            assert len(testing.drain_sync(client)) == 1
            task.options(unique_opts={"key": "later"}, delay=60).enqueue_sync()
            client.pause_queue("default")
            testing.reset_sync(client)
            assert client.list_jobs() == []


async def test_reset_refuses_other_databases(database_url):
    other = make_conninfo(database_url, dbname="postgres")
    async with awa.AsyncClient(database_url) as client:
        await client.insert({}, kind="kept")
        async with awa.Fleet({"a": database_url, "b": other}) as fleet:
            with pytest.raises(awa.Conflict, match="'postgres'"):
                await testing.reset(fleet)
        assert len(await client.list_jobs()) == 1
