"""The leader's work for batch operations, apart from running them."""

from awa.batch.running import retention
from awa.core.engine.maintaining.leases import Duty
from awa.core.settings import Settings


def duties(settings: Settings) -> list[Duty]:
    """Return the maintenance tasks of batch operations."""
    return [
        Duty("operation-retention", 60.0, retention.CHUNK_ITEMS, retention.delete_expired),
    ]
