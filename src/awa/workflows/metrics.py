"""The health of workflows, for `awa doctor` and the metrics."""

from typing import Final

from awa.core.db.reading import Query, only
from awa.core.db.run import Row
from awa.core.metrics import Gauge

RETRYABLE_MAX_ROWS: Final = 10_000

_unread_s = Gauge(
    "awa_workflow_oldest_event_seconds",
    "Age of the oldest event of a workflow, such as a signal, that the leader hasn't read",
    across="database",
)
_changed = Gauge(
    "awa_workflows_changed",
    "Workflows that wait for a retry after WorkflowChanged, among 10,000 retryable jobs",
    ["kind"],
    across="database",
)


def health_query() -> Query[Row]:
    """Return the query for `unread_s`, and for the numbers of `changed` workflows by kind."""
    return Query("workflows/health", {"max_rows": RETRYABLE_MAX_ROWS}, only)


def set_gauges(health: Row) -> None:
    """Set the gauges from the result of `health_query`."""
    _unread_s.set(health["unread_s"])
    _changed.replace({(kind,): jobs for kind, jobs in health["changed"].items()})
