"""Django's tasks in a deploy, and with mistakes that come after their work is done."""

import asyncio
from collections.abc import Callable
from typing import Any

import pytest

import awa
from awa.contrib.django.handlers import DjangoTasks
from awa.contrib.django.library import signals
from awa.testing import Ran
from tests.fixtures.engine import Connection

Work = Callable[..., list[Ran]]


async def test_returned_job_starts_when_a_worker_can_import_its_task(
    jobs: Any, database_url: str, conn: Connection
) -> None:
    call = {"args": [1], "kwargs": {}, "backend": "default"}
    async with awa.AsyncClient(database_url) as old:
        returned = asyncio.Event()

        @old.on("snoozed")
        async def seen(event: awa.JobEvent) -> None:
            returned.set()

        job: awa.Job[Any] = await old.insert(call, kind=jobs.add.module_path)
        await old.start(["default"], roles=["worker"])
        await returned.wait()
    later = "now() + interval '1 hour'"
    await conn.execute(f"UPDATE awa.deferred_jobs SET run_at = {later}, unknown_until = {later}")
    async with awa.AsyncClient(database_url) as new:
        new.tasks = DjangoTasks()
        await new.start(["default"], roles=["worker"])
        assert await new.result(job, timeout=60) == 1


def test_failing_receiver_of_task_finished_does_not_repeat_the_task(jobs: Any, work: Work) -> None:
    def receiver(**_: Any) -> None:
        raise ValueError("no")

    signals.task_finished.connect(receiver)
    try:
        jobs.add.enqueue(1)
        (ran,) = work()
    finally:
        signals.task_finished.disconnect(receiver)
    assert ran.job.state == "completed"


@pytest.mark.parametrize("number", [None, "nan", "-inf"])
def test_task_whose_result_is_not_json_fails_without_a_retry(jobs, work, number):
    result = jobs.odd.enqueue(number)
    (ran,) = work()
    assert (ran.job.state, ran.job.attempt) == ("failed", 1)
    result.refresh()
    assert result.errors[0].exception_class is TypeError
