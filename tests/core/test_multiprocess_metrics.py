"""Awa's metrics stay out of the folder of Prometheus's multiprocess mode."""

import prometheus_client
import pytest

from awa.core.telemetry import metrics

MODULE = """
import awa, prometheus_client

client = awa.AsyncClient()

@client.task(kind="sell")
async def sell():
    prometheus_client.Counter("sales", "Sales").inc()
"""


def test_command_works_before_the_folder_exists(start, tmp_path):
    assert start("migrate", PROMETHEUS_MULTIPROC_DIR=str(tmp_path / "missing")).end().code == 0


def test_worker_and_probe_leave_only_the_metrics_of_the_application(awa, start, tmp_path):
    (tmp_path / "shop.py").write_text(MODULE)
    (folder := tmp_path / "metrics").mkdir()
    awa("enqueue", "--kind", "sell")
    for words in (["run", "shop:client", "--burst"], ["check"]):
        start("worker", *words, PROMETHEUS_MULTIPROC_DIR=str(folder)).end()
    (file,) = folder.iterdir()
    assert b"sales_total" in file.read_bytes()
    assert b"awa_" not in file.read_bytes()


@pytest.mark.parametrize("labels", [{}, {"queue": "mail"}])
def test_samples_equal_those_of_the_library(monkeypatch, labels):
    def samples(registry):
        return [
            (family.name, family.type, *sample[:3])
            for family in registry.collect()
            for sample in family.samples
            if not sample.name.endswith("_created")
        ]

    def library(kind, name, **options):
        metric = kind(name, "", list(labels), registry=theirs, **options)
        return metric.labels(**labels) if labels else metric

    theirs = prometheus_client.CollectorRegistry()
    monkeypatch.setattr(metrics, "registry", prometheus_client.CollectorRegistry())
    buckets = metrics.DURATION_BUCKETS_S
    recorders = [
        library(prometheus_client.Counter, "c_total").inc,
        library(prometheus_client.Gauge, "g").set,
        library(prometheus_client.Histogram, "h_seconds", buckets=buckets).observe,
    ]
    own = [
        metrics.Counter("c_total", "", list(labels)).add,
        metrics.Gauge("g", "", list(labels)).set,
        metrics.Duration("h_seconds", "", list(labels)).observe,
    ]
    for value in (0, 0.0005, 0.003, 1, 99):
        for record, own_record in zip(recorders, own, strict=True):
            record(value)
            own_record(value, *labels.values())
    assert samples(metrics.registry) == samples(theirs)
