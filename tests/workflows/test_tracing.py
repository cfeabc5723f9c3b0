"""One trace runs through all steps of a workflow."""

import pytest
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

import awa
from awa.contrib.opentelemetry import instrument, uninstrument
from awa.testing import drain

pytestmark = [pytest.mark.server]


@pytest.mark.parametrize("is_enqueue_traced", [True, False])
async def test_attempts_steps_and_descendants_share_a_trace(client, is_enqueue_traced):
    provider, exporter = TracerProvider(), InMemorySpanExporter()
    provider.add_span_processor(SimpleSpanProcessor(exporter))

    @client.task
    async def pack(item: int) -> None: ...

    @client.workflow
    async def ship() -> None:
        await awa.gather(pack.run(item) for item in range(3))

    @client.workflow
    async def fulfil() -> None:
        await awa.step(abs, 1)
        await ship.run()
        await awa.receive("approved")
        await awa.step(abs, 2)

    if is_enqueue_traced:
        instrument(client, tracer_provider=provider)
    try:
        job = await fulfil.enqueue()
        instrument(client, tracer_provider=provider)
        await drain(client, reraise=True)
        await client.signal(job, "approved")
        await drain(client, reraise=True)
    finally:
        uninstrument(client)
    spans = exporter.get_finished_spans()
    assert [span.attributes.get("awa.job.kind") for span in spans].count("pack") >= 3
    assert [span.name for span in spans].count("step abs") == 2
    assert len({span.context.trace_id for span in spans}) == 1
    assert all(span.status.is_ok for span in spans)
