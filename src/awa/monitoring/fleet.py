"""The overview and the metrics of a fleet, combined from the figures of its databases."""

from collections.abc import Container, Mapping, Sequence
from dataclasses import replace
from typing import Final

from awa.core.command import Command
from awa.core.db import run
from awa.core.db.migrate import check_schema
from awa.core.db.reading import grouped
from awa.core.db.run import Connection, Row
from awa.core.errors import AwaError
from awa.core.fleet import controls, leaving
from awa.core.fleet.gather import Databases, gather
from awa.core.fleet.nodes import identity, problems
from awa.core.fleet.placement import citus_node, citus_nodes_outside, in_different_clusters
from awa.core.telemetry.metrics import Family, Gauge, capturing
from awa.core.units.formatting import STATES, known_sum, quantity, total
from awa.monitoring import service
from awa.monitoring.figures.finished import FinishedCounts
from awa.monitoring.findings import Finding, Severity, by_severity, report
from awa.toolkit.fleet import Target, takes_target

# Their commands and links would also change the healthy jobs of a database without the finding.
_REPAIRED_BY_CHANGE: Final = (
    "jobs_keep_failing",
    "misplaced_jobs",
    "unserved_queue",
    "unknown_kind",
)
# These come from the application, which all databases have in common.
_SHARED_CAUSES: Final = (
    "interrupted_jobs_may_hang",
    "jobs_failed",
    "jobs_keep_being_interrupted",
    "many_failures",
    *_REPAIRED_BY_CHANGE,
)

_up = Gauge(
    "awa_database_up", "1 while a database of the fleet responds", ["database"], across="database"
)


async def overview(
    target: Target,
    name: str | None,
    left_out: Mapping[str, str],
    *,
    stale_after_s: float,
    finished: dict[str, FinishedCounts],
) -> Row:
    """Return the overview of a fleet, or of one database that has this `name` in its fleet.

    `left_out` has the reasons to show for the databases that fail. `finished` keeps counts for the
    next call, by database.
    """

    async def read(member: str, conn: Connection) -> Row:
        counts = finished.setdefault(member, FinishedCounts())
        return await _read(conn, member or name, stale_after_s=stale_after_s, finished=counts)

    outcome = await gather(target, read)
    reasons = {down: left_out.get(down, "the database is too busy") for down in outcome.errors}
    return outcome.merged(lambda parts: _totals(parts.results, reasons))


async def status(
    target: Target, name: str | None, *, stale_after_s: float
) -> tuple[Row, dict[str, AwaError]]:
    """As `overview`, but check the schemas first, and also return the errors of a fleet."""

    async def read(member: str, conn: Connection) -> Row:
        await check_schema(conn)
        return await _read(conn, member or name, stale_after_s=stale_after_s)

    outcome = await gather(target, read)
    return outcome.merged(lambda parts: _totals(parts.results, parts.reasons)), outcome.errors


@takes_target()
async def storage(conn: Connection) -> Row:
    """Return the storage engine and its size."""
    (row,) = await run.rows(conn, "monitoring/storage")
    return row


async def _read(
    conn: Connection,
    name: str | None,
    *,
    stale_after_s: float,
    finished: FinishedCounts | None = None,
) -> Row:
    stats: Row = dict(await service.overview(conn, stale_after_s=stale_after_s, finished=finished))
    if name is not None:
        stats |= await identity(conn)
        diagnosis = stats["diagnosis"]
        diagnosis["findings"] = [finding.of(name) for finding in diagnosis["findings"]]
    return stats


def _totals(databases: Mapping[str, Row], unreachable: Mapping[str, str]) -> Row:
    """Return the totals and the diagnosis of a fleet, from the overviews of its databases."""
    parts = list(databases.values())
    findings = [_unreachable(name, reason) for name, reason in unreachable.items()]
    findings += node_findings(databases, {*databases, *unreachable})
    findings += [finding for part in parts for finding in part["diagnosis"]["findings"]]
    return {
        "totals": {str(state): total(part["totals"][state] for part in parts) for state in STATES},
        "throughput": {
            name: known_sum(part["throughput"][name] for part in parts)
            for name in (f"{event}_per_s" for event in service.THROUGHPUT)
        },
        "series": _series(parts),
        "diagnosis": report(by_severity(findings)),
        "databases": dict(databases),
        "unreachable": dict(unreachable),
    }


def joined(findings: Sequence[Finding]) -> list[Finding]:
    """Return findings for people: one for a cause that several databases share.

    Its command covers all databases, and its detail has the figures of each. So a finding whose
    repair changes jobs stays separate, unless every database has it.
    """
    by_cause: dict[object, list[Finding]] = {}
    for finding in findings:
        key = object()  # equals no other key
        if finding.database and finding.code in _SHARED_CAUSES:
            command = finding.for_all_databases().command
            key = (finding.code, finding.severity, finding.title, command)
        by_cause.setdefault(key, []).append(finding)
    databases = {finding.database for finding in findings if finding.database}
    groups: list[list[Finding]] = []
    for group in by_cause.values():
        if group[0].code in _REPAIRED_BY_CHANGE and len(group) < len(databases):
            groups += [[finding] for finding in group]
        else:
            groups.append(group)
    return [_merged(group) for group in groups]


def _merged(group: list[Finding]) -> Finding:
    first = group[0]
    if len(group) == 1:
        return first
    return replace(
        first.for_all_databases(),
        title=f"{', '.join(str(finding.database) for finding in group)}: {first.title}",
        detail=" ".join(f"{finding.database}: {finding.detail}" for finding in group),
        queues=tuple(dict.fromkeys(name for finding in group for name in finding.queues)),
        database=None,
        job_id=None,
    )


def node_findings(identities: Mapping[str, Row], names: Container[str]) -> list[Finding]:
    """Return the problems that give jobs the wrong database, or ids that aren't unique."""
    title = "The list of databases doesn't match the fleet"
    texts = problems(identities, names)
    return [Finding("fleet_nodes", Severity.PROBLEM, title, text) for text in texts]


async def control_findings(databases: Databases) -> list[Finding]:
    """Report controls that differ between the databases, and errors in their list."""
    stored = (await gather(databases, lambda _, conn: controls.read(conn))).results
    removed = (await gather(databases, lambda _, conn: leaving.jobs_after_removal(conn))).results
    findings = [_removed(name, jobs) for name, jobs in removed.items() if jobs is not None]
    findings += [
        Finding(
            "fleet_member_dropped",
            Severity.WARNING,
            f"The database {name} is a member but isn't listed, and may have jobs",
            "No worker with this list runs them, and no search or operation finds them.",
            "Add it to the list. If it should leave the fleet, wait for its jobs, and then run: "
            f"{Command.of('migrate', '--remove', name)}",
        )
        for name in controls.dropped(stored, databases)
    ]
    return findings + [
        Finding(
            "fleet_differs",
            Severity.WARNING,
            difference,
            "Jobs are treated differently, depending on the database that holds them.",
            "Unless that is intended, set it or end it without --database.",
        )
        for difference in controls.differences(stored)
    ]


def _removed(name: str, jobs: int) -> Finding:
    state = f"has {quantity(jobs, 'open job')}" if jobs else "is still listed"
    first = "Point its producers at a member, and let these jobs end. Then take" if jobs else "Take"
    return Finding(
        "fleet_member_removed",
        Severity.PROBLEM if jobs else Severity.WARNING,
        f"The database {name} has left the fleet, but {state}",
        "It accepts jobs while workers list it. Nothing runs them afterwards.",
        f"{first} it off all lists.",
    )


async def without_workers(databases: Databases) -> list[str]:
    """Return the databases that have no workers, although others do."""
    by_database = (
        await gather(databases, lambda _, conn: run.value(conn, "fleet/has_workers"))
    ).results
    if not any(by_database.values()):
        return []
    return [name for name, has_workers in by_database.items() if not has_workers]


async def citus_findings(databases: Databases) -> list[Finding]:
    """Report several Citus clusters, or each node that holds shards but isn't in the fleet."""
    outcome = await gather(databases, lambda _, conn: citus_node(conn))
    if names := in_different_clusters(outcome.results):
        return [
            Finding(
                "citus_clusters",
                Severity.WARNING,
                f"The databases {' and '.join(names)} belong to different Citus clusters",
                "Citus can't tell which cluster a key belongs to, so jobs with a key are refused.",
                "Use a fleet for each cluster, unless your programs pass placement to awa.Fleet.",
            )
        ]
    return [
        Finding(
            "citus_node_missing",
            Severity.PROBLEM,
            f"The Citus node {address} isn't in the fleet",
            "It holds shards. Jobs for their keys can't be committed together with their rows.",
            "Add it to the fleet's databases, and run:",
            "awa migrate",
        )
        for address in await citus_nodes_outside(databases)
    ]


def _unreachable(name: str, reason: str) -> Finding:
    return Finding(
        "unreachable",
        Severity.PROBLEM,
        reason[:1].upper() + reason[1:],
        "Its jobs are missing from all figures, searches and operations.",
        "Find the cause in the server's log, or run:",
        f"awa --database {name} doctor",
        database=name,
    )


def _series(parts: Sequence[Row]) -> list[Row]:
    """Add up the rates of each minute. Percentiles can't be added."""
    minutes = grouped((minute for part in parts for minute in part["series"]), "at")
    return [
        {"at": at}
        | {
            name: known_sum(row[name] for row in rows)
            for name in rows[0]
            if name.endswith("_per_s")
        }
        for at, rows in sorted(minutes.items())
    ]


async def read_gauges(databases: Databases) -> list[Family]:
    """Return the gauges of all databases, with the label `database`."""
    families: dict[str, Family] = {}

    async def read(name: str, conn: Connection) -> None:
        with capturing(families, name):
            await service.update_gauges(conn)

    outcome = await gather(databases, read)
    for name in databases:
        with capturing(families, name):
            _up.set(int(name not in outcome.unreachable), name)
    return list(families.values())
