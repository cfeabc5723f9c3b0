"""Combine the metrics of the worker processes for one scrape."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from operator import add
from typing import Final

from awa.core.telemetry.metrics import Across, Counter, Family, Gauge, metrics_text, read_metrics

_OWN_PREFIX: Final = "awa_worker_"
_COMBINE: Final[Mapping[Across, Callable[[float, float], float]]] = {
    "sum": add,
    "min": min,
    "max": max,
    "database": max,
}
_CUMULATIVE: Final = ("counter", "histogram", "summary")

PROCESSES = Gauge("awa_worker_processes", "Worker processes that are running")
REPLACED = Counter(
    "awa_worker_processes_replaced_total",
    "Worker processes that were replaced, by reason (crashed, blocked, lost_slots, "
    "abandoned_threads, stopped)",
    ["reason"],
)
for _reason in ("crashed", "blocked", "lost_slots", "abandoned_threads", "stopped"):
    REPLACED.begin(_reason)
RECYCLED = Counter(
    "awa_worker_processes_recycled_total",
    "Worker processes that were recycled, by reason (max_jobs, max_memory, suspect)",
    ["reason"],
)


class Totals:
    """The metrics of all worker processes, including the counts of those that have ended."""

    def __init__(self) -> None:
        self._ended: list[Family] = []

    def keep(self, families: Iterable[Family]) -> None:
        """Keep the counts of a process that has ended, so that totals never decrease."""
        counts = [family for family in families if family.type in _CUMULATIVE]
        self._ended = combine([self._ended, counts])

    def text(self, processes: Iterable[Sequence[Family]]) -> bytes:
        """Return the sum of all processes in Prometheus's text format."""
        own = [family for family in read_metrics() if family.name.startswith(_OWN_PREFIX)]
        return metrics_text(combine([own, *processes, self._ended]))


def combine(processes: Iterable[Sequence[Family]]) -> list[Family]:
    """Combine the metrics of several processes, each in its own way."""
    by_name: dict[str, Family] = {}
    values: dict[str, dict[tuple[str, tuple[tuple[str, str], ...]], float]] = {}
    for family in (family for families in processes for family in families):
        by_name.setdefault(family.name, family)
        merged = values.setdefault(family.name, {})
        for name, labels, value in family.samples:
            key = name, tuple(labels.items())
            previous = merged.get(key)
            merged[key] = value if previous is None else _COMBINE[family.across](previous, value)
    return [
        family._replace(
            samples=[(name, dict(labels), value) for (name, labels), value in values[key].items()]
        )
        for key, family in by_name.items()
    ]
