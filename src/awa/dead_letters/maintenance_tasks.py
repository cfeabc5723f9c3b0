"""The leader's work for dead letters."""

from functools import partial

from awa.core.engine.maintaining.leases import MaintenanceTask
from awa.core.engine.maintaining.retention import WithRetention
from awa.core.settings import Settings
from awa.dead_letters.service import MAX_ROWS, retain


def maintenance_tasks(settings: Settings) -> list[MaintenanceTask]:
    """Return the maintenance tasks for dead letters."""
    deleting = WithRetention(lambda kept: partial(retain, keep_s=kept.dlq))
    return [MaintenanceTask("dlq-retention", 60.0, MAX_ROWS, deleting)]
