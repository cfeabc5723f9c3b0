"""The leader's work for callbacks."""

from functools import partial

from awa.callbacks.service import MAX_CALLBACKS, retain, time_out_due
from awa.core.engine.maintaining.leases import MaintenanceTask
from awa.core.engine.maintaining.retention import WithRetention
from awa.core.settings import Settings


def maintenance_tasks(settings: Settings) -> list[MaintenanceTask]:
    """Return the maintenance tasks for callbacks."""
    deleting = WithRetention(lambda kept: partial(retain, keep_s=kept.callback))
    return [
        MaintenanceTask("callback-time-outs", 1.0, MAX_CALLBACKS, time_out_due),
        MaintenanceTask("callback-retention", 60.0, MAX_CALLBACKS, deleting),
    ]
