"""Wait until no job can start against a new rule, or against the hold of an operation."""

import math
from typing import Final
from uuid import UUID

from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.units.formatting import quantity

# Longer than a worker keeps jobs that it has claimed ahead.
CONFIRM_MAX_S: Final = 3.0


async def confirm_rule(conn: Connection, rule_id: UUID, max_s: float = math.inf) -> list[Row]:
    """Return the workers that didn't confirm in time. The rule must have been committed."""
    params = {"id": rule_id, "timeout_s": min(max_s, CONFIRM_MAX_S)}
    return await run.rows(conn, "awa.confirm_rule", params)


def unconfirmed_warning(unconfirmed: list[Row]) -> list[str]:
    """Return a warning about the result of `confirm_rule`, if it isn't empty."""
    names = [
        f"{worker['host']}, process {worker['pid']}"
        if worker["runtime_id"]
        else f"database process {worker['pid']}"
        for worker in unconfirmed
    ]
    warning = (
        f"{quantity(len(names), 'worker')} didn't confirm, and may still start jobs that were "
        f"claimed before: {'; '.join(names)}. A worker doesn't confirm if it is blocked or has "
        "died."
    )
    return [warning] if names else []
