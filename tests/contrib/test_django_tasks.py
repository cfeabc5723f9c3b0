"""Django tasks are jobs: enqueued in Django's transaction, run by Awa, and with readable results.

The tests use django-tasks, or django.tasks if Django has it (see `awa.contrib.django.library`).
"""

import asyncio
import re
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from asgiref.sync import async_to_sync
from django.core.exceptions import ImproperlyConfigured
from django.db import transaction
from django.test import override_settings

import awa
from awa.contrib.django import backend
from awa.contrib.django.backend import AwaBackend, awa_priority
from awa.contrib.django.clients import make_client
from awa.contrib.django.handlers import DjangoTasks
from awa.contrib.django.library import TaskResultDoesNotExist, TaskResultStatus, signals
from awa.core.query.redaction.masking import DEFAULT_MASK
from awa.testing import Ran, assert_enqueued_sync
from tests.contrib.django_site import use_database, use_pool

Work = Callable[..., list[Ran]]


def test_task_runs_and_its_result_can_be_read(jobs: Any, work: Work) -> None:
    result = jobs.add.enqueue(1, b=2)
    assert (result.status, result.args, result.kwargs) == (TaskResultStatus.READY, [1], {"b": 2})
    assert (result.attempts, result.is_finished, result.backend) == (0, False, "default")
    (ran,) = work()
    assert (ran.job.kind, ran.job.state) == ("tests.contrib.django_jobs.add", "completed")
    result.refresh()
    assert (result.status, result.return_value, result.attempts) == ("SUCCESSFUL", 3, 1)
    assert result.enqueued_at <= result.started_at <= result.finished_at
    assert jobs.add.get_result(result.id).return_value == 3


def test_task_is_enqueued_when_the_transaction_commits(
    jobs: Any, django_db: Any, work: Work
) -> None:
    with transaction.atomic():
        kept = jobs.add.enqueue(1)
        assert jobs.add.get_result(kept.id).status == "READY"
        assert work() == []
    with transaction.atomic():
        dropped = jobs.add.enqueue(2)
        transaction.set_rollback(True)
    assert [ran.job.id for ran in work()] == [int(kept.id)]
    with pytest.raises(TaskResultDoesNotExist):
        jobs.add.get_result(dropped.id)


def test_async_tasks_can_be_enqueued_and_run(jobs: Any, work: Work, database_url: str) -> None:
    async def enqueue() -> Any:
        result = await jobs.send.aenqueue("ada@example.org")
        return await jobs.send.aget_result(result.id)

    result = asyncio.run(enqueue())
    (ran,) = work()
    assert (ran.job.queue, ran.job.priority, ran.job.state) == ("email", 1, "completed")
    result.refresh()
    assert result.return_value["to"] == "ada@example.org"
    assert f"/{result.return_value['database']}?" in database_url


def test_task_can_be_delayed_and_use_another_queue(jobs: Any, django_db: Any, work: Work) -> None:
    tomorrow = datetime.now(UTC) + timedelta(days=1)
    result = jobs.add.using(run_after=tomorrow, queue_name="email", priority=-60).enqueue(1)
    (job,) = assert_enqueued_sync(django_db, jobs.add.module_path, queue="email", priority=4)
    assert (job.state, job.run_at, result.status) == (awa.JobState.SCHEDULED, tomorrow, "READY")
    assert work() == []
    (ran,) = work(tomorrow)
    assert ran.job.state is awa.JobState.COMPLETED


def test_result_keeps_the_options_and_the_time_of_the_enqueue(jobs: Any, work: Work) -> None:
    tomorrow = datetime.now(UTC) + timedelta(days=1)
    for task in jobs.add, jobs.add.using(run_after=tomorrow, queue_name="email", priority=-7):
        result = task.enqueue(1)
        for status in "READY", "SUCCESSFUL":
            read = jobs.add.get_result(result.id)
            assert (read.status, read.task, read.enqueued_at) == (status, task, result.enqueued_at)
            work(tomorrow)


def test_task_context_contains_the_attempt(jobs: Any, work: Work) -> None:
    result = jobs.attempts.enqueue("x")
    work()
    result.refresh()
    assert result.return_value == [1, "RUNNING", result.id, "x"]


def test_failing_task_is_retried_and_then_fails(jobs: Any, work: Work) -> None:
    sent: list[tuple[str, str]] = []

    def listen(sender: Any, task_result: Any, signal: Any, **more: Any) -> None:
        name = next(name for name in dir(signals) if getattr(signals, name) is signal)
        sent.append((name, str(task_result.status)))

    every = (signals.task_enqueued, signals.task_started, signals.task_finished)
    for signal in every:
        signal.connect(listen)
    try:
        result = jobs.fail.enqueue("two\nlines: of text")
        (first,) = work(result.enqueued_at)  # the retry isn't due then, however long this takes
        result.refresh()
        assert (first.job.state, result.status, result.attempts) == ("retryable", "READY", 1)
        work(datetime.now(UTC) + timedelta(hours=1))
    finally:
        for signal in every:
            signal.disconnect(listen)
    result.refresh()
    assert (result.status, result.attempts, len(result.errors)) == ("FAILED", 2, 2)
    assert result.errors[0].exception_class is jobs.Trouble
    assert "two\nlines" in result.errors[0].traceback
    with pytest.raises(ValueError, match="failed"):
        _ = result.return_value
    assert sent == [
        ("task_enqueued", "READY"),
        ("task_started", "RUNNING"),
        ("task_started", "RUNNING"),
        ("task_finished", "FAILED"),
    ]


def test_task_can_return_outcomes_of_awa(jobs: Any, work: Work) -> None:
    failed, snoozed = jobs.fail_for_good.enqueue(), jobs.later.enqueue()
    work()
    failed.refresh()
    snoozed.refresh()
    assert (failed.status, snoozed.status) == ("FAILED", "READY")
    assert failed.errors[0].exception_class is awa.TerminalError


def test_too_large_return_value_fails_the_task_without_a_retry(jobs: Any, work: Work) -> None:
    """A retry would repeat the work and produce the same result."""
    result = jobs.much.enqueue()
    work()
    result.refresh()
    assert (result.status, result.attempts) == ("FAILED", 1)
    assert result.errors[0].exception_class is awa.TerminalError
    assert re.search(r"too large: .*1048576", result.errors[0].traceback)


def test_result_contains_the_class_of_built_in_errors(jobs: Any, work: Work) -> None:
    result = jobs.add.enqueue(1, b="x")
    work()
    result.refresh()
    assert result.errors[0].exception_class is TypeError


def test_only_return_values_are_stored_as_results(jobs: Any, django_db: Any, work: Work) -> None:
    jobs.add.enqueue(1, b=2)
    result = jobs.nothing.enqueue()
    work()
    result.refresh()
    assert (result.status, result.return_value) == ("SUCCESSFUL", None)
    with django_db.cursor() as cursor:
        cursor.execute("SELECT count(*) FROM awa.finished_jobs")
        assert cursor.fetchone() == (0,)
        cursor.execute("SELECT value::text FROM awa.job_results")
        assert cursor.fetchall() == [("3",)]


def test_handlers_that_are_not_tasks_cannot_run(jobs: Any, django_db: Any, work: Work) -> None:
    for path in ("tests.contrib.django_jobs.NOT_A_TASK", "no.such.module", "tests.no_such_name"):
        call = {"args": [], "kwargs": {}, "backend": "default"}
        awa.bridge.insert_job_sync(django_db, call, kind=path, max_attempts=1)
    ran = work()
    assert [r.job.state for r in ran] == ["failed"] * 3
    assert "Django" in ran[0].job.errors[0]["error"]
    assert ran[1].job.errors[0]["kind"] == "ModuleNotFoundError"


async def test_broken_task_is_retried_and_logged_but_a_missing_one_loses_no_attempt(
    jobs: Any,
    database_url: str,
    caplog: pytest.LogCaptureFixture,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    (tmp_path / "broken_tasks.py").write_text("import tests.contrib.gone")
    monkeypatch.syspath_prepend(tmp_path)
    retried = asyncio.Event()
    async with awa.AsyncClient(database_url) as client:
        for kind in ("tests.new_module.task", "tests.contrib.django_jobs.new", "broken_tasks.task"):
            await client.insert({}, kind=kind)
        client.tasks = DjangoTasks()

        @client.on("retried")
        async def seen(event: awa.JobEvent) -> None:
            retried.set()

        await client.start(["default"], roles=["worker"])
        async with asyncio.timeout(60):
            await retried.wait()
        await client.shutdown()
        assert [job.kind for job in await client.list_jobs() if job.attempt] == [
            "broken_tasks.task"
        ]
    (record,) = [one for one in caplog.records if hasattr(one, "job_id")]
    assert "tests.contrib.gone" in record.getMessage()
    assert record.exc_info
    assert "client.task" not in caplog.text


@pytest.mark.parametrize(
    ("module", "source", "error"),
    [
        ("exiting_tasks", "import sys; sys.exit('no key')", "raised SystemExit: no key"),
        # The import succeeds, and the next check fails.
        ("querying_tasks", "import django.db; task = django.db.connection.cursor()", "not a task"),
        (
            "foreign_tasks",
            (
                "from awa.contrib.django.library import Task\n"
                "from tests.contrib import django_jobs\n"
                "task = next(one for one in vars(django_jobs).values() if isinstance(one, Task))"
            ),
            "wasn't created by Django",
        ),
    ],
)
async def test_job_of_an_odd_module_fails_with_the_cause(
    *,
    jobs: Any,
    database_url: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    module: str,
    source: str,
    error: str,
) -> None:
    (tmp_path / f"{module}.py").write_text(source)
    monkeypatch.syspath_prepend(tmp_path)
    async with awa.AsyncClient(database_url) as client:
        job: awa.Job[Any] = await client.insert({"a": 1}, kind=f"{module}.task", max_attempts=1)
        client.tasks = DjangoTasks()
        await client.start(["default"], roles=["worker"])
        ended = await client.wait_job(job, timeout=60)
    assert error in ended.errors[-1]["error"]


def test_result_of_an_unknown_or_foreign_job_does_not_exist(jobs: Any, django_db: Any) -> None:
    from awa.contrib.django.library import task_backends

    other: int = awa.bridge.insert_job_sync(django_db, {"args": []}, kind="other").id
    for wrong in (str(other), "0", "-1", "x", "9" * 30, "٣"):
        with pytest.raises(TaskResultDoesNotExist):
            task_backends["default"].get_result(wrong)


def test_arguments_must_be_json(jobs: Any, django_db: Any) -> None:
    with pytest.raises(TypeError):
        jobs.add.enqueue(object())
    assert_enqueued_sync(django_db, count=0)


@override_settings(USE_TZ=False, TIME_ZONE="America/New_York")
def test_times_are_local_if_django_uses_no_time_zones(jobs: Any, django_db: Any) -> None:
    later = datetime(2030, 1, 1, 12)  # noqa: DTZ001 - as Django has it then
    result = jobs.add.using(run_after=later).enqueue(1)
    (job,) = assert_enqueued_sync(django_db, count=1)
    assert job.run_at == datetime(2030, 1, 1, 17, tzinfo=UTC)
    assert result.enqueued_at.tzinfo is None
    result.refresh()
    assert result.enqueued_at.tzinfo is None


@pytest.mark.parametrize(
    ("priority", "awas"),
    [(100, 1), (50, 1), (49, 2), (0, 2), (-1, 3), (-50, 3), (-51, 4), (-100, 4)],
)
def test_priorities_are_mapped_in_order(priority: int, awas: int) -> None:
    assert awa_priority(priority) == awas


@pytest.mark.parametrize(
    ("options", "sent"), [({"datbase": "x"}, "datbase"), ({"max_attempts": 0}, "max_attempts")]
)
def test_backend_options_are_checked(jobs: Any, options: dict[str, Any], sent: str) -> None:
    with pytest.raises(ImproperlyConfigured, match=sent):
        AwaBackend("default", {"OPTIONS": options})


def test_system_checks_report_another_database_engine(jobs: Any) -> None:
    (problem,) = AwaBackend("default", {"OPTIONS": {"database": "other"}}).check()
    assert problem.id == "awa.E001"
    assert list(AwaBackend("default", {}).check()) == []


@pytest.mark.parametrize("executor", [None, "process"])
async def test_function_tasks_recover_from_a_lost_django_connection(
    jobs: Any, client: awa.AsyncClient, database_url: str, executor: Any, has_pool: bool
) -> None:
    client.tasks = DjangoTasks()
    client.tasks.process_setup.append(partial(use_database, database_url))
    if has_pool:
        client.tasks.process_setup.append(use_pool)
    register = client.task(executor=executor, max_attempts=1)
    tasks = register(jobs.query), register(jobs.query_async)
    await client.start([("default", 1)], roles=["worker"])
    for task in tasks:
        for disconnect, state in (True, "failed"), (False, "completed"):
            assert (await client.wait_job(await task.enqueue(disconnect))).state == state
    await client.shutdown()


def test_positional_secrets_are_masked_and_arrive_in_order(jobs: Any, work: Work) -> None:
    result = jobs.log_in.enqueue("ada", "hunter2", 1, tries=2)
    (ran,) = work()
    assert "hunter2" not in str(DEFAULT_MASK.value(ran.job.args))
    result = jobs.log_in.get_result(result.id)
    assert (result.args, result.kwargs) == (["ada", "hunter2", 1], {"tries": 2})
    assert result.return_value == ["ada", "hunter2", [1], {"tries": 2}]
    same_name = jobs.log_in.enqueue("ada", "x", name=1)
    assert (same_name.args, same_name.kwargs) == (["ada", "x"], {"name": 1})


async def test_task_can_be_scheduled(jobs: Any, client: awa.AsyncClient) -> None:
    client.tasks = DjangoTasks()
    client.periodic("sum", "0 0 1 1 *", backend.draft(jobs.add.using(queue_name="email"), 1, b=2))
    await client.start(["email"])
    assert await client.result(await client.trigger_cron_job("sum")) == 3
    await client.shutdown()


def test_client_from_app_start_uses_the_test_database_and_transaction(
    jobs: Any, django_db: Any, database_url: str
) -> None:
    django_db.settings_dict["NAME"] = "production"
    client = make_client()
    task = client.task(jobs.query)
    use_database(database_url)
    with transaction.atomic():
        task.enqueue_sync(False)
        async_to_sync(task.enqueue_many)([(False,)])
        assert_enqueued_sync(django_db, count=2)
        transaction.set_rollback(True)

    async def committed() -> object:
        async with client:
            return await client.list_jobs()

    assert asyncio.run(committed()) == []


def test_function_task_enqueues_many_outside_a_transaction(jobs: Any, django_db: Any) -> None:
    make_client().task(jobs.query).enqueue_many_sync([(False,), (False,)])
    assert_enqueued_sync(django_db, count=2)
