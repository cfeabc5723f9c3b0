"""The test helpers take Django's client and tasks, and tasks have their own retries."""

from contextlib import nullcontext

import pytest
from asgiref.sync import async_to_sync, sync_to_async
from django.db import connection, transaction
from django.test import override_settings
from django.utils import timezone

import awa
from awa.contrib.django.backend import draft, retries
from awa.contrib.django.clients import make_client
from awa.core.engine.inserting.published import JobByName, PublishedOptions
from awa.testing import assert_enqueued_sync, drain, drain_sync, eager, reset_sync, run_job_sync
from tests.contrib.django_site import TASKS


@pytest.fixture
def client(django_db):
    return make_client()


def test_eager_runs_sync_and_async_tasks_in_the_transaction_of_the_test(client, jobs):
    with transaction.atomic(), eager(client) as ran:
        assert jobs.in_transaction.enqueue().return_value is True
        result = async_to_sync(jobs.in_transaction.aenqueue)(then_async=True)
        result.refresh()
        assert (result.return_value, len(ran)) == (True, 3)
        with pytest.raises(jobs.Trouble):
            jobs.fail.enqueue("no")
    assert_enqueued_sync(client, count=0)
    assert jobs.add.enqueue(1).status == "READY"


def test_helpers_see_the_transaction_of_the_test_or_say_that_they_cannot(client, jobs, caplog):
    with transaction.atomic():
        jobs.add.enqueue(1, b=2)
        (job,) = assert_enqueued_sync(client, jobs.add, args={"a": 1})
        assert_enqueued_sync(client, jobs.add, args={"a": 2}, count=0)
        assert run_job_sync(client, job).returned == 3
        assert run_job_sync(client, draft(jobs.in_transaction)).returned is True
        for helper in (drain_sync, reset_sync):
            with pytest.raises(awa.Conflict, match="open transaction"):
                helper(client)
        assert async_to_sync(drain)(client) == []
        assert "TransactionTestCase" in caplog.text
    assert [ran.returned for ran in drain_sync(client)] == [3]


def test_sync_task_reaches_the_connection_of_the_test_through_async_to_sync(client):
    @client.task
    def is_atomic() -> bool:
        return async_to_sync(sync_to_async(lambda: connection.in_atomic_block))()

    job = is_atomic.enqueue_sync()
    with transaction.atomic():
        assert run_job_sync(client, job).returned is True
    assert [ran.returned for ran in drain_sync(client)] == [False]


def test_task_does_not_see_the_time_zone_of_the_test(client):
    @client.task
    def zone() -> str:
        return timezone.get_current_timezone_name()

    with timezone.override("Asia/Tokyo"):
        zone.enqueue_sync()
        results = [*drain_sync(client), run_job_sync(client, zone.draft())]
        with eager(client) as ran:
            zone.enqueue_sync()
    assert [one.returned for one in results + ran] == [timezone.get_default_timezone_name()] * 3


def test_task_has_its_own_attempts_and_backoff_or_those_of_its_backend(jobs):
    backend = TASKS["default"] | {"OPTIONS": {"max_attempts": 2, "backoff": 7}}
    with override_settings(TASKS={"default": backend}), eager(make_client(), reraise=False) as ran:
        assert jobs.stubborn.using(priority=1).enqueue().status == "FAILED"
        jobs.fail.enqueue("no")
    assert [one.delay_s for one in ran] == [10, 60, None, 7, None]


async def test_worker_publishes_the_options_of_tasks(client, jobs, conn, monkeypatch):
    monkeypatch.setattr(jobs, "stubborn", jobs.stubborn.using(queue_name="email", priority=50))
    jobs.stubborn.using(priority=-100)  # for one call
    async with client:
        await client.start(["default"], roles=["worker"])
    given = {"kind": jobs.stubborn.module_path}
    (job,) = await PublishedOptions().add_to(conn, [JobByName(b"{}", given, ("kind",))])
    assert job.options == given | {"queue": "email", "priority": 1, "max_attempts": 3}


def test_job_from_another_program_needs_only_its_keyword_arguments(client, jobs):
    assert run_job_sync(client, {"kwargs": {"a": 2}}, kind=jobs.add.module_path).returned == 2
    assert run_job_sync(client, {}, kind=jobs.nothing.module_path).outcome == "completed"
    for args in ({"a": 2}, {"kwargs": [2]}, {"kwargs": {"a": 2}, "b": 1}, {"backend": "s3"}):
        with pytest.raises(awa.TerminalError, match='"kwargs"'):
            run_job_sync(client, args, kind=jobs.add.module_path)


@pytest.mark.parametrize("fails", [False, True])
@pytest.mark.usefixtures("has_pool")
def test_connection_of_a_lifespan_is_closed(client, jobs, fails):
    @client.lifespan
    def warm():
        jobs.database()
        used.append(connection.connection)
        if fails:
            raise jobs.Trouble
        yield

    used = []
    with pytest.raises(awa.AwaError, match="Trouble") if fails else nullcontext():
        run_job_sync(client, draft(jobs.nothing))
    connection.close_pool()  # closes only the connections that were returned
    assert [one.closed for one in used] == [True]


def test_invalid_retries_are_refused_at_the_definition(jobs):
    for options, task in (({"max_attempts": 0}, jobs.add), ({"backoff": "x"}, jobs.add), ({}, len)):
        with pytest.raises(awa.ValidationError):
            retries(**options)(task)


@pytest.mark.usefixtures("has_pool")
def test_connection_and_query_log_end_after_the_middleware_of_the_application(client, jobs):
    @client.middleware
    def audit(job, call_next):
        call_next(job)
        logged.append(len(connection.queries))
        jobs.database()

    logged = []
    with override_settings(DEBUG=True):
        run_job_sync(client, draft(jobs.nothing))
    assert (logged, connection.queries, connection.connection) == ([1], [], None)


@pytest.mark.parametrize(
    ("pool", "max_workers", "warns"),
    [(True, None, True), (True, 4, False), ({"max_size": 5}, None, False), (None, None, False)],
)
async def test_worker_warns_if_the_pool_is_smaller_than_its_slots(
    client, monkeypatch, caplog, *, pool, max_workers, warns
):
    monkeypatch.setitem(connection.settings_dict["OPTIONS"], "pool", pool)
    async with client:
        await client.start(
            [("default", 3), ("email", 2)], max_workers=max_workers, roles=["worker"]
        )
    assert ("Django's pool has" in caplog.text) is warns


def test_function_task_has_typed_results_and_keeps_the_connection_of_its_draft(client):
    @client.task
    def pair() -> tuple[int, int]:
        return 1, 2

    with transaction.atomic():
        drafts = [pair.options(connection=connection).draft()]
        pair.enqueue_many_sync(drafts)
        async_to_sync(pair.enqueue_many)(drafts)
        transaction.set_rollback(True)
    assert client.list_jobs_sync() == []
    stored = pair.enqueue_sync()
    with eager(client):
        job = pair.enqueue_sync()
        assert (client.get_job_sync(job), pair.result_sync(job)) == (job, (1, 2))
        with pytest.raises(awa.Conflict, match="eager"):
            client.cancel_sync(str(job.id))
    drain_sync(client)
    assert pair.result_sync(stored.id) == pair.result_sync(str(stored.id)) == (1, 2)
    async_to_sync(client.close)()
