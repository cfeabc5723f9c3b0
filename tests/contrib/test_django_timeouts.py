"""Django's tasks end at their time limit, also while the ORM's thread is busy."""

import asyncio
import math
from importlib import import_module

import pytest
from asgiref.sync import sync_to_async
from django.core.exceptions import ImproperlyConfigured
from django.db import connection
from django.test import override_settings

import awa
from awa.bridge import insert_job_sync
from awa.contrib.django.backend import AwaBackend, draft, retries
from awa.contrib.django.calls import task_at
from awa.contrib.django.clients import make_client
from awa.contrib.django.handlers import DjangoTasks
from awa.contrib.django.library import signals
from awa.testing import eager, run_job_sync
from tests.contrib.django_site import TASKS
from tests.fixtures.waiting import eventually


@pytest.fixture
def slow(django_db):
    module = import_module("tests.contrib.django_slow_jobs")
    module.may_end.clear()
    yield module
    module.may_end.set()


@pytest.fixture
def finished():
    """The results that `task_finished` has reported."""
    results = []

    def note(task_result, **_):
        results.append(task_result)

    signals.task_finished.connect(note)
    yield results
    signals.task_finished.disconnect(note)


def with_options(**options):
    return override_settings(TASKS={"default": TASKS["default"] | {"OPTIONS": options}})


def test_backend_limits_tasks_and_reports_no_late_success(slow, finished):
    with with_options(task_timeout=0.05, max_attempts=2), eager(make_client(), reraise=False):
        result = slow.poll.enqueue()
    assert result.status == "FAILED"
    assert [error.exception_class for error in result.errors] == [TimeoutError] * 2
    assert [(one.status, one.errors[-1].exception_class) for one in finished] == [
        ("FAILED", TimeoutError)
    ]


def test_backend_limits_function_tasks(slow):
    with with_options(task_timeout=0.05):
        client = make_client()
    with pytest.raises(TimeoutError, match=r"0\.05 s"):
        run_job_sync(client, client.task(slow.poll.func))


def test_job_overrides_the_limit_of_its_task(slow):
    with with_options(task_timeout=3600), pytest.raises(TimeoutError, match=r"0\.05 s"):
        run_job_sync(make_client(), draft(slow.poll), timeout=0.05)


def test_task_can_be_exempt_from_the_limit_of_its_backend(slow, monkeypatch):
    monkeypatch.setattr(slow, "poll", retries(timeout=math.inf)(slow.poll))
    with with_options(task_timeout=0.05):
        assert task_at(slow.poll.module_path).timeout_s == math.inf


def test_invalid_limit_is_refused():
    with pytest.raises(ImproperlyConfigured, match="task_timeout"):
        AwaBackend("default", {"OPTIONS": {"task_timeout": 0}})


async def test_async_task_fails_while_its_query_runs(slow, finished, database_url, monkeypatch):
    monkeypatch.setattr("awa.apps.worker.running.timeouts.OWN_THREAD_MAX_S", 0.01)
    async with awa.AsyncClient(database_url) as client:
        client.tasks = DjangoTasks()

        @client.task
        async def other() -> int:
            return await sync_to_async(int)("7")

        await client.start(["default"], roles=["worker"])
        try:
            ended = await client.wait_job(await client.insert(draft(slow.query)), timeout=60)
            assert (ended.state, ended.errors[-1]["kind"]) == ("failed", "TimeoutError")
            assert ended.errors[-1]["error"].startswith("cancelled at its timeout of 0.2 s")
            assert await client.result(await other.enqueue(), timeout=60) == 7
        finally:
            slow.may_end.set()
        await eventually(lambda: len(finished) == 1)
        assert finished[0].errors[-1].exception_class is TimeoutError


async def test_attempt_waits_for_a_cleanup_that_the_orm_does_not_block(
    django_db, database_url, monkeypatch
):
    monkeypatch.setattr("awa.apps.worker.running.timeouts.OWN_THREAD_MAX_S", 0.5)
    async with awa.AsyncClient(database_url) as client:
        client.tasks = DjangoTasks()

        @client.task(timeout=0.1, max_attempts=1)
        async def partly() -> str:
            try:
                await asyncio.Event().wait()
            except asyncio.CancelledError:
                await asyncio.sleep(1)
            return "partial"

        await client.start(["default"], roles=["worker"])
        assert await client.result(await partly.enqueue(), timeout=60) == "partial"


def test_call_takes_a_limit_in_the_transaction_of_django(slow):
    job = insert_job_sync(connection, draft(slow.poll), timeout=60)
    assert job.metadata["_awa_timeout"] == 60


async def test_error_names_the_task_that_waits_in_a_query(django_db, database_url, conn):
    async with awa.AsyncClient(database_url) as client:
        client.tasks = DjangoTasks()

        @client.task(timeout=0.5, max_attempts=1)
        def locked() -> None:
            with connection.cursor() as cursor:
                cursor.execute("SELECT pg_advisory_xact_lock(7)")

        await client.start(["default"], roles=["worker"])
        async with conn.transaction():
            await conn.execute("SELECT pg_advisory_xact_lock(7)")
            ended = await client.wait_job(await locked.enqueue(), timeout=60)
    assert ended.errors[-1]["error"].endswith(" in locked")
