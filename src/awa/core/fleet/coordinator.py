"""Enqueue through the coordinator of Citus (docs/guide/citus.md).

Citus runs the distributed function `awa_citus.enqueue` on the node of its key, in the caller's
transaction. That function only checks where it runs. The rest is in the node's own schema, so
`awa migrate` upgrades it.
"""

from collections.abc import Collection, Sequence
from datetime import datetime
from typing import Any, Final
from uuid import UUID

from psycopg import sql

from awa.core import json
from awa.core.db import catalog, run
from awa.core.db.arrays import json_array
from awa.core.db.citus import SETUP_COMMAND, SETUP_TEMPLATE, is_coordinator
from awa.core.db.errors import mapped_errors, sqlstate
from awa.core.db.loaders import load_json
from awa.core.db.migrate import check_schema
from awa.core.db.run import Connection, Row
from awa.core.engine.inserting.route import Route
from awa.core.errors import AwaError, Conflict, DatabaseError, SchemaNotMigrated, invalid_field
from awa.core.fleet.gather import Databases, gather
from awa.core.fleet.placement import Key, check_key, citus_group, key_moved
from awa.core.tasks.prepare import NewJob

# invalid_text_representation and numeric_value_out_of_range
_WRONG_TYPE: Final = frozenset({"22P02", "22003"})
_ADD_NODE: Final = "list every node that holds shards in AWA_DATABASES, and run: awa migrate"


async def routed(
    conn: Connection, key: Key, names: Collection[str], table: str | None
) -> Route | None:
    """Return the route of a key, if this database with Citus is a coordinator that is set up.

    `names` are the names of the fleet's databases. Raises Conflict if the setup doesn't match
    `table`.
    """
    (route,) = await run.rows(conn, "fleet/citus_route")
    if route["groupid"] != 0 or not route["key_type"]:
        return None
    (colocation,) = await run.rows(conn, "fleet/citus_colocation", {"table": table})
    if table and colocation["of_table"] not in {None, colocation["of_jobs"]}:
        raise Conflict(
            f"the coordinator of Citus passes jobs on by a table that isn't colocated with {table}",
            hint=f"correct citus_table, or run: {SETUP_TEMPLATE.format(table=table)}",
        )
    checks = {"databases": list(names), "colocation": colocation["of_jobs"]}
    return _Delegation(conn, check_key(key), route["key_type"], checks)


async def refuse(conn: Connection, *, has_rule: bool) -> None:
    """If this database outside the fleet is a coordinator, raise the reason why it has no route."""
    if not await is_coordinator(conn):
        return
    (route,) = await run.rows(conn, "fleet/citus_route")
    if has_rule:
        raise Conflict(
            "the coordinator of Citus can't follow the fleet's placement function",
            hint="remove placement, or use fleet.transaction(key=…)",
        )
    if not route["key_type"]:
        raise Conflict(
            "the connection leads to a coordinator of Citus that isn't set up to pass on jobs",
            hint=f"with schema-based sharding, use fleet.transaction(key=…); otherwise run: "
            f"{SETUP_COMMAND}",
        )
    raise invalid_field(
        "key",
        "is required on a connection to the coordinator of Citus",
        hint="pass the value of the distribution column: options(connection=…, key=tenant_id)",
    )


class _Delegation(Route):
    def __init__(self, conn: Connection, key: str, key_type: str, checks: Row) -> None:
        super().__init__(conn)
        self._key = key
        self._checks = checks
        self._statement = catalog.text("fleet/citus_enqueue").format(key_type=key_type)

    async def enqueue(self, jobs: Sequence[NewJob]) -> Sequence[tuple[Any, ...]]:
        request = {"options": [job.options for job in jobs], **self._checks}
        params = {
            "key": self._key,
            "args": json_array([job.args_json for job in jobs]),
            "request": json.dumps(request).decode(),
        }
        try:
            (row,) = await run.rows_of(self.conn, self._statement, params)
        except DatabaseError as error:
            if sqlstate(error) not in _WRONG_TYPE:
                raise
            message = f"{self._key!r} isn't a value of the distribution column's type"
            raise invalid_field("key", message) from error
        result = load_json(row["result"])
        if "refused" in result:
            raise self._refusal(result["refused"])
        if result["holders"] is not None:
            self.holders = {job["id"]: _typed(job) for job in result["holders"]}
            self.deleted_holders = dict(result["deleted_holders"])
        return [tuple(_typed(job).values()) for job in result["jobs"]]

    def _refusal(self, reason: str) -> AwaError:
        if reason == "moved":
            return key_moved(self._key)
        if reason == "not_delegated":
            return Conflict(
                f"Citus didn't pass the job on to the node of key {self._key!r}",
                hint="don't set plan_cache_mode to force_generic_plan; if the table was "
                f"distributed again, repeat: {SETUP_COMMAND}",
            )
        message = f"the rows of key {self._key!r} are on a Citus node that isn't in the fleet"
        return Conflict(message, hint=_ADD_NODE)


def _typed(row: Row) -> Row:
    """Restore the types that a job's columns have lost in JSON."""
    for name, value in row.items():
        if value is not None and name.endswith("_at"):
            row[name] = datetime.fromisoformat(value)
        elif value is not None and name == "runtime_id":
            row[name] = UUID(value)
    return row


async def set_up(conn: Connection, table: str, databases: Databases) -> Row:
    """Let a coordinator pass on jobs, and return the `table`, its `column` and the `key_type`.

    It can be repeated. Raises ValidationError, and Conflict if a node isn't among the databases.
    """
    if not await is_coordinator(conn):
        raise invalid_field("--coordinator", "isn't the coordinator of a Citus cluster with nodes")
    distribution = await _distribution(conn, table)
    groups = (await gather(databases, _ready_group)).check_all().results.values()
    for node in await run.rows(conn, "fleet/citus_nodes"):
        if node["groupid"] not in groups:
            raise Conflict(f"the Citus node {node['address']} isn't in the fleet", hint=_ADD_NODE)
    script = run.statement("fleet/citus_set_up").format(
        key_type=sql.SQL(distribution["key_type"]), table=distribution["table"]
    )
    with mapped_errors():
        async with conn.transaction():
            await run.script(conn, "fleet/citus_begin_set_up")
            (present,) = await run.rows(conn, "fleet/citus_route")
            if present["key_type"] not in {None, distribution["key_type"]}:
                await run.script(conn, "fleet/citus_drop_route")
            await conn.execute(script)
    return {name: distribution[name] for name in ("table", "column", "key_type")}


async def _distribution(conn: Connection, table: str) -> Row:
    distribution = await run.row(conn, "fleet/citus_distribution", {"table": table})
    if distribution is None:
        raise invalid_field(
            "table",
            f"there is no table {table} that is distributed by a column",
            hint="check its name; with schema-based sharding, use fleet.transaction(key=…) instead",
        )
    if not distribution["is_constant"]:
        message = f"Citus can't pass on a call by a key of the type {distribution['key_type']}"
        raise invalid_field("table", message, hint="enqueue in fleet.transaction(key=…) instead")
    return distribution


async def _ready_group(_: str, conn: Connection) -> int | None:
    if not await run.value(conn, "db/schema_exists"):
        raise SchemaNotMigrated("the node doesn't have Awa's schema", hint="run: awa migrate")
    await check_schema(conn)
    return await citus_group(conn) if await run.value(conn, "awa.fleet_name") else None
