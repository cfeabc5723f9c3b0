"""Workflows run behind PgBouncer, in a fleet, with the blocking client and with tracing."""

import psycopg
import pytest
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

import awa
from awa.contrib.opentelemetry import instrument, uninstrument
from awa.testing import drain
from tests.pooler.conftest import pooler


async def database_name(tx: awa.Transaction) -> str:
    return (await tx.fetch_one("SELECT current_database() AS name"))["name"]


def define(client):
    """Return a workflow that uses every kind of call."""

    @client.task
    def double(n: int) -> int:
        return 2 * n

    @client.workflow
    async def flow(signals: int = 1):
        numbers = [await awa.receive("number", int) for _ in range(signals)]
        await awa.sleep(0)
        return await awa.step(database_name), await awa.gather(map(double.run, [1, *numbers]))

    return flow


async def test_behind_a_pooler(database_url):
    with pooler(database_url) as url:
        async with awa.AsyncClient(url) as client:
            jobs = await define(client).enqueue_many([()] * 10)
            await client.start([("default", 10)])
            for job in jobs:
                await client.signal(job, "number", job.id)
            for job in jobs:
                assert (await client.result(job, timeout=60))[1] == [2, 2 * job.id]


async def test_in_a_fleet_a_workflow_stays_in_its_database(database_url, second_url):
    urls = {"eu": database_url, "us": second_url}
    async with awa.Fleet(urls, settings=awa.Settings(fleet_timeout_s=60)) as fleet:
        await fleet.migrate()
        flow = define(fleet)
        await fleet.start(["default"])
        for name, url in urls.items():
            job = await flow.options(database=name).enqueue()
            await fleet.signal(job.id, "number", 4)
            database, numbers = await fleet.result(job, timeout=60)
            assert (database in url, numbers) == (True, [2, 8])
            assert len(await fleet[name].list_jobs()) == 3


def test_with_the_blocking_client(database_url):
    with awa.Client(database_url) as client, psycopg.connect(database_url) as conn:
        job = define(client).enqueue_sync(3)
        client.signal(job, "number", 2)
        with client.transaction() as tx:
            client.signal(job, "number", 3, connection=tx)
        client.signal(job, "number", 0, connection=conn)
        conn.rollback()
        with pytest.raises(awa.NotFound):
            client.signal(10**9, "number", connection=conn)
        client.signal(job, "number", 4, connection=conn)
        conn.commit()
        client.start(["default"])
        assert client.result(job, timeout=60)[1] == [2, 4, 6, 8]


@pytest.mark.parametrize("traced_enqueue", [True, False])
async def test_all_steps_are_in_one_trace(client, traced_enqueue):
    exporter, provider = InMemorySpanExporter(), TracerProvider()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    flow = define(client)
    job = None if traced_enqueue else await flow.enqueue()
    instrument(client, tracer_provider=provider)
    try:
        job = job or await flow.enqueue()
        await drain(client)
        await client.signal(job, "number", 2)
        await drain(client, reraise=True)
    finally:
        uninstrument(client)
    spans = exporter.get_finished_spans()
    assert len({span.context.trace_id for span in spans}) == 1
    assert all(span.status.is_ok for span in spans)
    kinds = [span.attributes["awa.job.kind"] for span in spans if span.name == "process default"]
    assert kinds == ["flow", "flow", "double", "double", "flow"]
    assert "step database_name" in {span.name for span in spans}


async def test_signal_in_sql_names_what_is_wrong(client, conn):
    job = await define(client).enqueue()
    await client.cancel(job.id)
    for job_id, name, text in [
        (job.id, "number", "is cancelled and receives no signals"),
        (10**9, "number", "does not exist"),
        (job.id, "", "1 to 200 characters"),
    ]:
        with pytest.raises(psycopg.Error, match=text):
            await conn.execute("SELECT awa.signal(%s, %s)", [job_id, name])
