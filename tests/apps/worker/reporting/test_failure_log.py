"""Each failed attempt is logged with its cause and the next step, without flooding the log."""

import asyncio
import logging
from dataclasses import dataclass
from typing import Any

import pytest

import awa
from awa.apps.worker.reporting import failures
from tests.fixtures.waiting import eventually

SECRET = "hunter2"


@dataclass
class Login:
    name: str
    password: str


class Ended:
    """Waits for the end of attempts."""

    def __init__(self, client: awa.AsyncClient, jobs: int = 1) -> None:
        self.events: list[awa.JobEvent] = []
        self._all = asyncio.Event()

        async def ended(event: awa.JobEvent) -> None:
            self.events.append(event)
            if len(self.events) >= jobs:
                self._all.set()

        for name in ("completed", "retried", "failed"):
            client.on(name)(ended)

    async def all(self) -> None:
        async with asyncio.timeout(60):
            await self._all.wait()


def logged(caplog: pytest.LogCaptureFixture) -> list[Any]:
    """The records of failed attempts."""
    return [record for record in caplog.records if hasattr(record, "job_id")]


async def run(client: awa.AsyncClient, kind: str, args: Any = None, **options: Any) -> Ended:
    """Run one job in a worker that is shut down afterwards."""
    ended = Ended(client)
    await client.insert(args or {}, kind=kind, **options)
    await client.start([("default", 5)], roles=["worker"])
    await ended.all()
    await client.shutdown()
    return ended


@pytest.mark.parametrize(
    ("max_attempts", "level", "next_step"),
    [
        (3, logging.WARNING, "runs again in"),
        (1, logging.ERROR, "awa job retry"),
    ],
)
async def test_failed_attempt_is_logged_with_its_traceback_and_the_next_step(
    client: awa.AsyncClient,
    caplog: pytest.LogCaptureFixture,
    max_attempts: int,
    level: int,
    next_step: str,
) -> None:
    @client.task(dict, kind="mail")
    async def mail(job: awa.Job[Any]) -> None:
        raise ConnectionError("refused")

    ended = await run(client, "mail", max_attempts=max_attempts)
    (record,) = logged(caplog)
    (event,) = ended.events
    assert record.levelno == level
    assert (record.job_id, record.kind, record.queue) == (event.job.id, "mail", "default")
    assert (record.attempt, record.max_attempts) == (1, max_attempts)
    assert (record.state, record.error) == (event.state, "ConnectionError: refused")
    assert next_step in record.getMessage()
    assert record.exc_info[1] is event.exception
    assert isinstance(event.exception, ConnectionError)


async def test_log_names_the_command_that_retries_a_dead_letter(
    client: awa.AsyncClient, caplog: pytest.LogCaptureFixture
) -> None:
    @client.task(dict, kind="mail")
    async def mail(job: awa.Job[Any]) -> None:
        raise awa.TerminalError("no such address")

    await client.set_dlq("default", True)
    await run(client, "mail")
    (record,) = logged(caplog)
    assert f"awa job retry {record.job_id}" in record.getMessage()
    assert "because a TerminalError is never retried" in record.getMessage()


async def test_unreadable_arguments_are_logged_without_their_values(
    client: awa.AsyncClient, caplog: pytest.LogCaptureFixture
) -> None:
    @client.task(Login)
    async def login(job: awa.Job[Login]) -> None: ...

    ended = await run(client, "login", {"password": SECRET})
    (record,) = logged(caplog)
    assert "name" in record.error
    assert SECRET not in caplog.text
    assert SECRET not in str(ended.events[0].error)


async def test_attempt_that_reaches_its_deadline_is_logged(
    client: awa.AsyncClient, caplog: pytest.LogCaptureFixture
) -> None:
    @client.task(dict, kind="slow")
    async def slow(job: awa.Job[Any]) -> None:
        await asyncio.Event().wait()

    ended = Ended(client)
    await client.insert({}, kind="slow")
    await client.start([{"queue": "default", "deadline_seconds": 0.1}], roles=["worker"])
    await ended.all()
    (record,) = logged(caplog)
    assert record.error.startswith("DeadlineExceeded")


async def test_last_retry_after_of_a_job_is_logged_as_a_failure(
    client: awa.AsyncClient, caplog: pytest.LogCaptureFixture
) -> None:
    @client.task(dict, kind="again")
    async def again(job: awa.Job[Any]) -> awa.RetryAfter:
        return awa.RetryAfter(0)

    await run(client, "again", max_attempts=1)
    (record,) = logged(caplog)
    assert (record.levelno, record.error[:10]) == (logging.ERROR, "RetryAfter")


async def test_many_failures_with_the_same_cause_are_counted_and_none_is_lost_at_shutdown(
    client: awa.AsyncClient, caplog: pytest.LogCaptureFixture
) -> None:
    @client.task(dict, kind="mail")
    async def mail(job: awa.Job[dict[str, int]]) -> None:
        if job.args["n"] == 0:
            raise ValueError("another cause")
        raise ConnectionError("refused")

    jobs = 100
    ended = Ended(client, jobs)
    await client.insert_many([{"n": n} for n in range(jobs)], kind="mail")
    await client.start([("default", 5)], roles=["worker"])
    await ended.all()
    whole = logged(caplog)
    assert len(whole) == failures.DETAILED_MAX_FAILURES + 1
    assert len({record.error for record in whole}) == 2
    await client.shutdown()
    (summary,) = logged(caplog)[len(whole) :]
    assert len(whole) + summary.count == jobs
    assert "refused" in summary.getMessage()
    assert summary.exc_info is None


async def test_counted_failures_are_logged_after_an_interval(
    client: awa.AsyncClient,
    caplog: pytest.LogCaptureFixture,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(failures, "SUMMARY_INTERVAL_S", 0.05)
    monkeypatch.setattr(failures, "DETAILED_MAX_FAILURES", 0)

    @client.task(dict, kind="mail")
    async def mail(job: awa.Job[Any]) -> None:
        raise ConnectionError("refused")

    await client.insert({}, kind="mail")
    await client.start([("default", 5)], roles=["worker"])

    async def summarised() -> bool:
        return bool(logged(caplog))

    await eventually(summarised)
    assert [record.count for record in logged(caplog)] == [1]


async def test_completed_jobs_are_not_logged(
    client: awa.AsyncClient, caplog: pytest.LogCaptureFixture
) -> None:
    @client.task(dict, kind="mail")
    async def mail(job: awa.Job[Any]) -> None:
        job.update_metadata({"sent": True})

    await run(client, "mail")
    assert logged(caplog) == []


async def test_exception_whose_truth_value_is_false_is_logged_with_its_traceback(
    client: awa.AsyncClient, caplog: pytest.LogCaptureFixture
) -> None:
    class NoErrors(Exception):
        def __len__(self) -> int:
            return 0

    @client.task(dict, kind="mail")
    async def mail(job: awa.Job[Any]) -> None:
        raise NoErrors

    await run(client, "mail", max_attempts=1)
    (record,) = logged(caplog)
    assert record.exc_info
