"""The client's health check."""

from __future__ import annotations

import asyncio
from time import perf_counter
from typing import TYPE_CHECKING, Final, NamedTuple, NotRequired

from awa.core import lazy
from awa.core.errors import AwaError
from awa.core.rows import Result
from awa.toolkit.client import ClientBase

if TYPE_CHECKING:
    from awa.core.db import migrate
    from awa.monitoring.diagnosing import diagnosis
else:
    migrate = lazy.module("awa.core.db.migrate")
    diagnosis = lazy.module("awa.monitoring.diagnosing.diagnosis")

# Right after a start or a deploy, a maintenance process needs a moment to become the leader.
ELECTION_MAX_S: Final = 3.0
ELECTION_POLL_S: Final = 0.2


class Health(Result):
    """The result of a health check. Facts that couldn't be read are missing.

    Attributes:
        healthy: True if there are no problems.
        problems: A description of each problem.
        pending_migrations: The names of the migrations that haven't been applied.
        server_version: The PostgreSQL version as a number, such as 150004 for 15.4.
        workers: The number of live worker processes.
        maintenance: The number of live processes with the maintenance role.
        database_ms: How long the check's queries took, in milliseconds.
    """

    healthy: bool
    problems: list[str]
    pending_migrations: NotRequired[list[str]]
    server_version: NotRequired[int | None]
    workers: NotRequired[int]
    maintenance: NotRequired[int]
    database_ms: NotRequired[float]


class HealthReading(NamedTuple):
    """The result of one check, and the error that has ended it early, if any."""

    health: Health
    is_electing: bool  # maintenance processes run, but none leads yet
    error: AwaError | None = None


class MonitoringMethods(ClientBase):
    """The client's health check."""

    async def health_check(self) -> Health:
        """Check the database connection, the schema, and that workers and a leader are running.

        Problems, including an unreachable database, are reported in the result instead of being
        raised. While a maintenance leader is being elected, the call waits up to three seconds.

        Returns:
            A dict with `healthy` and a list of `problems`. If they could be read, it also has
            `pending_migrations`, `server_version`, `database_ms`, and the numbers of `workers` and
            `maintenance` processes.
        """
        return (await self._check_health()).health

    async def _check_health(self) -> HealthReading:
        deadline_s = perf_counter() + ELECTION_MAX_S
        while True:
            reading = await self._read_health()
            if not reading.is_electing or perf_counter() > deadline_s:
                return reading
            await asyncio.sleep(ELECTION_POLL_S)

    async def _read_health(self) -> HealthReading:
        is_electing = False
        health: Health = {"healthy": False, "problems": []}
        began_s = perf_counter()
        try:
            async with self.connection() as conn:
                health["pending_migrations"] = await migrate.pending(conn)
                health["server_version"] = conn.info.server_version
                if pending := ", ".join(health["pending_migrations"]):
                    health["problems"] = [f"The schema lacks {pending}. Run: awa migrate"]
                else:
                    counts, findings = await diagnosis.missing_roles(
                        conn, self.settings.stale_after_s
                    )
                    health["problems"] = [finding.title for finding in findings]
                    health["workers"] = counts["workers"]
                    health["maintenance"] = counts["maintenance"]
                    lacks_leader = any(finding.code == "no_leader" for finding in findings)
                    is_electing = lacks_leader and counts["maintenance"] > 0
        except AwaError as problem:
            health["problems"].append(str(problem))
            return HealthReading(health, is_electing, problem)
        health["database_ms"] = round((perf_counter() - began_s) * 1e3, 3)
        health["healthy"] = not health["problems"]
        return HealthReading(health, is_electing)
