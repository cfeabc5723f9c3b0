"""A job that a shutdown cuts off leaves a trace. Its checkpoint decides how it starts again."""

import asyncio
import json
import logging
import threading
from dataclasses import dataclass, replace

import pytest

import awa
from awa.jobs import read
from awa.monitoring.diagnosing.diagnosis import examine
from awa.testing import drain
from tests.fixtures.process_tasks import count_interruptions, mark_and_wait
from tests.fixtures.waiting import eventually

MAKE_OLD = """
UPDATE awa.ready_entries SET created_at = created_at - interval '1 day';
UPDATE awa.deferred_jobs SET created_at = created_at - interval '1 day'
"""
# The two ways in which a shutdown stops a handler.
each_stop = pytest.mark.parametrize("snoozes", [False, True], ids=["cut_off", "snoozed"])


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


@pytest.fixture
def load(client, seen):
    """A task that saves the next of its checkpoints, if that isn't None, and waits for a shutdown.

    It ends when it has no checkpoint left.
    """

    @client.task(kind="load", expires=3600)
    async def load(job: awa.Job, checkpoints: list, snoozes: bool = False) -> awa.Snooze | None:
        start = seen.count(job.id)
        seen.append(job.id)
        if start == len(checkpoints):
            return None
        if checkpoints[start] == "fail":
            raise awa.RetryAfter(0)
        if checkpoints[start] is not None:
            job.update_metadata({"next_row": checkpoints[start]})
        await (eventually(job.should_stop) if snoozes else asyncio.Event().wait())
        return awa.Snooze(0)

    return load


async def deploy(client, seen, *, snoozes=False, starts=1):
    """Start a worker, and shut it down while the handler runs."""
    expected = len(seen) + starts
    await client.start([("default", 1)])
    await eventually(lambda: len(seen) >= expected)
    await client.shutdown(timeout=60 if snoozes else 0)


async def goes_first(client, conn, job):
    """Return whether the job waits in a resume lane."""
    await conn.execute("SELECT awa.promote(10)")
    assert (await client.get_job(job.id)).state == "available"
    lanes = await conn.execute(
        "SELECT l.copy = awa.resume_copy() FROM awa.waiting_jobs w JOIN awa.lanes l USING (lane_id)"
        " WHERE w.id = %s",
        [job.id],
    )
    return (await lanes.fetchone())[0]


async def ended(client, job):
    await client.start(["default"])
    return await client.wait_job(job, timeout=60)


async def selected(client, search):
    return (await client.bulk.cancel(search, preview=True))["total_matched"]


async def test_interruptions_are_counted_logged_and_found(client, conn, export, seen, caplog):
    job = await export.options(max_attempts=2).enqueue(hangs=2)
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
    assert seen == [0, 1, 0, 2]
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


async def test_handler_finds_only_its_own_keys_in_the_metadata(client, seen):
    @dataclass
    class Progress:
        next_row: int = 0

    @client.task
    async def import_rows(job: awa.Job) -> None:
        seen.append((Progress(**job.metadata), job.interruptions))
        if not job.interruptions:
            job.update_metadata({"next_row": 100})
            await asyncio.Event().wait()

    job = await import_rows.enqueue()
    await deploy(client, seen)
    (listed,) = await client.list_jobs()
    for read_job in listed, await ended(client, job):
        assert (read_job.metadata, read_job.interruptions) == ({"next_row": 100}, 1)
    assert seen == [(Progress(0), 0), (Progress(100), 1)]


async def test_process_of_the_pool_knows_the_interruptions(client):
    count = client.task(executor="process")(count_interruptions)
    job = await count.options(metadata={"_awa_interruptions": 2}).enqueue()
    assert (await ended(client, job)).result == [2, {}]


async def test_command_shows_the_interruptions(client, export, seen, *, awa):
    job = await export.enqueue()
    await deploy(client, seen)
    shown = await asyncio.to_thread(awa, "--json", "job", "show", str(job.id))
    document = json.loads(shown.out)
    assert (document["metadata"], document["interruptions"]) == ({}, 1)


async def test_imported_copy_was_never_interrupted(client, conn, export, seen, *, awa, tmp_path):
    await export.enqueue()
    await deploy(client, seen)
    file = str(tmp_path / "jobs.ndjson")
    for words in ("job", "export", "kind:export", "--output", file), ("enqueue", "--file", file):
        assert (await asyncio.to_thread(awa, *words)).code == 0
    stored = await conn.execute("SELECT metadata - '_awa_call' = '{}' FROM awa.jobs ORDER BY id")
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


async def test_workflow_never_expires_and_goes_first_while_it_ends_steps(client, conn, seen):
    async def step(hangs: int) -> None:
        seen.append(0)
        if len(seen) <= hangs:
            await asyncio.Event().wait()

    @client.workflow(kind="flow", expires=3600)
    async def flow() -> None:
        await awa.step(step, 1)
        await awa.step(step, 4)

    job = await flow.enqueue()
    order = []
    for starts in 1, 2, 1:
        await deploy(client, seen, starts=starts)
        await conn.execute(MAKE_OLD)
        order.append(await goes_first(client, conn, job))
    assert order == [True, True, False]
    done = await ended(client, job)
    assert (done.state, done.interruptions) == ("completed", 3)


@each_stop
async def test_job_without_a_checkpoint_expires(client, conn, load, seen, snoozes):
    job = await load.enqueue([None], snoozes)
    await deploy(client, seen, snoozes=snoozes)
    await conn.execute(MAKE_OLD)
    assert await selected(client, "is:expiring") == 1
    (error,) = (await ended(client, job)).errors
    assert (seen, error["kind"]) == ([job.id], "Expired")
    assert error["error"].startswith("interrupted by a shutdown, and not started again")


@each_stop
async def test_job_with_a_checkpoint_continues_after_each_shutdown(
    client, conn, load, seen, snoozes
):
    job = await load.enqueue([1, None], snoozes)
    for _ in range(2):
        await deploy(client, seen, snoozes=snoozes)
        await conn.execute(MAKE_OLD)
        assert await selected(client, "is:expiring") == 0
    assert (await ended(client, job)).state == "completed"


async def test_metadata_called_celery_does_not_make_a_job_start_over(client, conn, load, seen):
    job = await load.options(metadata={"celery": "former-task-id"}).enqueue([1])
    await deploy(client, seen)
    await conn.execute(MAKE_OLD)
    assert (await ended(client, job)).state == "completed"


async def test_retry_of_a_job_that_has_continued_expires(client, conn, load, seen):
    job = await load.enqueue([1, "fail"])
    await deploy(client, seen)
    await conn.execute(MAKE_OLD)
    error = (await ended(client, job)).errors[-1]
    assert (len(seen), error["kind"]) == (2, "Expired")
    assert error["error"].startswith("not started")


async def test_job_that_release_1_1_has_marked_goes_first_and_does_not_expire(
    client, conn, load, seen
):
    job = await load.enqueue([None])
    await deploy(client, seen)
    await conn.execute(
        """UPDATE awa.ready_entries SET metadata = metadata || '{"_awa_resumes": true}'"""
    )
    await conn.execute(MAKE_OLD)
    assert await selected(client, "is:expiring") == 0
    assert (await ended(client, job)).state == "completed"


@pytest.mark.parametrize("checkpoint", [None, 1])
async def test_late_retry_of_an_interrupted_job_removes_its_expiry(
    client, conn, load, seen, checkpoint
):
    job = await load.enqueue([checkpoint])
    await deploy(client, seen)
    await conn.execute(MAKE_OLD)
    await client.cancel(job)
    assert "_awa_expires" in (await client.get_job(job.id)).metadata
    seen_first = await client.bulk.retry("kind:load state:cancelled", preview=True)
    assert [one["jobs"] for one in seen_first["consequences"] if "`expires`" in one["text"]] == [1]
    await client.retry(job)
    assert "_awa_expires" not in (await client.get_job(job.id)).metadata


async def test_snooze_that_is_not_for_the_shutdown_does_not_keep_a_job_from_expiring(
    client, conn, seen
):
    @client.task(expires=3600)
    async def import_rows(job: awa.Job) -> awa.Snooze:
        job.update_metadata({"next_row": 1})
        seen.append(job.id)
        return awa.Snooze(0)

    job = await import_rows.enqueue()
    await client.start([("default", 1)], roles=["worker"])
    await eventually(lambda: seen)
    await client.shutdown(timeout=60)
    await conn.execute(MAKE_OLD)
    assert ((await ended(client, job)).state, len(seen)) == ("cancelled", 1)


@each_stop
@pytest.mark.parametrize(
    ("checkpoints", "expected"),
    [
        ([None, None, None], [True, False, False]),
        ([1, 2, None, 3], [True, True, False, True]),
        ([1, 1], [True, False]),
        ([None, 1], [True, True]),
    ],
    ids=["none", "stuck_for_a_time", "same_value", "late"],
)
async def test_job_goes_first_unless_it_is_stopped_again_without_a_new_checkpoint(
    client, conn, load, seen, caplog, *, snoozes, checkpoints, expected
):
    job = await load.enqueue(checkpoints, snoozes)
    order = []
    for _ in checkpoints:
        await deploy(client, seen, snoozes=snoozes)
        order.append(await goes_first(client, conn, job))
    assert order == expected
    advice = [line for line in caplog.records if "`timeout`" in line.getMessage()]
    assert [line.levelno for line in advice] == [logging.WARNING] * expected.count(False)


@pytest.mark.parametrize(("checkpoint", "is_first"), [(None, False), (1, True)])
async def test_retry_in_between_lets_only_a_job_with_a_checkpoint_go_first_again(
    client, conn, load, seen, *, checkpoint, is_first
):
    job = await load.enqueue([checkpoint, "fail", None])
    await deploy(client, seen)
    await deploy(client, seen, starts=2)
    assert await goes_first(client, conn, job) is is_first


async def test_checkpoint_that_is_changed_in_place_is_new(client, conn, seen):
    @client.task
    async def send_all(job: awa.Job) -> None:
        sent = job.metadata.get("sent", [])
        sent.append(len(sent))
        job.update_metadata({"sent": sent})
        seen.append(job.id)
        await asyncio.Event().wait()

    job = await send_all.enqueue()
    for _ in range(2):
        await deploy(client, seen)
        assert await goes_first(client, conn, job)


async def test_second_restart_frees_a_queue_whose_jobs_hang(client, load, seen):
    hung = await load.enqueue([None] * 3)
    short = [await load.enqueue([]) for _ in range(3)]
    for starts in 1, 1, 4:
        await deploy(client, seen, starts=starts)
    assert seen == [hung.id, hung.id, *(job.id for job in short), hung.id]


async def test_copy_of_an_interrupted_job_has_no_interruptions(client, conn, export, seen):
    job = await export.enqueue()
    await deploy(client, seen)
    await client.start(["default"])
    await client.wait_job(job, timeout=60)
    await client.bulk.rerun(f"id:{job.id}")
    await eventually(lambda: len(seen) == 3)
    assert seen == [0, 1, 0]


async def findings(conn):
    return [one for one in await examine(conn) if "interrupted" in one.code]


async def test_doctor_reports_a_job_from_its_third_interruption(client, conn, load, seen):
    job = await load.enqueue([1, 2, 3, None])
    for _ in range(3):
        assert await findings(conn) == []
        await deploy(client, seen)
    (waiting,) = await findings(conn)
    assert waiting.code == "jobs_keep_being_interrupted"
    assert f"Job {job.id} was interrupted 3 times" in waiting.detail
    await client.start([("default", 1)], roles=["worker"])
    await eventually(lambda: len(seen) == 4)
    assert len(await findings(conn)) == 1
    await client.shutdown(timeout=0)
    (last,) = await findings(conn)
    assert (last.code, "`timeout`" in last.next_step) == (waiting.code, True)
    await client.cancel(job)
    assert await findings(conn) == []


@each_stop
async def test_doctor_suggests_a_timeout_for_a_job_that_has_gone_last(
    client, conn, load, seen, snoozes
):
    job = await load.enqueue([None] * 3, snoozes)
    await deploy(client, seen, snoozes=snoozes)
    assert await findings(conn) == []
    await deploy(client, seen, snoozes=snoozes)
    (finding,) = await findings(conn)
    assert (finding.code, finding.job_id) == ("interrupted_jobs_may_hang", job.id)
    assert "`timeout`" in finding.next_step
    (event,) = [one for one in await client.list_events() if one["subject"] == "load"]
    assert event["details"] == {"jobs": 1, "job_ids": [job.id]}
    await client.start([("default", 1)])
    await eventually(lambda: len(seen) == 3)
    assert len(await findings(conn)) == 1
    await client.cancel(job)
    assert await findings(conn) == []


class TestJobWithOneAttempt:
    @pytest.mark.shipped_limits
    @pytest.mark.parametrize("is_async", [True, False])
    async def test_fails_and_runs_its_follow_up(self, client, seen, is_async):
        may_end = threading.Event()

        async def on_loop() -> None:
            seen.append(0)
            await asyncio.Event().wait()

        def in_thread() -> None:
            seen.append(0)
            may_end.wait(60)

        @client.task(queue="alerts")
        async def alert() -> None: ...

        handler = on_loop if is_async else in_thread
        pay = client.task(handler, max_attempts=1, on_failed=lambda job: alert.draft())
        job = await pay.enqueue()
        waiting = await pay.enqueue()

        await deploy(client, seen)
        may_end.set()

        job = await client.get_job(job.id)
        assert (job.state, job.errors[-1]["kind"], job.interruptions) == (
            "failed",
            "Interrupted",
            1,
        )
        assert (await client.get_job(waiting.id)).state == "available"
        assert len(await client.list_jobs(queue="alerts")) == 1

    async def test_continues_from_a_checkpoint(self, client, seen, load):
        job = await load.options(max_attempts=1).enqueue([5])
        await deploy(client, seen)
        assert (await ended(client, job)).state == "completed"

    async def test_continues_after_a_snooze(self, client, seen, load):
        job = await load.options(max_attempts=1).enqueue([None], snoozes=True)
        await deploy(client, seen, snoozes=True)
        assert (await ended(client, job)).state == "completed"

    async def test_continues_if_it_is_a_workflow(self, client, seen):
        async def hang_once() -> None:
            seen.append(0)
            if len(seen) == 1:
                await asyncio.Event().wait()

        @client.workflow(max_attempts=1)
        async def order() -> None:
            await awa.step(hang_once)

        job = await order.enqueue()
        await deploy(client, seen)
        assert (await ended(client, job)).state == "completed"
