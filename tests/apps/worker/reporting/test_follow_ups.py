"""Follow-ups: jobs that are inserted in the same transaction as the end of another job."""

import asyncio
import re
import threading
from dataclasses import dataclass
from typing import Any

import pytest
from psycopg import errors as pg

import awa
from awa.apps.worker.reporting import finisher
from awa.core.errors import DatabaseError
from tests.fixtures.waiting import eventually


@dataclass
class Order:
    """Arguments of the first job."""

    n: int = 1


@dataclass
class Invoice:
    """Arguments of the follow-up."""

    n: int


Handler = Any


async def run(
    client: awa.AsyncClient, handler: Handler, *, jobs: int = 1, max_attempts: int = 1, **task: Any
) -> list[awa.Job[Any]]:
    """Run orders until the attempt of each has ended; return the jobs."""
    ended = asyncio.Semaphore(0)

    @client.task(Order, queue="orders", **task)
    async def work(job: awa.Job[Order]) -> Any:
        try:
            return await handler(job)
        finally:
            ended.release()

    inserted = await client.insert_many(
        [awa.Draft(Order(n), max_attempts=max_attempts) for n in range(jobs)]
    )
    await client.start([("orders", 5)], roles={"worker"})
    async with asyncio.timeout(60):
        for _ in inserted:
            await ended.acquire()
    await client.shutdown()
    return [await client.get_job(job.id) for job in inserted]


async def invoices(client: awa.AsyncClient, **where: Any) -> list[awa.Job[Any]]:
    """Return the follow-ups."""
    return await client.list_jobs(kind="invoice", **where)


async def test_follow_ups_are_inserted_when_the_job_completes(client: awa.AsyncClient) -> None:
    async def handler(job: awa.Job[Order]) -> None:
        job.follow_up(Invoice(job.args.n), queue="billing", priority=1, tags=["paid"])
        job.follow_up(Invoice(100 + job.args.n))

    (order,) = await run(client, handler)
    assert order.state == "completed"
    (paid,) = await invoices(client, queue="billing")
    assert (paid.args, paid.priority, paid.tags) == ({"n": 0}, 1, ("paid",))
    (plain,) = await invoices(client, queue="default")
    assert plain.args == {"n": 100}


async def test_follow_up_uses_the_queue_of_its_task(client: awa.AsyncClient) -> None:
    @client.task(Invoice, queue="billing")
    async def bill(_job: awa.Job[Invoice]) -> None: ...

    async def handler(job: awa.Job[Order]) -> None:
        job.follow_up(Invoice(1))

    await run(client, handler)
    assert len(await invoices(client, queue="billing")) == 1


@pytest.mark.parametrize(
    "end", [awa.RetryAfter(60), awa.Snooze(60), awa.Cancel("no"), awa.TerminalError("no")]
)
async def test_job_that_does_not_complete_has_no_follow_ups(
    client: awa.AsyncClient, end: Any
) -> None:
    async def handler(job: awa.Job[Order]) -> Any:
        job.follow_up(Invoice(1))
        if isinstance(end, Exception):
            raise end
        return end

    (order,) = await run(client, handler)
    assert order.state != "completed"
    assert await invoices(client) == []


async def test_task_can_define_follow_ups_of_completion_and_failure(
    client: awa.AsyncClient,
) -> None:
    async def handler(job: awa.Job[Order]) -> None:
        if job.args.n == 1:
            raise awa.TerminalError("sold out")
        if job.args.n == 2:
            raise RuntimeError("the last attempt")

    def completed(job: awa.Job[Order]) -> object:
        return [Invoice(job.args.n), awa.FollowUp(Invoice(job.args.n), queue="archive")]

    def failed(job: awa.Job[Order]) -> object:
        return awa.FollowUp(Invoice(job.args.n), queue="apologies")

    orders = await run(client, handler, jobs=3, on_completed=completed, on_failed=failed)
    assert [order.state for order in orders] == ["completed", "failed", "failed"]
    assert [job.args for job in await invoices(client, queue="default")] == [{"n": 0}]
    assert [job.args for job in await invoices(client, queue="archive")] == [{"n": 0}]
    apologies = await invoices(client, queue="apologies")
    assert sorted(job.args["n"] for job in apologies) == [1, 2]


async def test_on_failed_is_not_called_for_an_attempt_that_is_retried(
    client: awa.AsyncClient,
) -> None:
    async def handler(_job: awa.Job[Order]) -> Any:
        return awa.RetryAfter(60)

    called: list[int] = []
    (order,) = await run(
        client, handler, max_attempts=3, on_failed=lambda job: called.append(job.id)
    )
    assert (order.state, order.attempt) == ("retryable", 1)
    assert called == []


async def test_job_fails_if_on_completed_raises(client: awa.AsyncClient) -> None:
    async def handler(_job: awa.Job[Order]) -> None: ...

    def broken(_job: awa.Job[Order]) -> object:
        raise KeyError("price")

    (order,) = await run(client, handler, on_completed=broken)
    assert order.state == "failed"
    assert re.match("on_completed .*'price'", order.errors[0]["error"])


async def test_refused_follow_up_does_not_repeat_the_handler(client: awa.AsyncClient) -> None:
    async def handler(_job: awa.Job[Order]) -> None: ...

    (order,) = await run(client, handler, max_attempts=3, on_completed=lambda _job: {"n": 1})
    assert (order.state, order.attempt) == ("failed", 1)


async def test_job_keeps_its_own_error_if_on_failed_raises(client: awa.AsyncClient) -> None:
    async def handler(_job: awa.Job[Order]) -> None:
        raise awa.TerminalError("sold out")

    def broken(_job: awa.Job[Order]) -> object:
        raise KeyError("address")

    (order,) = await run(client, handler, on_failed=broken)
    assert (order.state, order.errors[0]["error"]) == ("failed", "sold out")


async def test_follow_up_rejects_invalid_options_at_the_call(client: awa.AsyncClient) -> None:
    refused: list[awa.ValidationError] = []

    async def handler(job: awa.Job[Order]) -> None:
        with pytest.raises(awa.ValidationError) as no_kind:
            job.follow_up({"n": 1})
        with pytest.raises(awa.ValidationError) as no_priority:
            job.follow_up(Invoice(1), priority=9)
        refused.extend([no_kind.value, no_priority.value])

    await run(client, handler)
    assert [problem.fields[0].field for problem in refused] == ["kind", "priority"]
    assert await invoices(client) == []


async def test_job_cancelled_during_its_attempt_has_no_follow_ups(client: awa.AsyncClient) -> None:

    async def handler(job: awa.Job[Order]) -> None:
        job.follow_up(Invoice(1))
        async with client.connection() as conn:
            await conn.execute("SELECT awa.cancel_running(ARRAY[%s::bigint])", [job.id])

    (order,) = await run(client, handler)
    assert order.state == "cancelled"
    assert await invoices(client) == []


async def test_follow_up_is_inserted_once_if_the_result_of_the_commit_is_lost(
    client: awa.AsyncClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The transaction is committed, but the connection breaks, so the worker repeats it."""
    real, sent = finisher._send_endings, []

    async def lossy(*args: Any) -> tuple[set[int], dict[int, str]]:
        result = await real(*args)
        sent.append(result)
        if len(sent) == 1:
            raise DatabaseError("the connection was lost") from ConnectionResetError()
        return result

    monkeypatch.setattr(finisher, "_send_endings", lossy)

    async def handler(job: awa.Job[Order]) -> None:
        job.follow_up(Invoice(1))

    (order,) = await run(client, handler)
    assert order.state == "completed"
    assert len(sent) == 2
    assert len(await invoices(client)) == 1


async def test_job_does_not_complete_if_its_follow_up_cannot_be_stored(
    client: awa.AsyncClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The attempt then counts as failed, with the reason as its error."""

    async def unstorable(*_args: Any) -> None:
        raise DatabaseError("no such encoding") from pg.UntranslatableCharacter()

    monkeypatch.setattr(finisher, "insert_follow_ups", unstorable)

    async def handler(job: awa.Job[Order]) -> None:
        job.follow_up(Invoice(1))

    (order,) = await run(client, handler)
    assert order.state == "failed"
    assert "stored" in order.errors[0]["error"]
    assert await invoices(client) == []


@pytest.mark.parametrize("wrong", ["later", 5])
def test_task_rejects_an_on_completed_that_is_not_a_function(
    client: awa.AsyncClient, wrong: Any
) -> None:
    with pytest.raises(awa.ValidationError, match="on_completed"):
        client.task(Order, on_completed=wrong)(lambda _job: None)


async def test_on_failed_is_called_if_on_completed_raises_in_the_last_attempt(
    client: awa.AsyncClient,
) -> None:
    async def handler(_job: awa.Job[Order]) -> None: ...

    def broken(_job: awa.Job[Order]) -> object:
        raise KeyError("price")

    def failed(job: awa.Job[Order]) -> object:
        return Invoice(job.args.n)

    (order,) = await run(client, handler, on_completed=broken, on_failed=failed)
    assert order.state == "failed"
    assert [job.args for job in await invoices(client)] == [{"n": 0}]


@pytest.mark.parametrize("plain", [False, True])
@pytest.mark.parametrize(("attempts", "followed"), [(1, [{"n": 5}]), (2, [])])
async def test_on_failed_is_called_if_the_last_attempt_exceeds_its_deadline(
    *,
    client: awa.AsyncClient,
    plain: bool,
    attempts: int,
    followed: list[object],
) -> None:
    """The worker calls it, even if the handler is still running."""
    called: list[int] = []
    go_on = threading.Event()

    def failed(job: awa.Job[Order]) -> object:
        called.append(job.id)
        return Invoice(job.args.n)

    async def wait(job: awa.Job[Order]) -> None:
        job.follow_up(Invoice(99))
        await asyncio.Event().wait()

    def block(job: awa.Job[Order]) -> None:
        job.follow_up(Invoice(99))
        go_on.wait()

    client.task(Order, on_failed=failed)(block if plain else wait)
    job = await client.insert(Order(5), max_attempts=attempts)
    queue = {"queue": "default", "max_workers": 1, "deadline_seconds": 0.1}
    await client.start([queue], roles={"worker"})

    async def over() -> bool:
        return (await client.get_job(job.id)).state in {"failed", "retryable"}

    await eventually(over)
    go_on.set()
    await client.shutdown()
    assert [job.args for job in await invoices(client)] == followed
    assert called == ([job.id] if followed else [])
