"""A job that a shutdown cuts off leaves a trace, doesn't expire, and starts again first."""

import asyncio
import threading
from dataclasses import replace

import pytest

import awa
from awa.jobs import read
from awa.monitoring.diagnosing.diagnosis import examine
from awa.testing import drain
from tests.fixtures.process_tasks import mark_and_wait
from tests.fixtures.waiting import eventually

MAKE_OLD = "UPDATE awa.ready_entries SET created_at = created_at - interval '1 day'"


@pytest.fixture
def settings(settings):
    return replace(settings, process_pool_size=1)


@pytest.fixture
def seen():
    """The interruptions that each start of the handler has seen."""
    return []


@pytest.fixture
def export(client, seen):
    @client.task(kind="export")
    async def export(job: awa.Job, hangs: int = 1, then_fails: bool = False) -> None:
        seen.append(job.interruptions)
        if len(seen) <= hangs:
            await asyncio.Event().wait()
        if then_fails:
            raise awa.RetryAfter(0)

    return export


async def deploy(client, seen, slots=1):
    """Start a worker, and shut it down while the handler runs."""
    starts = len(seen)
    await client.start([("default", slots)], roles=["worker"])
    await eventually(lambda: len(seen) > starts)
    await client.shutdown(timeout=0)


async def selected(client, search):
    return (await client.bulk.cancel(search, preview=True))["total_matched"]


async def test_interruptions_are_counted_logged_and_found(client, conn, export, seen, caplog):
    job = await export.options(max_attempts=1).enqueue(hangs=2)
    behind = await export.enqueue()
    await deploy(client, seen)
    await deploy(client, seen)
    stored = await client.get_job(job.id)
    assert (stored.interruptions, stored.attempt, stored.errors) == (2, 0, ())
    assert (await client.get_job(behind.id)).interruptions == 0
    assert caplog.text.count(f"job {job.id} (export) was interrupted") == 2
    assert await selected(client, f"is:interrupted id:{job.id}") == 1
    assert await selected(client, f"-is:interrupted id:{job.id},{behind.id}") == 1
    await drain(client)
    assert seen == [0, 1, 2, 0]
    assert (await client.get_job(job.id)).interruptions == 2
    history = (await read.detail(conn, job.id))["events"]
    cut = ["claimed", "interrupted", "returned"]
    assert [event["what"] for event in history] == ["enqueued", *cut, *cut, "claimed", "completed"]


async def test_jobs_inherit_no_interruptions_with_the_metadata(client, seen):
    @client.task
    async def notify(job: awa.Job) -> None:
        seen.append(job.metadata)

    @client.task
    async def forward(job: awa.Job) -> None:
        seen.append(job.interruptions)
        if not job.interruptions:
            await asyncio.Event().wait()
        await notify.options(metadata=job.metadata).enqueue()
        job.follow_up(notify.draft(), metadata=job.metadata)

    await forward.options(metadata={"tenant": "acme"}).enqueue()
    await deploy(client, seen)
    await drain(client)
    assert seen == [0, 1, {"tenant": "acme"}, {"tenant": "acme"}]


async def test_imported_copy_was_never_interrupted(client, conn, export, seen, *, awa, tmp_path):
    await export.enqueue()
    await deploy(client, seen)
    file = str(tmp_path / "jobs.ndjson")
    for words in ("job", "export", "kind:export", "--output", file), ("enqueue", "--file", file):
        assert (await asyncio.to_thread(awa, *words)).code == 0
    stored = await conn.execute("SELECT metadata = '{}' FROM awa.jobs ORDER BY id")
    assert await stored.fetchall() == [(False,), (True,)]


async def test_thread_that_goes_on_is_interrupted(client, seen, monkeypatch):
    monkeypatch.setattr("awa.apps.worker.runtime.UNWIND_S", 0.05)
    release = threading.Event()

    @client.task(kind="pay")
    def pay(job: awa.Job) -> None:
        job.update_metadata({"paid": 3})
        seen.append(0)
        release.wait()

    job = await pay.enqueue()
    try:
        await deploy(client, seen)
    finally:
        release.set()
    stored = await client.get_job(job.id)
    assert (stored.interruptions, stored.metadata["paid"]) == (1, 3)


async def test_handler_that_finishes_in_the_last_moment_is_not_interrupted(client, seen, caplog):
    @client.task(kind="late")
    async def late() -> None:
        seen.append(0)
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            return

    job = await late.enqueue()
    await deploy(client, seen)
    stored = await client.get_job(job.id)
    assert (stored.state, stored.interruptions) == ("completed", 0)
    assert "interrupted" not in caplog.text


@pytest.mark.long
async def test_only_the_job_that_has_a_process_is_interrupted(client, tmp_path, worker_of):
    work = client.task(executor="process")(mark_and_wait)
    jobs = [await work.enqueue(str(tmp_path), name) for name in ("first", "second")]
    await client.start([("default", 2)], roles=["worker"])
    await eventually((tmp_path / "first").exists)
    await eventually(lambda: worker_of(client).processes.waiting)
    await client.shutdown(timeout=0)
    assert [(await client.get_job(job.id)).interruptions for job in jobs] == [1, 0]


async def test_workflow_is_interrupted_in_a_step(client, seen):
    async def hang() -> None:
        seen.append(0)
        await asyncio.Event().wait()

    @client.workflow(kind="flow")
    async def flow() -> None:
        await awa.step(hang)

    job = await flow.enqueue()
    await deploy(client, seen)
    assert (await client.get_job(job.id)).interruptions == 1


async def test_interrupted_job_does_not_expire_but_its_retry_does(client, conn, export, seen):
    job = await export.options(expires=3600).enqueue(then_fails=True)
    await deploy(client, seen)
    await conn.execute(MAKE_OLD)
    assert await selected(client, "is:expiring") == 0
    await client.start(["default"])
    ended = await client.wait_job(job, timeout=60)
    assert (seen, ended.errors[-1]["kind"]) == ([0, 1], "Expired")


async def test_late_retry_of_an_interrupted_job_removes_its_expiry(client, conn, export, seen):
    job = await export.options(expires=3600).enqueue()
    await deploy(client, seen)
    await conn.execute(MAKE_OLD)
    await client.cancel(job)
    assert "_awa_expires" in (await client.get_job(job.id)).metadata
    await client.retry(job)
    assert "_awa_expires" not in (await client.get_job(job.id)).metadata


@pytest.mark.parametrize("is_for_shutdown", [True, False])
async def test_only_a_snooze_for_the_shutdown_keeps_a_job_from_expiring(
    client, conn, seen, is_for_shutdown
):
    @client.task(kind="import", expires=3600)
    async def import_rows(job: awa.Job) -> awa.Snooze | None:
        seen.append(job.interruptions)
        if len(seen) > 1:
            return None
        if is_for_shutdown:
            await eventually(job.should_stop)
        return awa.Snooze(0)

    job = await import_rows.enqueue()
    await client.start([("default", 1)], roles=["worker"])
    await eventually(lambda: seen)
    await client.shutdown(timeout=60)
    await conn.execute(MAKE_OLD.replace("ready_entries", "deferred_jobs"))
    await client.start(["default"])
    ended = await client.wait_job(job, timeout=60)
    assert (ended.state, seen) == (("completed", [0, 0]) if is_for_shutdown else ("cancelled", [0]))


async def test_copy_of_an_interrupted_job_has_no_interruptions(client, conn, export, seen):
    job = await export.enqueue()
    await deploy(client, seen)
    await client.start(["default"])
    await client.wait_job(job, timeout=60)
    await client.bulk.rerun(f"id:{job.id}")
    await eventually(lambda: len(seen) == 3)
    assert seen == [0, 1, 0]


async def test_doctor_reports_a_job_from_its_third_interruption(client, conn, export, seen):
    async def findings():
        return [one for one in await examine(conn) if one.code == "jobs_keep_being_interrupted"]

    job = await export.enqueue(hangs=4)
    for _ in range(3):
        assert await findings() == []
        await deploy(client, seen)
    (waiting,) = await findings()
    assert f"Job {job.id} was interrupted 3 times" in waiting.detail
    await client.start([("default", 1)], roles=["worker"])
    await eventually(lambda: len(seen) == 4)
    assert len(await findings()) == 1
    await client.cancel(job)
    assert await findings() == []
