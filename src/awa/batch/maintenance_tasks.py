"""The leader's work for batch operations, apart from running them."""

from awa.batch.run import retention
from awa.core.engine.maintaining.leases import MaintenanceTask
from awa.core.settings import Settings


def maintenance_tasks(settings: Settings) -> list[MaintenanceTask]:
    """Return the maintenance tasks of batch operations."""
    return [
        MaintenanceTask(
            "operation-retention", 60.0, retention.CHUNK_ITEMS, retention.delete_expired
        ),
    ]
