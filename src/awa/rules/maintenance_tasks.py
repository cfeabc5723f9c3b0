"""The leader's work for rules: watch values, sweep the backlog, release held jobs, and clean up."""

from datetime import datetime
from functools import partial
from typing import Final
from uuid import UUID

from awa.core.db import run
from awa.core.db.reading import run_query
from awa.core.db.run import Connection
from awa.core.engine.maintaining.leases import ONCE, MaintenanceTask
from awa.core.engine.maintaining.retention import WithRetention
from awa.core.logs import Log
from awa.core.settings import Settings
from awa.rules.defining import declarations
from awa.rules.reading.read import troubled_query

# The jobs of one step stay locked for less than a tenth of a second.
STEP_MAX_JOBS: Final = 2_000
DELETE_MAX_ROWS: Final = 5_000
# A rule lists this many of its latest jobs even if they have completed.
SHOWN_JOBS: Final = 1_000
# Closing copies all changes of a rule in one statement.
CLOSE_MAX_MS: Final = 120_000

log = Log("awa.rules")


def maintenance_tasks(settings: Settings) -> list[MaintenanceTask]:
    """Return the maintenance tasks for rules. Ended rules are kept as long as operations."""
    deleting = WithRetention(lambda kept: partial(retain, keep_s=kept.batch_op))
    return [
        MaintenanceTask("rules", 0.5, STEP_MAX_JOBS, serve),
        MaintenanceTask("rule-retention", 1.0, 1, deleting, CLOSE_MAX_MS),
        MaintenanceTask("rule-records", 2.0, 1, Records().review),
        MaintenanceTask.of_statement(
            "confirmation-retention", 300.0, DELETE_MAX_ROWS, "rules/forget_confirmations"
        ),
        MaintenanceTask("declared-rules", 5.0, ONCE, declarations.follow_workers),
    ]


async def serve(conn: Connection, now: datetime | None = None) -> int:
    """Run one step of the release, the watcher and the sweep. Returns `STEP_MAX_JOBS` if there is
    more.
    """
    for rule in await run.rows(conn, "rules/expire"):
        log.warning("the rule %s (%s) has expired", rule["id"], rule["action"])
    released = await run.value(conn, "awa.release_held", {"limit": STEP_MAX_JOBS})
    swept = await run.value(conn, "awa.sweep_rules", {"limit": STEP_MAX_JOBS})
    return int(max(released, swept))


class Records:
    """Goes through the records of the active rules, a page of each at a time."""

    def __init__(self) -> None:
        self._after: dict[UUID, int] = {}
        self._logged: set[UUID] = set()

    async def review(self, conn: Connection, now: datetime | None = None) -> int:
        """Log the rules that can't be evaluated, and delete the records that a rule no longer
        needs. Returns 1 if it deleted so many that it should run again at once.
        """
        active = await run.value(conn, "rules/active_ids")
        self._after = {rule: self._after.get(rule, 0) for rule in active}
        troubled = await run_query(conn, troubled_query()) if active else []
        for row in troubled:
            if row["id"] not in self._logged:
                log.warning("%s. %s", row["title"], row["detail"])
        self._logged = {row["id"] for row in troubled}
        keep_s = await run.value(conn, "awa.deletion_age_s", {"name": "batch_op"}) if active else 0
        limits = {"limit": DELETE_MAX_ROWS, "keep_s": keep_s, "keep_jobs": SHOWN_JOBS}
        has_more = False
        for rule, after in self._after.items():
            params = {"rule": rule, "after": after, **limits}
            (page,) = await run.rows(conn, "awa.prune_rule_jobs", params)
            self._after[rule] = page["last_id"] or 0
            has_more |= page["deleted"] > DELETE_MAX_ROWS // 10
        return int(has_more)


async def close(conn: Connection, rule_id: UUID) -> None:
    """Record the changes of an ended rule as an operation, with the retention of operations."""
    retention_s = await run.value(conn, "awa.retention_s", {"name": "batch_op"})
    await run.rows(conn, "awa.close_rule", {"id": rule_id, "retention_s": retention_s})


async def retain(conn: Connection, *, keep_s: float, now: datetime | None = None) -> int:
    """Close one ended rule or delete some old records. Returns 1 if there may be more to do."""
    if (ended := await run.value(conn, "rules/unclosed")) is not None:
        await close(conn, ended)
        return 1
    params = {"keep_s": keep_s, "limit": DELETE_MAX_ROWS, "now": now}
    return int(await run.value(conn, "rules/delete_old", params))
