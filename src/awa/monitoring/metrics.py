"""The metrics that describe the whole database. Every process that reads them reports the same."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any, Final

from awa import queues
from awa.core.db.run import Row
from awa.core.engine.statistics import percentile_ms
from awa.core.metrics import Gauge

QUANTILES: Final = (0.5, 0.95, 0.99)

_available = Gauge(
    "awa_queue_available_jobs",
    "Jobs that are ready to run. Very large backlogs are reported as smaller.",
    ["queue"],
    across="database",
)
_oldest_s = Gauge(
    "awa_queue_oldest_available_seconds",
    "Age of the oldest job that is ready to run",
    ["queue"],
    across="database",
)
_pickup_s = Gauge(
    "awa_queue_pickup_seconds",
    "Time from ready to running in the last 15 minutes",
    ["queue", "quantile"],
    across="database",
)
_dead_letters = Gauge("awa_dead_letters", "Dead letters", ["queue"], across="database")
_leader = Gauge(
    "awa_maintenance_running", "1 while any process leads maintenance", across="database"
)


def set_backlogs(
    served: Sequence[str], waiting: Mapping[str, queues.Backlog], now: datetime
) -> None:
    """Set the jobs that are ready to run. Queues with workers are reported even if empty."""
    found = {**dict.fromkeys(served, queues.Backlog()), **waiting}
    _available.replace({(name,): one.total.jobs for name, one in found.items()})
    _oldest_s.replace({(name,): one.age_s(now) for name, one in found.items()})


def set_pickups(histograms: Sequence[Row]) -> None:
    """Set the percentiles of the waiting time."""
    _pickup_s.replace(
        {
            (row["name"], str(quantile)): waited_ms / 1e3
            for row in histograms
            for quantile in QUANTILES
            if (waited_ms := percentile_ms(row["pickup"], quantile)) is not None
        }
    )


def set_dead_letters(served: Sequence[str], depths: Sequence[Mapping[str, Any]]) -> None:
    """Set the number of dead letters by queue. Queues with workers are reported even without."""
    found = dict.fromkeys(served, 0) | {row["queue"]: row["depth"] for row in depths}
    _dead_letters.replace({(name,): depth for name, depth in found.items()})


def set_leader(is_known: bool) -> None:
    """Set whether any process leads maintenance."""
    _leader.set(int(is_known))
