"""OpenTelemetry gets the metrics of Prometheus, also if nobody scrapes them."""

import json
import subprocess
import sys
from contextvars import Context
from importlib.metadata import version

from packaging.version import Version

from awa.core.telemetry import metrics

# A meter provider can be set only once in a process.
PROGRAM = """
import asyncio, json, sys
import psycopg
from opentelemetry import metrics
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import InMemoryMetricReader
from awa.core.engine.observing.metrics import claimed
from awa.core.telemetry.metrics import read_metrics
from tests.fixtures.maintenance_tasks import maintenance_task

async def main():
    async with await psycopg.AsyncConnection.connect(sys.argv[1]) as conn:
        await conn.execute("SELECT awa.enqueue('a')")
        await conn.commit()
        settings = "SELECT array_agg(setting ORDER BY name) FROM pg_settings"
        before = await (await conn.execute(settings)).fetchone()
        await maintenance_task("gauges")(conn)
        assert await (await conn.execute(settings)).fetchone() == before

reader = InMemoryMetricReader()
metrics.set_meter_provider(MeterProvider([reader]))
claimed("default", 3, 0.0015)
asyncio.run(main())
reader.get_metrics_data()  # the second export must have everything, too
(scope,) = json.loads(reader.get_metrics_data().to_json())["resource_metrics"][0]["scope_metrics"]
scraped = [*read_metrics(), *read_metrics(of_database=True)]
print(json.dumps([
    {metric["name"]: metric["data"]["data_points"] for metric in scope["metrics"]},
    [one.name for one in scraped if one.samples and one.type != "histogram"],
]))
"""


def test_exports_have_all_counters_and_gauges_and_the_same_buckets(database_url, pytestconfig):
    command = [sys.executable, "-c", PROGRAM, database_url]
    exported, scraped = json.loads(subprocess.check_output(command, cwd=pytestconfig.rootpath))
    assert set(scraped) <= set(exported)
    for name, value in {"awa_queue_available_jobs": 1, "awa_jobs_claimed": 3}.items():
        (point,) = exported[name]
        assert (point["attributes"], point["value"]) == ({"queue": "default"}, value)
    (claims,) = exported["awa_claim_duration_seconds"]
    assert (claims["count"], claims["sum"]) == (1, 0.0015)
    if Version(version("opentelemetry-api")) >= Version("1.30"):
        assert claims["explicit_bounds"] == list(metrics.DURATION_BUCKETS_S)
        assert claims["bucket_counts"][2] == 1


def test_values_of_a_database_are_labelled_in_a_fleet_and_expire(monkeypatch):
    def set_in(database, values):
        metrics.MEMBER_GAUGES.set((database, {}))
        gauge.replace(values)

    def exported():
        return {(*one.attributes.values(), one.value) for one in gauge._observe(None)}

    monkeypatch.setattr(metrics, "registry", type(metrics.registry)())
    gauge = metrics.Gauge("awa_example", "", ["queue"], across="database")
    Context().run(set_in, "eu", {("deleted",): 1})
    Context().run(set_in, "us", {("mail",): 2})
    Context().run(set_in, "eu", {("mail",): 3})
    assert exported() == {("mail", "us", 2), ("mail", "eu", 3)}
    monkeypatch.setattr(metrics, "READING_MAX_AGE_S", 0)
    assert exported() == set()
