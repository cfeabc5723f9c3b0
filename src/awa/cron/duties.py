"""The leader's work for schedules."""

from awa.core.engine.maintaining.leases import ONCE, Duty
from awa.core.settings import Settings
from awa.cron.backfill import continue_backfills
from awa.cron.history import CHECK_MAX_TICKS, check_ticks, forget_ticks
from awa.cron.service import DUE_MAX_SCHEDULES, fire_due, retire


def duties(settings: Settings) -> list[Duty]:
    """Return the maintenance tasks for schedules."""
    return [
        Duty("cron", 0.5, DUE_MAX_SCHEDULES, fire_due),
        Duty("cron-retirement", 10.0, ONCE, retire),
        Duty("cron-backfills", 1.0, ONCE, continue_backfills),
        Duty("cron-ticks", 5.0, CHECK_MAX_TICKS, check_ticks),
        Duty("cron-retention", 600.0, 1, forget_ticks),
    ]
