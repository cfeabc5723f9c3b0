"""The leader's work for rules: sweep the backlog, release held jobs, and clean up."""

from datetime import datetime
from functools import partial
from typing import Final

from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.engine.leases import Duty
from awa.core.logs import Log
from awa.core.settings import Settings

# The jobs of one step stay locked for less than a tenth of a second.
STEP_MAX_JOBS: Final = 2_000
DELETE_MAX_ROWS: Final = 5_000
# Closing copies all changes of a rule in one statement.
CLOSE_MAX_MS: Final = 120_000

log = Log("awa.rules")


def duties(settings: Settings) -> list[Duty]:
    """Return the duties of rules. Ended rules are kept as long as operations."""
    keep_s = settings.batch_op_retention_days * 86_400
    return [
        Duty("rules", 0.5, STEP_MAX_JOBS, serve),
        Duty("rule-retention", 1.0, 1, partial(retain, keep_s=keep_s), CLOSE_MAX_MS),
    ]


async def serve(conn: Connection, now: datetime | None = None) -> int:
    """Run one step of the release and of the sweep. Returns `STEP_MAX_JOBS` if there is more."""
    for rule in await run.rows(conn, "rules/expire"):
        log.warning("the rule %s (%s) has expired", rule["id"], rule["action"])
    released = await run.value(conn, "awa.release_held", {"limit": STEP_MAX_JOBS})
    swept = await run.value(conn, "awa.sweep_rules", {"limit": STEP_MAX_JOBS})
    return int(max(released, swept))


async def retain(conn: Connection, *, keep_s: float, now: datetime | None = None) -> int:
    """Close one ended rule or delete some old records. Returns 1 if there may be more to do."""
    if (ended := await run.value(conn, "rules/unclosed")) is not None:
        await run.rows(conn, "awa.close_rule", {"id": ended, "retention_s": keep_s})
        return 1
    params = {"keep_s": keep_s, "limit": DELETE_MAX_ROWS, "now": now}
    return int(await run.value(conn, "rules/delete_old", params))
