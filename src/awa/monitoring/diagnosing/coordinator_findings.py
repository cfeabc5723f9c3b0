"""Findings about the coordinator of a Citus cluster, whose nodes should store the jobs."""

from typing import Final

from awa.core.db import catalog, run
from awa.core.db.citus import SETUP_COMMAND, is_coordinator
from awa.core.db.run import Connection
from awa.core.fleet.gather import Databases, gather, only
from awa.core.fleet.nodes import own_name
from awa.core.fleet.placement import citus_group
from awa.monitoring.findings import Finding, Severity

BARE_COORDINATOR: Final = Finding(
    "citus_coordinator",
    Severity.PROBLEM,
    "The database is the coordinator of Citus, and stores no jobs",
    "Jobs belong on the nodes that hold their rows.",
    f"List the nodes in AWA_DATABASES instead. To enqueue through the coordinator: {SETUP_COMMAND}",
)


async def about_coordinator(conn: Connection) -> list[Finding]:
    """Report if this migrated database is a coordinator that belongs to no fleet."""
    if not await is_coordinator(conn) or await own_name(conn) is not None:
        return []
    return [_migrated(has_workers=await run.value(conn, "fleet/has_workers"))]


async def about_unlisted_coordinator(databases: Databases) -> list[Finding]:
    """Report if the coordinator of a whole fleet is migrated, but not one of its databases."""
    groups = (await gather(databases, lambda _, conn: citus_group(conn))).results
    nodes = [name for name, group in groups.items() if group]
    if not nodes or 0 in groups.values():
        return []
    responses = await gather(only(databases, nodes), _ask_for_workers)
    response = next(filter(None, responses.results.values()), None)
    return [] if response is None else [_migrated(has_workers=response == "t")]


async def _ask_for_workers(_: str, conn: Connection) -> str | None:
    """Return "t" or "f", or None if the coordinator has no schema or can't be asked."""

    async def ask(name: str) -> str | None:
        params = {"statement": catalog.text(name)}
        result: str | None = await run.value(conn, "fleet/ask_coordinator", params)
        return result

    if await run.value(conn, "fleet/can_ask_coordinator") and await ask("db/schema_exists") == "t":
        return await ask("fleet/has_workers")
    return None


def _migrated(*, has_workers: bool) -> Finding:
    return Finding(
        "citus_coordinator_migrated",
        Severity.WARNING if has_workers else Severity.PROBLEM,
        "The coordinator of Citus accepts jobs" + ("" if has_workers else " that no worker runs"),
        "It has Awa's schema, but isn't in a fleet with its nodes. Their workers don't look there.",
        f"Send new jobs to the nodes ({SETUP_COMMAND}). Let a worker finish the coordinator's "
        "jobs, and then drop its schema awa.",
    )
