"""The leader's work for schedules."""

from awa.core.engine.maintaining.leases import ONCE, MaintenanceTask
from awa.core.settings import Settings
from awa.cron.backfill import continue_backfills
from awa.cron.history import CHECK_MAX_TICKS, check_ticks, forget_ticks
from awa.cron.service import DUE_MAX_SCHEDULES, fire_due, retire


def maintenance_tasks(settings: Settings) -> list[MaintenanceTask]:
    """Return the maintenance tasks for schedules."""
    return [
        MaintenanceTask("cron", 0.5, DUE_MAX_SCHEDULES, fire_due),
        MaintenanceTask("cron-retirement", 10.0, ONCE, retire),
        MaintenanceTask("cron-backfills", 1.0, ONCE, continue_backfills),
        MaintenanceTask("cron-ticks", 5.0, CHECK_MAX_TICKS, check_ticks),
        MaintenanceTask("cron-retention", 600.0, 1, forget_ticks),
    ]
