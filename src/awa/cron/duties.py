"""The leader's work for schedules."""

from awa.core.engine.leases import ONCE, Duty
from awa.core.settings import Settings
from awa.cron.service import DUE_MAX_SCHEDULES, fire_due, retire


def duties(settings: Settings) -> list[Duty]:
    """Return the duties of schedules."""
    return [
        Duty("cron", 0.5, DUE_MAX_SCHEDULES, fire_due),
        Duty("cron-retirement", 10.0, ONCE, retire),
    ]
