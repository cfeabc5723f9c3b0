"""The health of workflows, for `awa doctor` and the metrics."""

from typing import Final

from awa.core.db.reading import Query, only
from awa.core.db.run import Row
from awa.core.telemetry.metrics import Gauge

RETRYABLE_MAX_ROWS: Final = 10_000
WAITING_MAX_WORKFLOWS: Final = 20
REJECTIONS_MAX_ROWS: Final = 1_000
KEY_WAIT_S: Final = 60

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


def health_query(max_waiting: int = WAITING_MAX_WORKFLOWS) -> Query[Row]:
    """Return the query for `unread_s`, for the numbers of `changed` workflows by kind, for the
    descendants by which the oldest waiting workflows are `blocked`, for `keyless` failed workflows
    whose children wait, and for `rejected` signals.
    """
    params = {
        "max_rows": RETRYABLE_MAX_ROWS,
        "max_waiting": max_waiting,
        "max_rejections": REJECTIONS_MAX_ROWS,
        "key_wait_s": KEY_WAIT_S,
    }
    return Query("workflows/health", params, only)


def set_gauges(health: Row) -> None:
    """Set the gauges from the result of `health_query`."""
    _unread_s.set(health["unread_s"])
    _changed.replace({(kind,): jobs for kind, jobs in health["changed"].items()})
