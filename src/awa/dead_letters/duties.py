"""The leader's work for dead letters."""

from functools import partial

from awa.core.engine.maintaining.duties import DAY_S
from awa.core.engine.maintaining.leases import Duty
from awa.core.settings import Settings
from awa.dead_letters.service import MAX_ROWS, retain


def duties(settings: Settings) -> list[Duty]:
    """Return the maintenance tasks for dead letters."""
    keep_s = settings.dlq_retention_days * DAY_S
    return [Duty("dlq-retention", 60.0, MAX_ROWS, partial(retain, keep_s=keep_s))]
