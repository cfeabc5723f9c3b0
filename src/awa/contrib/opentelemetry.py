"""OpenTelemetry traces that lead from the enqueueing request into the job.

Names and attributes of the spans follow the semantic conventions for messaging.
"""

from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from typing import Any

from opentelemetry import context, propagate, trace
from opentelemetry.trace import Span, SpanKind

from awa.apps.client.blocking import Client
from awa.apps.client.client import AsyncClient
from awa.apps.worker.support.exceptions import error_in
from awa.core.errors import text_of
from awa.core.job import Job
from awa.core.options import Options
from awa.core.outcome import RetryAfter, decision_in
from awa.core.tasks.task import CallNext
from awa.core.telemetry import tracing


def instrument(
    client: AsyncClient | Client, *, tracer_provider: trace.TracerProvider | None = None
) -> None:
    """Create OpenTelemetry spans for a client's handlers, and for all inserts in this process.

    Args:
        client: The client whose handlers to trace.
        tracer_provider: The provider to use. Defaults to the global tracer provider.
    """
    uninstrument(client)
    tracer = _Tracer(trace.get_tracer("awa", tracer_provider=tracer_provider))
    _middleware(client).insert(0, tracer)
    tracing.use_spans(tracer.produce)
    tracing.step = tracer.step


def uninstrument(client: AsyncClient | Client) -> None:
    """Stop creating spans for a client's handlers, and for inserts in this process.

    Args:
        client: The client that was passed to `instrument`.
    """
    middleware = _middleware(client)
    middleware[:] = [layer for layer in middleware if not isinstance(layer, _Tracer)]
    tracing.use_spans(tracing.untraced)
    tracing.step = nullcontext


def _middleware(client: AsyncClient | Client) -> list[Any]:
    return (client.aio if isinstance(client, Client) else client).tasks.middleware


class _Tracer:
    def __init__(self, tracer: trace.Tracer) -> None:
        self._tracer = tracer

    @contextmanager
    def produce(self, operation: str, options: Sequence[Options], jobs: int) -> Iterator[Span]:
        """Open a producer span, and add its context to the metadata in `options`."""
        queues = {job_options["queue"] for job_options in options}
        queue = queues.pop() if len(queues) == 1 else None
        about = {"awa.job.kind": options[0]["kind"]} if len(options) == 1 else {}
        if jobs != 1:
            about["messaging.batch.message_count"] = jobs
        with self._span(operation, queue, about, kind=SpanKind.PRODUCER) as span:
            carrier: dict[str, Any] = {}
            propagate.inject(carrier)
            if carrier:
                stored = {tracing.KEY: carrier if jobs == 1 else carrier | {"batch": True}}
                for job_options in options:
                    job_options["metadata"] = job_options.get("metadata", {}) | stored
            yield span

    def step(self, key: str) -> AbstractContextManager[Span]:
        """Open a span for an inline step of a workflow."""
        name = key.rpartition("/")[2].rpartition("#")[0]
        return self._tracer.start_as_current_span(f"step {name}", attributes={"awa.step": key})

    async def __call__(self, job: Job[Any], call_next: CallNext) -> object:
        """Run an attempt in a consumer span."""
        carrier = tracing.context_in(job.metadata)
        parent = propagate.extract({k: v for k, v in carrier.items() if isinstance(v, str)})
        producer = trace.get_current_span(parent).get_span_context()
        if carrier.get("batch"):  # one trace with thousands of jobs would be unusable
            parent = trace.set_span_in_context(trace.INVALID_SPAN, parent)
        about = {
            tracing.MESSAGE_ID: str(job.id),
            "awa.job.kind": job.kind,
            "awa.job.attempt": job.attempt,
        }
        links = [trace.Link(producer)] if producer.is_valid else []
        token = context.attach(parent)
        try:
            with self._span(
                "process", job.queue, about, kind=SpanKind.CONSUMER, links=links
            ) as span:
                result: object = None
                try:
                    result = await call_next(job)
                except Exception as problem:
                    result = problem
                    raise
                finally:
                    is_last = job.attempt >= job.max_attempts
                    if is_last and isinstance(decision_in(result), RetryAfter):
                        span.set_attribute("error.type", "RetryAfter")
                        span.set_status(trace.StatusCode.ERROR, "no attempt is left")
                return result
        finally:
            context.detach(token)

    @contextmanager
    def _span(
        self, operation: str, queue: str | None, about: dict[str, Any], **options: Any
    ) -> Iterator[Span]:
        about |= {
            "messaging.system": "awa",
            "messaging.operation.name": operation,
            "messaging.operation.type": operation,
        }
        if queue is not None:
            about["messaging.destination.name"] = queue
        name = operation if queue is None else f"{operation} {queue}"
        span = self._tracer.start_span(name, attributes=about, **options)
        with trace.use_span(
            span, end_on_exit=True, record_exception=False, set_status_on_exception=False
        ):
            try:
                yield span
            except BaseException as raised:  # also the cancellation at a deadline
                if (problem := error_in(raised)) is not None:
                    if isinstance(problem, Exception):
                        span.record_exception(problem)
                    span.set_attribute("error.type", type(problem).__qualname__)
                    span.set_status(trace.StatusCode.ERROR, text_of(problem))
                raise
