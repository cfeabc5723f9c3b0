"""Traces lead from the request into the job, with the real SDK."""

from collections.abc import AsyncIterator
from typing import Any

import psycopg
import pytest
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from opentelemetry.trace import SpanKind

import awa
from awa.contrib.opentelemetry import instrument, uninstrument
from awa.testing import drain, run_job, use_database
from tests.fixtures.process_tasks import Square, square

client, exporter, provider = awa.AsyncClient(), InMemorySpanExporter(), TracerProvider()
provider.add_span_processor(SimpleSpanProcessor(exporter))
tracer = provider.get_tracer("shop")


@client.task(queue="math")
def divide(by: int) -> float:
    with tracer.start_as_current_span("inside"):
        return 1 / by


@client.task(on_completed=lambda job: divide.draft(1))
async def first(job: awa.Job) -> None:
    job.follow_up(divide.draft(2))


@client.task(max_attempts=2)
async def busy() -> awa.RetryAfter:
    return awa.RetryAfter(0)


@client.task(max_attempts=2)
async def raises_busy() -> None:
    raise awa.RetryAfter(0)


@pytest.fixture(autouse=True)
async def traced(database_url: str) -> AsyncIterator[None]:
    exporter.clear()
    for _ in range(2):  # the second call must not double the spans
        instrument(client, tracer_provider=provider)
    async with use_database(client, database_url):
        yield
    uninstrument(client)


def spans(name: str) -> list[Any]:
    return [span for span in exporter.get_finished_spans() if span.name == name]


@pytest.mark.parametrize("way", ["async", "blocking", "bridge"])
async def test_job_continues_the_trace_of_the_request(way: str, database_url: str) -> None:
    with tracer.start_as_current_span("request"), psycopg.connect(database_url) as conn:
        task = divide.options(metadata={"own": 1}, connection=conn if way == "bridge" else None)
        job = await task.enqueue(1) if way == "async" else task.enqueue_sync(1)
    (ran,) = await drain(client)
    [request], [send], [process], [inside] = map(
        spans, ["request", "send math", "process math", "inside"]
    )
    for parent, child in (request, send), (send, process), (process, inside):
        assert child.parent.span_id == parent.context.span_id
    assert (send.kind, process.kind) == (SpanKind.PRODUCER, SpanKind.CONSUMER)
    assert {span.attributes["messaging.message.id"] for span in (send, process)} == {str(job.id)}
    assert ran.job.metadata["own"] == 1


@pytest.mark.parametrize(("queue", "name"), [(None, "send math"), ("default", "send")])
async def test_jobs_of_a_batch_start_linked_traces(queue: str | None, name: str) -> None:
    await divide.enqueue_many([divide.draft(1), divide.options(queue=queue).draft(2)])
    await drain(client)
    (send,) = spans(name)
    assert send.attributes["messaging.batch.message_count"] == 2
    jobs = spans("process math") + spans("process default")
    assert [(j.parent, j.links[0].context.span_id) for j in jobs] == [
        (None, send.context.span_id)
    ] * 2


async def test_follow_ups_stay_in_the_trace() -> None:
    await first.enqueue()
    assert len(await drain(client)) == 3
    assert len({span.context.trace_id for span in exporter.get_finished_spans()}) == 1


@pytest.mark.parametrize("stored", [None, "text", {"traceparent": 7}])
async def test_job_without_a_valid_context_has_its_own_trace_with_its_error(stored: object) -> None:
    uninstrument(client)
    await divide.options(metadata={"_awa_trace": stored}, max_attempts=1).enqueue(0)
    instrument(client, tracer_provider=provider)
    with tracer.start_as_current_span("start of the worker"):
        await drain(client)
    (span,) = spans("process math")
    assert (span.parent, span.status.is_ok) == (None, False)
    assert span.attributes["error.type"] == "ZeroDivisionError"


async def test_follow_ups_of_a_process_stay_in_the_trace(database_url: str) -> None:
    async with awa.AsyncClient(database_url) as worker:
        instrument(worker, tracer_provider=provider)
        worker.task(Square, executor="process")(square)
        await worker.start(["default"], roles=["worker"])
        await worker.result(await worker.insert(Square(2)))
    (process,) = spans("process default")
    assert [span.parent.span_id for span in spans("create other")] == [process.context.span_id] * 2


@pytest.mark.parametrize("task", [busy, raises_busy], ids=["returned", "raised"])
async def test_retry_after_is_an_error_only_in_the_last_attempt(task: Any) -> None:
    for attempt in 1, 2:
        await run_job(client, task.draft(), attempt=attempt, reraise=False)
    seen = [(s.status.is_ok, s.attributes.get("error.type")) for s in spans("process default")]
    assert seen == [(True, None), (False, "RetryAfter")]
