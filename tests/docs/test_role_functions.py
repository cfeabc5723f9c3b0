"""Each role can call the functions that run as the owner only as far as roles.md says."""

import asyncio
from collections.abc import AsyncIterator

import psycopg
import pytest
from celery import Celery, chord, group

import awa
from awa.contrib.celery import database
from awa.testing import drain
from tests.docs.roles import PURPOSES, as_role, url_as

EVERYBODY = {"celery_read", "fleet_name", "fleet_names", "fleet_roster", "schedule_times"}
EVERYBODY |= {"applied_migrations", "needs_repair", "needs_recovery"}
PRODUCER = EVERYBODY | {
    *("enqueue", "enqueue_alike", "enqueue_defaults", "enqueue_many", "send_signal"),
    *("set_schedule", "unset_schedule"),
    *(
        f"celery_{name}"
        for name in ("forget", "publish", "revoke", "size_chords", "store", "take_tick")
    ),
}
OPERATOR = PRODUCER | {
    *("approve_batch_operation", "reject_batch_operation", "note_approval", "note_preview"),
    *("erase_mentions", "erase_records", "record_placement"),
}
CALLABLE = """
    SELECT proname FROM pg_proc
     WHERE oid IN (SELECT awa.guarded_functions()) AND has_function_privilege(%s, oid, 'EXECUTE')"""


def test_roles_can_call_only_their_functions(granted: str) -> None:
    with psycopg.connect(granted) as conn:
        conn.execute("GRANT EXECUTE ON FUNCTION awa.erase_records TO PUBLIC")  # as after a restore
        conn.execute("SELECT awa.grant_role('jobs_viewer', 'viewer')")
        found = [{name for (name,) in conn.execute(CALLABLE, [f"jobs_{one}"])} for one in PURPOSES]
    assert found == [PRODUCER, EVERYBODY, OPERATOR, OPERATOR]


async def test_each_role_does_its_part_of_a_workflow(granted: str) -> None:
    async with (
        as_role(granted, "jobs_producer") as producer,
        as_role(granted, "jobs_viewer") as viewer,
        as_role(granted, "jobs_operator") as operator,
        as_role(granted, "jobs_runtime") as runtime,
    ):

        @runtime.task
        async def double(n: int) -> int:
            return 2 * n

        @runtime.workflow(kind="flow")
        async def flow() -> int:
            return await double.run(await awa.receive("number", int))

        job = await producer.insert({}, kind="flow")
        await drain(runtime)
        await operator.cancel(job.id)
        await operator.retry(job.id)
        with pytest.raises(awa.DatabaseError, match="privilege"):
            await viewer.signal(job.id, "number", 1)
        await producer.signal(job.id, "number", 2)
        await drain(runtime)
        assert await viewer.result(job.id, timeout=0) == 4
        assert (await viewer.get_workflow(job.id))["total_steps"] == 2
        assert await viewer.list_events()
        for refused in (producer.get_workflow(job.id), producer.list_events()):
            with pytest.raises(awa.DatabaseError, match="privilege"):
                await refused


@pytest.mark.parametrize("sender", ["", "ada\n", "a" * 201], ids=["empty", "line", "long"])
def test_sender_of_a_signal_needs_a_valid_name(granted: str, sender: str) -> None:
    with (
        psycopg.connect(url_as(granted, "jobs_producer")) as conn,
        pytest.raises(psycopg.errors.InvalidParameterValue, match="the name of a sender"),
    ):
        conn.execute("SELECT awa.signal(awa.enqueue('a'), 'go', 'null', %s)", [sender])


@pytest.fixture
async def celery_url(granted: str) -> AsyncIterator[str]:
    yield f"awa+{granted}"
    while database._databases:
        await database._databases.popitem()[1].connector.close()


def _use_celery(url: str) -> None:
    writing, reading = url_as(url, "jobs_producer"), url_as(url, "jobs_viewer")
    with (
        Celery(broker=reading, backend=reading) as viewer,
        Celery(broker=writing, backend=writing) as producer,
    ):
        call = producer.signature("elsewhere")
        chord([call.clone(), call.clone()], call.clone()).delay()
        saved = group(call.clone(), call.clone()).delay().save()
        first = producer.GroupResult.restore(saved.id, app=producer)[0]
        first.revoke()
        assert viewer.AsyncResult(first.id).state == "REVOKED"
        with pytest.raises(awa.DatabaseError, match="privilege"):
            viewer.AsyncResult(first.id).forget()
        first.forget()


async def test_producer_can_use_celery_and_a_viewer_can_read_its_results(celery_url: str) -> None:
    await asyncio.to_thread(_use_celery, celery_url)


async def test_producer_sets_and_removes_schedules_without_reading_them(granted: str) -> None:
    async with as_role(granted, "jobs_producer") as producer:
        await producer.set_cron_job("r", "@daily", {"customer": 42}, kind="report")
        assert (await producer.remove_cron_job("r"))["args"] is None
        with pytest.raises(awa.NotFound):
            await producer.remove_cron_job("r")
