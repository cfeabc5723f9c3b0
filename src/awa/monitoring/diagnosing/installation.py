"""Check whether this installation can work: the server, the schema, and the rights of the role.

Only `awa doctor` and the leader's notices make these checks. They need the catalogs, and a server
that answers requests has passed the most important ones already.
"""

import shlex
from collections.abc import Iterator
from datetime import UTC, datetime
from importlib.metadata import version
from typing import Final

from awa.core.db import disk, hidden_rows, owners, run, schema_name
from awa.core.db.migrate import is_newer, pending, required, why_outdated
from awa.core.db.run import Connection, Row
from awa.core.errors import SchemaNotMigrated
from awa.core.units.formatting import format_span
from awa.monitoring.findings import Finding, Severity, some
from awa.toolkit.hints import PSQL

# Awa uses the database's clock. A difference matters for times that a program computes itself.
CLOCK_SKEW_S: Final = 2.0

# With these findings the running system can't be examined.
OUTDATED: Final = SchemaNotMigrated.code
UNREADABLE: Final = "no_read_rights"

# The findings for missing rights, by purpose (see awa.grant_role), least privileged first.
# Each ends with the kind of role that is meant to lack these rights.
_RIGHTS: Final = {
    "viewer": (UNREADABLE, Severity.PROBLEM, "can't read jobs", "a producer"),
    "operator": ("no_write_rights", Severity.WARNING, "can't change or run jobs", "a viewer"),
    "runtime": ("no_maintenance_rights", Severity.WARNING, "can't run maintenance", "an operator"),
}

_DRIFT: Final = {
    "missing": (
        "The schema lacks objects",
        "Create them again as in docs/internals/schema.sql.",
    ),
    "changed": (
        "The schema was changed",
        "Change the objects back as in docs/internals/schema.sql.",
    ),
    "foreign": (
        "The schema has objects that Awa didn't create",
        "Check whether they are needed. Triggers and indexes slow down every job.",
    ),
}

DISK_FULL: Final = Finding(
    "disk_full",
    Severity.PROBLEM,
    disk.FULL.capitalize(),
    "The server has no space left, so jobs can't be enqueued, started or finished.",
    "Enlarge the disk, or free space on it. Old transactions and unused replication slots keep "
    "PostgreSQL from reusing space. Never delete files in pg_wal.",
)

_RESTORED: Final = Finding(
    "restored",
    Severity.PROBLEM,
    "The database was copied from another cluster and needs a repair",
    "Until then, jobs may not run, and new jobs may get the IDs of old ones.",
    "Repair it before you start programs. On a subscriber, drop the subscription first.",
    "awa migrate",
)


async def examine(conn: Connection) -> list[Finding]:
    """Return the findings. Raises SchemaNotMigrated if the schema needs another program."""
    server = await run.row(conn, "monitoring/server")
    assert server is not None
    findings = [*_server(server), *_session(server, is_slow=conn in run.needs_transaction)]
    if await disk.is_full(conn):
        findings.append(DISK_FULL)
    missing = await required(conn)
    if hidden := await hidden_rows.row_security(conn):
        findings.append(_row_security(hidden))
    findings += map(_flaw, await schema_name.flaws(conn))
    strays = await owners.strays(conn)
    if strays and not await is_newer(conn):
        findings.append(_strays(strays))
    if missing:
        title = "The schema is not up to date"
        reason = await why_outdated(conn, missing)
        detail = f"{reason[0].upper()}{reason[1:]}."
        step = "Apply the missing migrations."
        return [*findings, Finding(OUTDATED, Severity.PROBLEM, title, detail, step, "awa migrate")]
    title = "The schema is up to date"
    if await is_newer(conn):
        title = "A newer version of Awa has migrated the schema, and this one can work with it"
    unfinished = await pending(conn)
    findings.append(
        _unfinished(unfinished) if unfinished else Finding("schema", Severity.OK, title)
    )
    findings += _open_schemas(await run.rows(conn, "monitoring/open_schemas"))
    findings.append(_rights(await run.rows(conn, "monitoring/missing_rights"), strays))
    if findings[-1].code != UNREADABLE:
        if not unfinished:  # its indexes aren't recorded yet
            findings += _drift(await run.rows(conn, "monitoring/schema_drift"))
        # The check takes a transaction id, which a standby can't do.
        if not server["in_recovery"] and await run.value(conn, "awa.was_restored"):
            findings.append(_RESTORED)
    return findings


def _flaw(flaw: schema_name.Misconfiguration) -> Finding:
    command = f"{PSQL} -c {shlex.quote(flaw.repair)}"
    words = flaw.title, flaw.detail, flaw.next_step
    return Finding(flaw.code, Severity.WARNING, *words, command, subject=flaw.role)


def _strays(strays: list[owners.Stray]) -> Finding:
    return Finding(
        "mixed_owners",
        Severity.PROBLEM if any(stray.is_unusable for stray in strays) else Severity.WARNING,
        owners.describe(strays),
        f"Operations, rules and the next upgrade can fail because of "
        f"{some([stray.name.partition('(')[0] for stray in strays])}.",
        f"Run this as {owners.who_can_repair(strays)}.",
        "awa migrate",
    )


def _row_security(hidden: list[Row]) -> Finding:
    return Finding(
        "row_security",
        Severity.WARNING,
        f"Row-level security hides {hidden_rows.describe(hidden)}",
        "Workers, commands and the console can't start with such a role.",
        "As their owner, turn it off in the schema awa.",
    )


def _unfinished(names: list[str]) -> Finding:
    return Finding(
        "migration_unfinished",
        Severity.WARNING,
        "A migration is still running or was interrupted",
        f"Not finished: {some(names)}. Jobs run, but some queries may be slower.",
        "Unless the command is still running, run it again.",
        "awa migrate",
    )


def _server(server: Row) -> Iterator[Finding]:
    if server["in_recovery"]:
        yield Finding(
            "standby",
            Severity.PROBLEM,
            "The database is a read-only standby",
            next_step="Connect to the primary server.",
        )
    else:
        name = f"PostgreSQL {server['version']}, awa {version('awa-jobs')}"
        yield Finding("server", Severity.OK, name)
    if server["lacks_standby"] and not server["in_recovery"]:
        yield Finding(
            "no_standby",
            Severity.PROBLEM,
            "Commits wait for a synchronous standby, but none is connected",
            "Until one is, enqueueing hangs, and workers can't start jobs, store results or send "
            "heartbeats. Running workers may therefore be reported as missing.",
            "Start the standby, or clear synchronous_standby_names.",
        )
    skew_s = abs((server["now"] - datetime.now(UTC)).total_seconds())
    if skew_s > CLOCK_SKEW_S:
        yield Finding(
            "clock_skew",
            Severity.WARNING,
            f"The clocks of this machine and the database differ by {format_span(skew_s)}",
            "Awa uses the database's clock.",
            "Synchronise both clocks.",
        )


def _session(server: Row, *, is_slow: bool) -> Iterator[Finding]:
    """Return settings of the role or the database that the client can't change for itself."""
    if server["read_only"] and not server["in_recovery"]:
        yield Finding(
            "read_only",
            Severity.PROBLEM,
            "New transactions are read-only",
            "default_transaction_read_only is on, so jobs can't be enqueued or run. Some providers "
            "set it when the disk is full.",
            "Remove the cause, or change the setting of the role.",
        )
    if server["encoding"] != "UTF8":
        yield Finding(
            "encoding",
            Severity.WARNING,
            f"The encoding of the database is {server['encoding']}",
            "Characters that it lacks can't be stored in metadata, tags, progress or errors.",
            "Use a database with the encoding UTF8.",
        )
    if server["hides_warnings"]:
        yield Finding(
            "hidden_warnings",
            Severity.WARNING,
            "The database hides its warnings from Awa",
            "client_min_messages is error, and a connection pooler keeps Awa from changing it for "
            "the session. If a commit's wait for a synchronous standby is cancelled, Awa can "
            "confirm a job that a failover would lose.",
            "Set the default of Awa's role, and reconnect the pooler.",
            f'{PSQL} -c "ALTER ROLE CURRENT_USER SET client_min_messages = warning"',
        )
    if is_slow:
        yield Finding(
            "isolation_level",
            Severity.WARNING,
            "Each statement needs three round trips",
            "Awa needs READ COMMITTED, default_transaction_isolation is higher, and a connection "
            "pooler keeps Awa from changing it for the session.",
            "Give Awa a role of its own with READ COMMITTED, and reconnect the pooler.",
        )


def _open_schemas(schemas: list[Row]) -> Iterator[Finding]:
    for row in schemas:
        if row["roles"]:
            yield Finding(
                "open_schema",
                Severity.WARNING,
                f"Other roles may create functions in the schema {row['schema']}",
                f"Roles: {some(row['roles'])}. A connection with this schema in its search_path "
                "may run their functions instead of built-in ones, with its own rights.",
                "Revoke CREATE on the schema, unless you trust these roles.",
                subject=row["schema"],
            )


def _rights(rows: list[Row], strays: list[owners.Stray]) -> Finding:
    remedy = "run this as the owner of the schema: SELECT awa.grant_role('WORKER_ROLE', 'runtime')"
    if strays:  # awa.grant_role would be refused
        remedy = "repair the owners first."
    role = rows[0]["role"]
    missing = {row["purpose"]: row["objects"] for row in rows}
    for purpose, (code, severity, consequence, lesser_role) in _RIGHTS.items():
        if missing[purpose]:
            return Finding(
                code,
                severity,
                f"The role {role} {consequence}",
                f"It lacks rights on {some(missing[purpose])}.",
                f"That is intended for {lesser_role}. Repeat this check with the workers' own "
                f"role. If that role lacks rights, {remedy}",
            )
    return Finding("rights", Severity.OK, f"The role {role} has all rights")


def _drift(objects: list[Row]) -> Iterator[Finding]:
    for change, (title, next_step) in _DRIFT.items():
        names = [f"{row['kind']} {row['name']}" for row in objects if row["change"] == change]
        if names:
            severity = Severity.WARNING if change == "foreign" else Severity.PROBLEM
            code = f"schema_{change}"
            yield Finding(code, severity, title, f"{some(names)}.", next_step)
