"""The metrics that describe the whole database. Every process that reads them reports the same."""

from collections import Counter
from collections.abc import Mapping
from typing import Any, Final

from awa import dead_letters, queues, workflows
from awa.core.db.reading import Query, bounded, clock_query, only, run_queries
from awa.core.db.run import Connection
from awa.core.engine.maintaining import maintenance_tasks, overdue
from awa.core.engine.observing import metrics as engine
from awa.core.engine.observing import statistics
from awa.core.engine.working import runtimes
from awa.core.errors import TooSlow
from awa.core.settings import Settings
from awa.core.telemetry.metrics import Gauge
from awa.monitoring.diagnosing import diagnosis, queue_findings
from awa.monitoring.figures import slots
from awa.monitoring.findings import Severity

QUANTILES: Final = (0.5, 0.95, 0.99)

_available = Gauge(
    "awa_queue_available_jobs",
    "Jobs that are ready to run. Very large backlogs are reported as smaller.",
    ["queue"],
    across="database",
)
_usable_slots = Gauge(
    "awa_queue_usable_slots",
    "Slots that the queue can use: its running jobs, and those that only wait for a slot",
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
_ready_operations = Gauge(
    "awa_batch_operations_ready",
    "Operations that haven't started although they wait for neither a time nor an approval",
    across="database",
)
_findings = Gauge(
    "awa_findings", "Findings of `awa doctor` about jobs", ["code", "severity"], across="database"
)


async def update(conn: Connection) -> None:
    """Read and set the gauges of queues, kinds, workflows, the leader and the diagnosis."""
    async with bounded(conn, "reading the metrics", "try again in a moment"):
        queries: dict[str, Query[Any]] = {
            "now": clock_query(),
            "ring_lock": Query("awa.begin_ring_read", {}, list),
            "lanes": queues.backlog_query(None),
            "runtimes": runtimes.counts_query(runtimes.STALE_AFTER_S),
            "leader": runtimes.leader_query(),
            "waits": statistics.histograms("queue", None),
            **slots.queries(),
            "operations": Query("monitoring/ready_operations", {}, only),
            "unknown_kinds": maintenance_tasks.unknown_kinds_query(),
            "overdue": overdue.query(),
            "workflows": workflows.health_query(max_waiting=0),
        }
        facts = await run_queries(conn, queries)
        waiting = await queues.whole_backlog(conn, None, facts["lanes"])
        depths = {row["queue"]: row["depth"] for row in await dead_letters.depth(conn)}
    # Queues with workers are reported even if they are empty.
    served = facts["runtimes"]["served"]
    backlogs = dict.fromkeys(served, queues.Backlog()) | waiting
    _available.replace({(name,): backlog.total.jobs for name, backlog in backlogs.items()})
    _usable_slots.replace({(name,): n for name, n in slots.usable(backlogs, facts).items()})
    _oldest_s.replace({(name,): backlog.age_s(facts["now"]) for name, backlog in backlogs.items()})
    _dead_letters.replace({(name,): depths.get(name, 0) for name in (*served, *depths)})
    _pickup_s.replace(
        {
            (row["name"], str(quantile)): waited_ms / 1e3
            for row in facts["waits"]
            for quantile in QUANTILES
            if (waited_ms := statistics.percentile_ms(row["pickup"], quantile)) is not None
        }
    )
    _leader.set(int(facts["leader"] is not None))
    overdue.set_gauge(facts["overdue"])
    workflows.set_gauges(facts["workflows"])
    unknown = {(row["queue"], row["kind"]): row["jobs"] for row in facts["unknown_kinds"]}
    engine.set_unknown_kinds(unknown)
    _ready_operations.set(facts["operations"]["operations"])
    await _update_findings(conn, waiting)


async def _update_findings(conn: Connection, waiting: Mapping[str, queues.Backlog]) -> None:
    """Count the findings. A slow diagnosis must not cost the other gauges."""
    queries = diagnosis.queries(Settings.from_env().stale_after_s)
    del queries["lanes"]
    try:
        async with bounded(conn, "the diagnosis", "try again in a moment"):
            facts = await run_queries(conn, queries)
            facts |= await queue_findings.sample_backlogs(conn, facts, waiting)
    except TooSlow as problem:
        engine.maintenance_failed("findings", problem)
        return
    findings = (
        finding
        for finding in diagnosis.findings(facts, waiting)
        if finding.severity is not Severity.OK
    )
    _findings.replace(Counter((finding.code, str(finding.severity)) for finding in findings))
