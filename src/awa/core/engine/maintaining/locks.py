"""Report and bypass advisory locks of Awa that other programs hold."""

from functools import lru_cache
from time import monotonic
from typing import Final

from awa.core.db import run
from awa.core.db.pool import Pool, connection
from awa.core.db.run import Borrow, Row
from awa.core.engine.observing import metrics
from awa.core.errors import AwaError
from awa.core.logs import Log

log = Log("awa")

CHECK_INTERVAL_S: Final = 2.0
LOG_INTERVAL_S: Final = 600

# Two of the classes in core/schema/functions/shared/lock_classes.sql.
MIGRATION_LOCK: Final = 4711
KEY_PERMIT_LOCK: Final = 4718
# The classes of locks that can't be bypassed, and the work that each one blocks.
BLOCKS: Final = {MIGRATION_LOCK: "migrations", KEY_PERMIT_LOCK: "jobs with a concurrency key"}


def describe(holder: Row) -> str:
    """Return who holds which locks, and the effect, for a row of `engine/lock_holders`."""
    subject = "A prepared transaction in pg_prepared_xacts"
    if holder["pid"] is not None:
        application = f", application {holder['application']!r}" if holder["application"] else ""
        subject = f"Database process {holder['pid']} (role {holder['role']!r}{application})"
    blocked = ", ".join(BLOCKS[class_id] for class_id in holder["classes"] if class_id in BLOCKS)
    effect = f"This blocks {blocked}" if blocked else "Awa switches to other locks"
    return f"{subject} holds advisory locks with the first key {holder['classes'][0]}. {effect}."


class LockCheck:
    """A check for foreign locks that runs at most every `CHECK_INTERVAL_S`."""

    def __init__(self) -> None:
        self._next_s = 0.0

    async def run(self, source: Pool | Borrow) -> None:
        """Log the holders and bypass their locks. Errors are logged, too."""
        if monotonic() < self._next_s:
            return
        self._next_s = monotonic() + CHECK_INTERVAL_S
        try:
            async with source() if callable(source) else connection(source) as conn:
                for holder in await run.rows(conn, "engine/lock_holders"):
                    _log_once(describe(holder), monotonic() // LOG_INTERVAL_S)
                await run.value(conn, "awa.bypass_foreign_locks")
        except AwaError as problem:
            metrics.trouble("lock check", problem, CHECK_INTERVAL_S)


@lru_cache
def _log_once(description: str, _period: float) -> None:
    log.warning("another program holds locks of Awa: %s", description)
