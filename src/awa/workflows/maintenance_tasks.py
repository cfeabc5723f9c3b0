"""Maintenance tasks for workflows."""

from datetime import datetime
from functools import partial
from typing import Final

from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.engine.maintaining.leases import ONCE, MaintenanceTask, RunOnce
from awa.core.settings import Settings, is_set
from awa.workflows.deadlocks import DeadlockBreaker
from awa.workflows.service import ADVANCE_MAX_ROWS, advance_unread

CHORES_MAX_ROWS: Final = 1_000
ORPHANS_MAX_IDS: Final = 1_000


def maintenance_tasks(settings: Settings) -> list[MaintenanceTask]:
    """Return the maintenance tasks for workflows."""
    # A workflow often has several unread rows, so a full batch has fewer workflows than rows.
    return [
        MaintenanceTask("workflows", 0.2, ADVANCE_MAX_ROWS // 10, advance_unread),
        MaintenanceTask(
            "workflow-chores", 0.2, CHORES_MAX_ROWS // 10, partial(do_chores, settings=settings)
        ),
        MaintenanceTask("key-deadlocks", 1.0, ONCE, DeadlockBreaker()),
        MaintenanceTask("workflow-retention", 60.0, 1, _orphan_finder()),
    ]


async def do_chores(conn: Connection, now: datetime | None = None, *, settings: Settings) -> int:
    """Pass changes of workflows on to a chunk of their children and journals. Returns its size."""
    if (undo_s := undo_s_of(settings)) is None:
        undo_s = await run.value(conn, "awa.workflow_undo_s")
    params = {"limit": CHORES_MAX_ROWS, "undo_s": undo_s, "now": now}
    return int(await run.value(conn, "awa.do_workflow_chores", params))


def undo_s_of(settings: Settings) -> float | None:
    """Return the time for undoing the cancellation of a child, or None to keep the stored time."""
    minutes = settings.workflow_undo_minutes
    return minutes * 60.0 if is_set(minutes) else None


def _orphan_finder() -> RunOnce:
    """Return a maintenance task that cycles through the journals, one batch per run."""
    after = 0

    async def run_once(conn: Connection, now: datetime | None = None) -> int:
        nonlocal after
        after = await run.value(
            conn, "awa.find_orphans", {"after": after, "limit": ORPHANS_MAX_IDS}
        )
        return 0

    return run_once
