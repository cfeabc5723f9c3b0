"""If the reply to a worker's commit is lost, the worker finds out what happened and continues."""

from types import SimpleNamespace

import psycopg
import pytest

import awa
from awa.contrib.celery.effects import Claim, Effects, Running
from awa.contrib.celery.internals import hooks
from tests.fixtures.engine import new_job
from tests.fixtures.waiting import eventually
from tests.guarantees.relay import relay_to

pytestmark = [pytest.mark.server, pytest.mark.storage]


@pytest.fixture
def relay(database_url):
    with relay_to(lambda: database_url) as started:
        yield started


@pytest.fixture
async def worker(relay):
    async with awa.AsyncClient(relay.url, backoff=3600) as client:
        yield client


async def events_of_one_attempt(worker, handler, **options):
    """Run a job, and return the events of its end with the job's states."""
    events, started = [], []
    worker.on("started")(started.append)
    for name in ("completed", "retried", "failed", "cancelled", "snoozed", "waiting"):
        worker.on(name)(lambda event: events.append((event.event, event.state)))
    worker.task(dict, kind="k")(handler)
    await worker.insert({}, kind="k", **options)
    await worker.start(["default"], roles=["worker"])
    await eventually(lambda: started)
    await worker.shutdown(timeout=60)
    return events


def fail(error, job):
    raise error("declined")


def wait(job):
    return awa.WaitForCallback(job.register_callback_sync())


ENDS = {
    "completion": (lambda job: None, 2, "completed", "completed"),
    "result": (lambda job: 7, 2, "completed", "completed"),
    "metadata": (lambda job: job.update_metadata({"a": 1}), 2, "completed", "completed"),
    "error": (lambda job: fail(OSError, job), 2, "retried", "retryable"),
    "last error": (lambda job: fail(OSError, job), 1, "failed", "failed"),
    "terminal error": (lambda job: fail(awa.TerminalError, job), 2, "failed", "failed"),
    "cancellation": (lambda job: awa.Cancel("obsolete"), 2, "cancelled", "cancelled"),
    "snooze": (lambda job: awa.Snooze(3600), 2, "snoozed", "scheduled"),
    "callback": (wait, 2, "waiting", "waiting_external"),
}


@pytest.mark.parametrize("end", ENDS)
async def test_hook_runs_once_if_the_reply_to_the_end_is_lost(relay, worker, end):
    handler, max_attempts, event, state = ENDS[end]
    relay.lose_one_reply(b"awa.complete(" if end in ("completion", "result") else b"awa.finish(")
    events = await events_of_one_attempt(worker, handler, max_attempts=max_attempts)
    assert (events, relay.lost_replies) == ([(event, state)], 1)


@pytest.mark.parametrize("other", ["operator", "rescue"])
async def test_no_hook_runs_if_somebody_else_has_ended_the_attempt(
    relay, worker, world, monkeypatch, other
):
    async def stay_unaware(*_):
        """Skip the heartbeats, which would make the worker drop the attempt."""

    async def handle(job):
        if other == "operator":
            await world.cancel_running([job.id])
        else:
            await world.fetch("SELECT awa.rescue(-1, 10)")
        raise OSError("declined")

    monkeypatch.setattr("awa.apps.worker.health.heartbeat.Heartbeat.beat", stay_unaware)
    relay.lose_one_reply(b"awa.finish(")
    events = await events_of_one_attempt(worker, handle, max_attempts=1)
    assert (events, relay.lost_replies) == ([], 1)


async def test_callback_is_registered_once_if_the_reply_is_lost(relay, worker, world):
    relay.lose_one_reply(b"awa.register_callback(")
    events = await events_of_one_attempt(worker, wait, max_attempts=1)
    assert (events, relay.lost_replies) == ([("waiting", "waiting_external")], 1)
    assert await world.fetch("SELECT count(*) FROM awa.callbacks") == (1,)


async def test_checkpoint_does_not_fail_its_job_if_the_reply_is_lost(relay, worker):
    async def handle(job):
        job.set_progress(50, "halfway")
        relay.lose_one_reply(b"* FROM awa.heartbeat(")
        while not relay.lost_replies:
            await job.flush_progress()

    events = await events_of_one_attempt(worker, handle, max_attempts=1)
    assert events == [("completed", "completed")]


@pytest.mark.parametrize("is_committed", [True, False])
async def test_tasks_of_a_celery_chain_and_of_its_hook_are_published_once(world, is_committed):
    def task(name):
        return new_job(kind=name, metadata={"celery": {"id": name}})

    def lose_connection(call):
        raise awa.DatabaseError("lost the connection") from psycopg.OperationalError()

    await world.enqueue()
    (row,) = await world.claim()
    attempt = Running(
        SimpleNamespace(call=lose_connection),
        Effects(jobs=[task("next")], continues="first"),
        row.job_id,
        Claim(str(world.runtime_id), row.claim_no, row.lane_seq),
        "first",
    )
    if is_committed:
        await attempt.write_effects(world.conn, "SUCCESS")
    hooks._write(attempt, None, "SUCCESS")
    attempt.effects.jobs.append(task("of_hook"))
    await attempt.effects.write_all(world.conn, {row.job_id: attempt.effects})
    assert [job.kind for job in await world.claim()] == ["next", "of_hook"]
