"""The leader's work for dead letters."""

from functools import partial

from awa.core.engine.maintaining.leases import MaintenanceTask
from awa.core.engine.maintaining.maintenance_tasks import DAY_S
from awa.core.settings import Settings
from awa.dead_letters.service import MAX_ROWS, retain


def maintenance_tasks(settings: Settings) -> list[MaintenanceTask]:
    """Return the maintenance tasks for dead letters."""
    keep_s = settings.dlq_retention_days * DAY_S
    return [MaintenanceTask("dlq-retention", 60.0, MAX_ROWS, partial(retain, keep_s=keep_s))]
