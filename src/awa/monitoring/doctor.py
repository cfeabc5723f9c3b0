"""The examination of `awa doctor`, of one database or of a fleet."""

from dataclasses import replace
from typing import NamedTuple

from awa.core.db.citus import is_bare_coordinator
from awa.core.db.run import Connection
from awa.core.errors import AwaError
from awa.core.fleet.gather import Target, as_databases, gather, is_fleet, only, sole
from awa.core.fleet.nodes import identity
from awa.core.settings import Settings
from awa.monitoring.diagnosing import diagnosis, installation
from awa.monitoring.diagnosing.connection_findings import about_connections
from awa.monitoring.diagnosing.coordinator_findings import (
    BARE_COORDINATOR,
    about_coordinator,
    about_unlisted_coordinator,
)
from awa.monitoring.diagnosing.schedule_findings import about_duplicates
from awa.monitoring.diagnosing.space_findings import about_space
from awa.monitoring.findings import Finding
from awa.monitoring.fleet import citus_findings, control_findings, node_findings


class Examination(NamedTuple):
    """The findings about the installation and about the running system."""

    installed: list[Finding]
    running: list[Finding]
    errors: dict[str, AwaError]
    """The databases of a fleet that couldn't be examined."""


async def examine(target: Target, *, is_whole: bool = True) -> Examination:
    """Examine each database. If they are the whole fleet, also compare their controls."""
    if not is_fleet(target):
        async with sole(target) as conn:
            if await is_bare_coordinator(conn):
                return Examination([BARE_COORDINATOR], [], {})
            return Examination(*await _examine(conn), {})
    databases = as_databases(target)
    outcome = await gather(databases, lambda _, conn: _examine(conn))
    installed: list[Finding] = []
    running: list[Finding] = []
    for name, (of_installation, of_system) in outcome.results.items():
        installed += [finding.of(name) for finding in of_installation]
        running += [finding.of(name) for finding in of_system]
    nodes = await gather(only(databases, outcome.results), lambda _, conn: identity(conn))
    installed += node_findings(nodes.results, databases)
    if is_whole:
        running += await control_findings(databases)
        running += await about_duplicates(only(databases, outcome.results))
    if not outcome.errors:
        installed += await citus_findings(databases)
        installed += await about_unlisted_coordinator(databases) if is_whole else []
    return Examination(installed, running, outcome.errors)


async def _examine(conn: Connection) -> tuple[list[Finding], list[Finding]]:
    installed = await installation.examine(conn)
    if installed[-1].code in {installation.OUTDATED, installation.UNREADABLE}:
        return installed, []
    installed += await about_coordinator(conn)
    settings = Settings.from_env()
    installed += await about_connections(conn, settings.stale_after_s)
    running = await diagnosis.examine(conn, stale_after_s=settings.stale_after_s)
    if any(finding.code == "read_only" for finding in installed):
        running = [_while_read_only(finding) for finding in running]
    return installed, running + await about_space(conn)


def _while_read_only(finding: Finding) -> Finding:
    if finding.code not in {"no_leader", "no_workers"}:
        return finding
    next_step = "Make the database writable first. Until then, no process can send heartbeats."
    return replace(finding, next_step=next_step, command="")
