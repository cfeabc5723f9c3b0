"""Counters, gauges and histograms for Prometheus and OpenTelemetry, under the same names.

`registry` contains the Prometheus metrics. `awa serve` exposes it at /metrics, and a program can
add it to its own with `prometheus_client.REGISTRY.register(awa.metrics_registry)`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from functools import cache
from time import monotonic
from typing import Literal, NamedTuple, TypeAlias

import prometheus_client
from opentelemetry import metrics as otel
from prometheus_client.core import Metric
from prometheus_client.registry import Collector

registry: prometheus_client.CollectorRegistry = prometheus_client.CollectorRegistry(
    auto_describe=True
)
_meter = otel.get_meter("awa")

# In seconds. A claim takes about 1 ms, a chunk of a batch operation about 100 ms.
DURATION_BUCKETS_S = (0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1, 2, 5, 10)
# Older readings aren't sent to OpenTelemetry, because another process has become the leader.
READING_MAX_AGE_S = 60.0


Across: TypeAlias = Literal["sum", "min", "max", "database"]
_across: dict[str, Across] = {}


class Family(NamedTuple):
    """A metric with its samples (name, labels, value), as one process sends it to another."""

    name: str
    about: str
    type: str
    across: Across
    samples: list[tuple[str, dict[str, str], float]]


def read_metrics(*, of_database: bool = False) -> list[Family]:
    """Return the metrics of this process, or those that describe the database."""
    return [
        Family(
            metric.name,
            metric.documentation,
            metric.type,
            _across.get(metric.name, "sum"),
            [
                (sample.name, sample.labels, sample.value)
                for sample in metric.samples
                if not sample.name.endswith("_created")
            ],
        )
        for metric in registry.collect()
        if (_across.get(metric.name) == "database") is of_database
    ]


def metrics_text(families: Sequence[Family]) -> bytes:
    """Return metrics in Prometheus's text format."""
    collected = prometheus_client.CollectorRegistry()
    collected.register(_Collected(families))
    return prometheus_client.generate_latest(collected)


class _Collected(Collector):
    def __init__(self, families: Sequence[Family]) -> None:
        self._families = families

    def collect(self) -> Iterator[Metric]:
        for family in self._families:
            metric = Metric(family.name, family.about, family.type)
            for name, labels, value in family.samples:
                metric.add_sample(name, labels, value)
            yield metric


_captured: ContextVar[tuple[dict[str, Family], str] | None] = ContextVar("gauges", default=None)


@contextmanager
def capturing(families: dict[str, Family], database: str) -> Iterator[None]:
    """Add the gauges that this task sets to `families`, with the label `database`.

    In the registry, the databases of a fleet would overwrite each other's values.
    """
    token = _captured.set((families, database))
    try:
        yield
    finally:
        _captured.reset(token)


# Set in the tasks that serve one database of a fleet: its name, and the values that all databases
# have set, by gauge and database.
MEMBER_GAUGES: ContextVar[tuple[str, dict[str, dict[str, float]]]] = ContextVar("member_gauges")


class Counter:
    """A total that only increases. Its name ends with `_total`."""

    def __init__(self, name: str, about: str, labels: Sequence[str] = ()) -> None:
        self._prometheus = prometheus_client.Counter(name, about, labels, registry=registry)
        self._child = cache(self._prometheus.labels)
        _meter.create_observable_counter(name.removesuffix("_total"), [self._observe], "", about)

    def add(self, amount: float, *values: str) -> None:
        """Add `amount`, with a value for each label in order."""
        if amount <= 0:
            return
        (self._child(*values) if values else self._prometheus).inc(amount)

    def begin(self, *values: str) -> None:
        """Report these labels with 0. Prometheus can't see an increase from nothing to 1."""
        self._prometheus.labels(*values)

    def _observe(self, _: otel.CallbackOptions) -> list[otel.Observation]:
        return _observations(self._prometheus)


def _observations(metric: Collector) -> list[otel.Observation]:
    """Return the samples of a Prometheus metric for OpenTelemetry."""
    return [
        otel.Observation(sample.value, sample.labels)
        for family in metric.collect()
        for sample in family.samples
        if not sample.name.endswith("_created")
    ]


def has_opentelemetry() -> bool:
    """Return whether the program has set a meter provider that isn't one of the API's dummies."""
    return not type(otel.get_meter_provider()).__module__.startswith(otel.__name__)


class Gauge:
    """A value that can go up and down, such as the number of running jobs.

    `across` tells a supervisor how to combine the values of its processes. "database" means that
    the value describes the database, so that one process is enough.
    """

    def __init__(
        self, name: str, about: str, labels: Sequence[str] = (), *, across: Across = "sum"
    ) -> None:
        self.name = name
        self._labels = tuple(labels)
        self._about = about
        _across[name] = across
        self._prometheus = prometheus_client.Gauge(name, about, labels, registry=registry)
        # The values that describe a database, by its name and their labels, and when each was set.
        self._readings: dict[str, dict[tuple[str, ...], tuple[float, float]]] = {}
        _meter.create_observable_gauge(name, [self._observe], "", about)

    def set(self, value: float, *values: str) -> None:
        """Set the value, with a value for each label in order."""
        if captured := _captured.get():
            families, database = captured
            labels = dict(zip(self._labels, values, strict=True), database=database)
            family = Family(self.name, self._about, "gauge", "database", [])
            families.setdefault(self.name, family).samples.append((self.name, labels, value))
            return
        (self._prometheus.labels(*values) if values else self._prometheus).set(value)
        if _across[self.name] == "database":
            self._readings.setdefault(_database(), {})[values] = value, monotonic()

    def set_combined(self, value: float, combine: Callable[[Iterable[float]], float]) -> None:
        """Set the value. In a fleet, combine it with the values of the other databases."""
        if member := MEMBER_GAUGES.get(None):
            database, gauges = member
            values = gauges.setdefault(self.name, {})
            values[database] = value
            value = combine(values.values())
        self.set(value)

    def replace(self, values: Mapping[tuple[str, ...], float]) -> None:
        """Set the values by labels, and remove all others."""
        self._prometheus.clear()
        self._readings.pop(_database(), None)
        for labels, value in values.items():
            self.set(value, *labels)

    def _observe(self, _: otel.CallbackOptions) -> list[otel.Observation]:
        if _across[self.name] != "database":
            return _observations(self._prometheus)
        # Copies, because the exporter calls this in a thread of its own.
        return [
            otel.Observation(
                value,
                dict(zip(self._labels, values, strict=True))
                | ({"database": database} if database else {}),
            )
            for database, readings in self._readings.copy().items()
            for values, (value, at_s) in readings.copy().items()
            if monotonic() - at_s < READING_MAX_AGE_S
        ]


def _database() -> str:
    """Return the name of the fleet's database that this task serves, or an empty string."""
    member = MEMBER_GAUGES.get(None)
    return member[0] if member else ""


class Duration:
    """A histogram of durations in seconds. Its name ends with `_seconds`."""

    def __init__(self, name: str, about: str, labels: Sequence[str] = ()) -> None:
        self._labels = tuple(labels)
        self._prometheus = prometheus_client.Histogram(
            name, about, labels, registry=registry, buckets=DURATION_BUCKETS_S
        )
        self._child = cache(self._prometheus.labels)
        try:
            self._otel = _meter.create_histogram(
                name, "s", about, explicit_bucket_boundaries_advisory=DURATION_BUCKETS_S
            )
        except TypeError:  # before OpenTelemetry 1.30, only the application can choose buckets
            self._otel = _meter.create_histogram(name, "s", about)

    def observe(self, seconds: float, *values: str) -> None:
        """Record a duration, with a value for each label in order."""
        (self._child(*values) if values else self._prometheus).observe(seconds)
        self._otel.record(seconds, dict(zip(self._labels, values, strict=True)))
