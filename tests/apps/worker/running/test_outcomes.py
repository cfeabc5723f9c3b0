"""The result or exception of a handler decides the next state of its job."""

import asyncio
import math
import threading
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any, TypedDict
from uuid import UUID, uuid4

import pytest
from pydantic import BaseModel

import awa


@dataclass
class Work:
    how: str = "well"


class Runs:
    """Collects the jobs that handlers have run."""

    def __init__(self, expected: int = 1) -> None:
        self.jobs: list[awa.Job[Any]] = []
        self._expected = expected
        self._all = asyncio.Event()

    def __call__(self, job: awa.Job[Any]) -> None:
        self.jobs.append(job)
        if len(self.jobs) >= self._expected:
            self._all.set()

    async def all(self) -> None:
        async with asyncio.timeout(60):
            await self._all.wait()


async def run(
    client: awa.AsyncClient, handler: Any, args: Any = None, **options: Any
) -> awa.Job[Any]:
    """Run one job until its attempt has ended; return the job."""
    runs = Runs()

    @client.task(Work)
    async def handle(job: awa.Job[Work]) -> Any:
        runs(job)
        return await handler(job)

    job = await client.insert(args or Work(), **options)
    await client.start([("default", 5)], roles=["worker"])
    await runs.all()
    await client.shutdown()
    return await client.get_job(job.id)


async def test_job_completes_when_its_handler_returns_none(client: awa.AsyncClient) -> None:
    async def handler(job: awa.Job[Work]) -> None:
        assert job.state is awa.JobState.RUNNING

    job = await run(client, handler)
    assert (job.state, job.attempt, job.errors) == (awa.JobState.COMPLETED, 1, ())
    assert job.finalized_at is not None


async def test_exception_is_stored_and_the_job_is_retried_with_backoff(
    client: awa.AsyncClient,
) -> None:
    async def handler(job: awa.Job[Work]) -> None:
        raise RuntimeError("no\x00good")

    before = datetime.now(UTC)
    job = await run(client, handler)
    after = datetime.now(UTC)
    assert (job.state, job.attempt) == (awa.JobState.RETRYABLE, 1)
    (error,) = job.errors
    assert (error["attempt"], error["kind"], error["error"]) == (1, "RuntimeError", "no�good")
    assert "in handler" in error["traceback"]
    assert before + timedelta(seconds=1) < job.run_at < after + timedelta(seconds=20)


async def test_job_fails_after_its_last_attempt(client: awa.AsyncClient) -> None:
    async def handler(job: awa.Job[Work]) -> None:
        raise RuntimeError("no good")

    job = await run(client, handler, max_attempts=1)
    assert (job.state, job.attempt) == (awa.JobState.FAILED, 1)


async def test_job_fails_at_once_after_a_terminal_error(client: awa.AsyncClient) -> None:
    async def handler(job: awa.Job[Work]) -> None:
        raise awa.TerminalError("address unknown")

    job = await run(client, handler)
    assert job.state is awa.JobState.FAILED
    assert job.errors[0]["error"] == "address unknown"


async def test_retry_after_uses_up_an_attempt_and_snooze_does_not(
    client: awa.AsyncClient,
) -> None:
    async def handler(job: awa.Job[Work]) -> Any:
        return awa.RetryAfter(60) if job.args.how == "retry" else awa.Snooze(60)

    runs = Runs(2)

    @client.task(Work)
    async def handle(job: awa.Job[Work]) -> Any:
        runs(job)
        return await handler(job)

    retried, snoozed = await client.insert_many([Work("retry"), Work("snooze")])
    before = datetime.now(UTC)
    await client.start([("default", 5)], roles=["worker"])
    await runs.all()
    await client.shutdown()
    after = datetime.now(UTC)
    retried, snoozed = await client.get_job(retried.id), await client.get_job(snoozed.id)
    assert (retried.state, retried.attempt) == (awa.JobState.RETRYABLE, 1)
    assert (snoozed.state, snoozed.attempt) == (awa.JobState.SCHEDULED, 0)
    for job in (retried, snoozed):
        assert before < job.run_at - timedelta(seconds=60) < after


async def test_cancel_cancels_the_job_and_stores_the_reason(client: awa.AsyncClient) -> None:
    async def handler(job: awa.Job[Work]) -> Any:
        return awa.Cancel("not wanted any more")

    job = await run(client, handler)
    assert job.state is awa.JobState.CANCELLED
    assert job.errors[0]["error"] == "not wanted any more"


async def test_system_exit_in_a_handler_does_not_stop_the_worker(client: awa.AsyncClient) -> None:
    async def handler(job: awa.Job[Work]) -> None:
        raise SystemExit(3)

    job = await run(client, handler)
    assert (job.state, job.errors[0]["kind"]) == (awa.JobState.RETRYABLE, "SystemExit")


async def test_job_is_retried_if_its_handler_raises_cancelled_error(
    client: awa.AsyncClient,
) -> None:
    async def handler(job: awa.Job[Work]) -> None:
        raise asyncio.CancelledError

    job = await run(client, handler)
    assert (job.state, job.errors[0]["kind"]) == (awa.JobState.RETRYABLE, "CancelledError")


async def test_job_is_retried_if_its_handler_waits_for_an_unknown_callback(
    client: awa.AsyncClient,
) -> None:
    async def handler(job: awa.Job[Work]) -> Any:
        return awa.WaitForCallback("token")

    job = await run(client, handler)
    assert job.state is awa.JobState.RETRYABLE
    assert "callback" in job.errors[0]["error"]


async def test_sync_handler_runs_in_a_thread(client: awa.AsyncClient) -> None:
    runs, loop = Runs(), asyncio.get_running_loop()
    names: list[str] = []

    @client.task(Work)
    def handle(job: awa.Job[Work]) -> None:
        names.append(threading.current_thread().name)
        loop.call_soon_threadsafe(runs, job)

    job = await client.insert(Work())
    await client.start([("default", 5)], roles=["worker"])
    await runs.all()
    await client.shutdown()
    assert (await client.get_job(job.id)).state is awa.JobState.COMPLETED
    assert names == ["awa-handler-1"]


async def test_error_suggests_async_def_if_a_sync_handler_returns_an_awaitable(
    client: awa.AsyncClient,
) -> None:
    runs, loop = Runs(), asyncio.get_running_loop()

    async def forgotten() -> None: ...

    @client.task(Work)
    def handle(job: awa.Job[Work]) -> Any:
        loop.call_soon_threadsafe(runs, job)
        return forgotten()

    job = await client.insert(Work())
    await client.start([("default", 5)], roles=["worker"])
    await runs.all()
    await client.shutdown()
    assert "async def" in (await client.get_job(job.id)).errors[0]["error"]


class Typed(TypedDict):
    n: int


class Model(BaseModel):
    at: datetime
    who: UUID


@dataclass
class Nested:
    at: datetime
    inner: Work


WHEN, WHO = datetime(2026, 1, 2, 3, 4, 5, tzinfo=UTC), uuid4()


@pytest.mark.parametrize(
    ("args_type", "args", "kind"),
    [
        (dict, {"n": 1}, "anything"),
        (Typed, Typed(n=1), None),
        (Model, Model(at=WHEN, who=WHO), None),
        (Nested, Nested(WHEN, Work("inside")), None),
    ],
)
async def test_handler_receives_arguments_in_their_declared_type(
    client: awa.AsyncClient, args_type: Any, args: Any, kind: str | None
) -> None:
    runs = Runs()

    @client.task(args_type, kind=kind)  # type: ignore[untyped-decorator]
    async def handle(job: awa.Job[Any]) -> None:
        runs(job)

    inserted = await client.insert(args, kind=kind or (None if args_type is not Typed else "typed"))
    await client.start([("default", 5)], roles=["worker"])
    await runs.all()
    assert runs.jobs[0].args == args
    assert runs.jobs[0].id == inserted.id


async def test_job_with_invalid_arguments_is_retried_and_the_field_is_named(
    client: awa.AsyncClient,
) -> None:
    runs = Runs()

    @client.task(Nested)
    async def handle(job: awa.Job[Nested]) -> None: ...

    @client.task(Work)
    async def after(job: awa.Job[Work]) -> None:
        runs(job)

    job = await client.insert({"at": "soon"}, kind="nested")
    await client.insert(Work())
    await client.start([("default", 1)], roles=["worker"])
    await runs.all()
    await client.shutdown()
    seen = await client.get_job(job.id)
    assert seen.state is awa.JobState.RETRYABLE
    assert "inner" in seen.errors[0]["error"]


async def test_handler_can_read_its_job_and_change_the_metadata(client: awa.AsyncClient) -> None:
    seen: dict[str, Any] = {}

    async def handler(job: awa.Job[Work]) -> None:
        for name in ("kind", "queue", "priority", "attempt", "max_attempts", "tags", "errors"):
            seen[name] = getattr(job, name)
        job.update_metadata({"done": WHEN})
        seen["metadata"] = job.metadata

    job = await run(client, handler, priority=1, tags=["a", "b"], metadata={"from": "test"})
    assert seen["tags"] == ("a", "b")
    assert (seen["kind"], seen["queue"], seen["priority"]) == ("work", "default", 1)
    assert (seen["attempt"], seen["max_attempts"], seen["errors"]) == (1, 25, ())
    assert seen["metadata"] == {"from": "test", "done": "2026-01-02T03:04:05+00:00"}
    assert job.metadata == seen["metadata"]


async def test_progress_is_stored_while_the_handler_runs(client: awa.AsyncClient) -> None:
    flushed, go_on = asyncio.Event(), asyncio.Event()

    @client.task(Work)
    async def handle(job: awa.Job[Work]) -> None:
        job.set_progress(40, "nearly half")
        await job.flush_progress()
        flushed.set()
        await go_on.wait()

    job = await client.insert(Work())
    await client.start([("default", 1)], roles=["worker"])
    async with asyncio.timeout(60):
        await flushed.wait()
    seen = await client.get_job(job.id)
    assert seen.progress == {"percent": 40, "message": "nearly half"}
    go_on.set()


async def test_set_progress_is_rejected_outside_a_handler(
    client: awa.AsyncClient,
) -> None:
    job: awa.Job[Any] = await client.insert({}, kind="k")
    assert not job.is_cancelled()
    with pytest.raises(awa.Conflict, match="handler"):
        job.set_progress(1)


@pytest.mark.parametrize(
    ("given", "stored"), [(101, 100), (-1, 0), (math.nan, 0), (math.inf, 100), (33.3, 33.3)]
)
async def test_progress_is_clamped_between_0_and_100(
    client: awa.AsyncClient, given: float, stored: float
) -> None:
    async def handler(job: awa.Job[Work]) -> awa.Snooze:
        job.set_progress(given)
        return awa.Snooze(60)

    job = await run(client, handler)
    assert (job.errors, job.progress) == ((), {"percent": stored, "message": None})
