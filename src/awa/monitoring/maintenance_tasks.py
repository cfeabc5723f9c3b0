"""The leader's work for monitoring."""

from datetime import datetime

from awa.core.db.run import Connection
from awa.core.engine.maintaining.leases import ONCE, MaintenanceTask
from awa.core.settings import Settings
from awa.core.telemetry.metrics import has_opentelemetry
from awa.monitoring import service
from awa.monitoring.figures import history_tasks


def maintenance_tasks(settings: Settings) -> list[MaintenanceTask]:
    """Return the maintenance tasks for monitoring."""
    return [MaintenanceTask("gauges", 5.0, ONCE, update_gauges), *history_tasks.maintenance_tasks()]


async def update_gauges(conn: Connection, now: datetime | None = None) -> int:
    """Update the cheap gauges, or all of them for OpenTelemetry, which doesn't scrape."""
    if has_opentelemetry():
        # Roll back, so that these queries' planner settings don't affect other maintenance tasks.
        async with conn.transaction(force_rollback=True):
            await service.update_gauges(conn)
        return 0
    return await service.update_periodic_gauges(conn)
