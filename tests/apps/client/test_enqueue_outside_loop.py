"""`enqueue` of a blocking client's task stores its job, although blocking code can't await it."""

import asyncio
import inspect
import threading

import pytest

import awa


def note(number: int) -> None: ...


@pytest.fixture
def producer(database_url):
    with awa.Client(database_url) as client:
        yield client


def numbers(producer):
    return sorted(job.args["number"] for job in producer.list_jobs())


def test_jobs_are_stored_without_await(producer):
    task = producer.task(note)
    assert task.enqueue(1).args == {"number": 1}
    task.enqueue_many([(2,), (3,)])
    with producer.transaction() as tx:
        task.options(connection=tx).enqueue(4)
        assert numbers(producer) == [1, 2, 3]
    assert numbers(producer) == [1, 2, 3, 4]


def test_invalid_call_raises_without_await(producer):
    with pytest.raises(awa.ValidationError):
        producer.task(note).enqueue("one")


def test_awaited_call_stores_one_job(producer):
    task = producer.task(note)

    async def awaiting(earlier):
        return [await earlier, await task.enqueue(3)]

    jobs = [asyncio.run(task.enqueue(1)), *asyncio.run(awaiting(task.enqueue(2)))]
    assert [type(job) for job in jobs] == [awa.Job] * 3
    assert numbers(producer) == [1, 2, 3]


def test_frameworks_see_an_async_function(producer):
    enqueue = producer.task(note).enqueue
    assert inspect.iscoroutinefunction(enqueue)
    assert enqueue.__name__ == "enqueue"


def test_task_of_an_async_client_waits_for_its_event_loop(database_url, producer):
    awa.AsyncClient(database_url).task(note).enqueue(1).close()
    assert numbers(producer) == []


def test_blocking_calls_see_a_thread_local_scope(producer, monkeypatch):
    monkeypatch.setattr("awa.core.context.hooks", [])
    request = threading.local()
    awa.before_enqueue(lambda: {"tenant": getattr(request, "tenant", None)}, scope=["tenant"])
    task = producer.task(note, unique_opts={})
    request.tenant = "acme"
    job = task.enqueue(1)
    assert producer.cancel_by_unique_key(task.draft(1)).id == job.id


def test_returned_value_can_be_used_as_the_job(producer):
    task = producer.task(note)
    job, many = task.enqueue(1), task.enqueue_many([(2,), (3,)])
    assert [each.id for each in many] == [many[0].id, many[len(many) - 1].id]
    assert producer.cancel(job).state == "cancelled"
    assert repr(job).startswith("Job")
