"""Counters, gauges and histograms for Prometheus and OpenTelemetry, under the same names.

`registry` contains the Prometheus metrics. `awa serve` exposes it at /metrics, and a program can
add it to its own with `prometheus_client.REGISTRY.register(awa.metrics_registry)`.

The values stay in this process's memory. With PROMETHEUS_MULTIPROC_DIR, the library's own metric
classes would write them to the application's folder, and leave a file for every process.
"""

from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from itertools import accumulate
from threading import Lock
from time import monotonic
from typing import Literal, NamedTuple, TypeAlias

import prometheus_client
from opentelemetry import metrics as otel
from prometheus_client.core import HistogramMetricFamily, Metric
from prometheus_client.registry import Collector

registry: prometheus_client.CollectorRegistry = prometheus_client.CollectorRegistry(
    auto_describe=True
)
_meter = otel.get_meter("awa")

# In seconds. A claim takes about 1 ms, a chunk of a batch operation about 100 ms.
DURATION_BUCKETS_S = (0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1, 2, 5, 10)
_BOUNDS = (*(str(float(bound)) for bound in DURATION_BUCKETS_S), "+Inf")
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
                if not sample.name.endswith("_created")  # such times can't be added up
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


class _Values(Collector):
    """A metric with a number for each combination of its labels' values."""

    def __init__(self, name: str, about: str, labels: Sequence[str], kind: str) -> None:
        self.name = name
        self._name = name.removesuffix("_total")
        self._documentation = about
        self._labelnames = tuple(labels)
        self._type = kind
        self._values: dict[tuple[str, ...], float] = {} if labels else {(): 0.0}
        registry.register(self)

    def collect(self) -> Iterator[Metric]:
        """Yield the metric for Prometheus."""
        metric = Metric(self._name, self._documentation, self._type)
        for labels, value in self._samples():
            metric.add_sample(self.name, labels, value)
        yield metric

    def _observe(self, _: otel.CallbackOptions) -> list[otel.Observation]:
        return [otel.Observation(value, labels) for labels, value in self._samples()]

    def _samples(self) -> Iterator[tuple[dict[str, str], float]]:
        for values, value in self._values.copy().items():  # other threads may change them
            yield dict(zip(self._labelnames, map(str, values), strict=True)), float(value)


class Counter(_Values):
    """A total that only increases. Its name ends with `_total`."""

    def __init__(self, name: str, about: str, labels: Sequence[str] = ()) -> None:
        super().__init__(name, about, labels, "counter")
        self._lock = Lock()
        _meter.create_observable_counter(name.removesuffix("_total"), [self._observe], "", about)

    def add(self, amount: float, *values: str) -> None:
        """Add `amount`, with a value for each label in order."""
        if amount > 0:
            with self._lock:
                self._values[values] = self._values.get(values, 0.0) + amount

    def begin(self, *values: str) -> None:
        """Report these labels with 0. Prometheus can't see an increase from nothing to 1."""
        self._values.setdefault(values, 0.0)


def has_opentelemetry() -> bool:
    """Return whether the program has set a meter provider that isn't one of the API's dummies."""
    return not type(otel.get_meter_provider()).__module__.startswith(otel.__name__)


class Gauge(_Values):
    """A value that can go up and down, such as the number of running jobs.

    `across` tells a supervisor how to combine the values of its processes. "database" means that
    the value describes the database, so that one process is enough.
    """

    def __init__(
        self, name: str, about: str, labels: Sequence[str] = (), *, across: Across = "sum"
    ) -> None:
        super().__init__(name, about, labels, "gauge")
        _across[name] = across
        # The values that describe a database, by its name and their labels, and when each was set.
        self._readings: dict[str, dict[tuple[str, ...], tuple[float, float]]] = {}
        _meter.create_observable_gauge(name, [self._observe], "", about)

    def set(self, value: float, *values: str) -> None:
        """Set the value, with a value for each label in order."""
        if captured := _captured.get():
            families, database = captured
            labels = dict(zip(self._labelnames, values, strict=True), database=database)
            family = Family(self.name, self._documentation, "gauge", "database", [])
            families.setdefault(self.name, family).samples.append((self.name, labels, value))
            return
        self._values[values] = value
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
        self._values.clear()
        self._readings.pop(_database(), None)
        for labels, value in values.items():
            self.set(value, *labels)

    def _observe(self, _: otel.CallbackOptions) -> list[otel.Observation]:
        if _across[self.name] != "database":
            return super()._observe(_)
        # Copies, because the exporter calls this in a thread of its own.
        return [
            otel.Observation(
                value,
                dict(zip(self._labelnames, values, strict=True))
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


class Duration(Collector):
    """A histogram of durations in seconds. Its name ends with `_seconds`."""

    _type = "histogram"

    def __init__(self, name: str, about: str, labels: Sequence[str] = ()) -> None:
        self._name = name
        self._documentation = about
        self._labelnames = tuple(labels)
        self._lock = Lock()
        # By the labels' values: the count of each bucket, followed by the sum.
        self._values: dict[tuple[str, ...], list[float]] = {} if labels else {(): _no_durations()}
        registry.register(self)
        try:
            self._otel = _meter.create_histogram(
                name, "s", about, explicit_bucket_boundaries_advisory=DURATION_BUCKETS_S
            )
        except TypeError:  # before OpenTelemetry 1.30, only the application can choose buckets
            self._otel = _meter.create_histogram(name, "s", about)

    def observe(self, seconds: float, *values: str) -> None:
        """Record a duration, with a value for each label in order."""
        self._otel.record(seconds, dict(zip(self._labelnames, values, strict=True)))
        with self._lock:
            numbers = self._values.get(values) or self._values.setdefault(values, _no_durations())
            numbers[bisect_left(DURATION_BUCKETS_S, seconds)] += 1
            numbers[-1] += seconds

    def collect(self) -> Iterator[Metric]:
        """Yield the metric for Prometheus."""
        metric = HistogramMetricFamily(self._name, self._documentation, labels=self._labelnames)
        for values, (*counts, sum_s) in self._values.copy().items():
            metric.add_metric(values, list(zip(_BOUNDS, accumulate(counts), strict=True)), sum_s)
        yield metric


def _no_durations() -> list[float]:
    return [0.0] * (len(_BOUNDS) + 1)
