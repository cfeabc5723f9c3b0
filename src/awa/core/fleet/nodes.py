"""Node numbers, which make job ids unique across a fleet (docs/internals/deployment.md#fleets)."""

from collections.abc import Callable, Container, Iterable, Mapping
from functools import partial
from typing import Any, Final

from awa.core import json
from awa.core.db import migrate, migration_rights, run
from awa.core.db.catalog import Storage
from awa.core.db.errors import sqlstate
from awa.core.db.run import Connection, Row
from awa.core.engine.change import check_job_id, read_job
from awa.core.errors import AwaError, Conflict, NotFound, SchemaNotMigrated, name_in_message
from awa.core.fleet import controls, growth, roster
from awa.core.fleet.config import FLEET_MAX_DATABASES
from awa.core.fleet.gather import (
    Databases,
    Gathered,
    gather,
    named_errors,
    only,
    responsive,
)
from awa.core.fleet.roster import Entry, Roster
from awa.core.job import Job

NODE_SHIFT_BITS: Final = 48
FIRST_FLEET_ID: Final = 1 << 47
INSUFFICIENT_PRIVILEGE: Final = "42501"

Numbers = Mapping[str, int | None]


def node_of(job_id: int) -> int | None:
    """Return the node number in an id, or None if its database hadn't joined a fleet yet."""
    return None if job_id < FIRST_FLEET_ID else job_id >> NODE_SHIFT_BITS


async def node_number(conn: Connection) -> int | None:
    """Return the node number of a database, or None if it hasn't joined a fleet."""
    number: int | None = await run.value(conn, "awa.node_number")
    return number


async def own_name(conn: Connection) -> str | None:
    """Return the name under which a database has joined its fleet, or None if that is unknown."""
    try:
        name: str | None = await run.value(conn, "awa.fleet_name")
    except AwaError as error:
        # A coordinator may lack the schema, and a producer's rights may have been granted by hand.
        if isinstance(error, SchemaNotMigrated) or sqlstate(error) == INSUFFICIENT_PRIVILEGE:
            return None
        raise
    return name


async def identity(conn: Connection) -> Row:
    """Return the `node` number of a database, and the name that it has `joined_as`."""
    return {"node": await node_number(conn), "joined_as": await own_name(conn)}


async def members(conn: Connection) -> dict[int, str]:
    """Return the names by node number, including databases that have left the fleet."""
    return {row["node"]: row["name"] for row in await run.rows(conn, "awa.fleet_names")}


async def migrate_all(
    databases: Databases,
    storage: Storage | None = None,
    report: Callable[[str, str], object] = lambda _name, _words: None,
    *,
    on_growth: Callable[[growth.Growth], object],
) -> dict[str, dict[str, Any]]:
    """Migrate one database after the other, and return `applied`, `node` and what it `received`.

    The first error ends the migration. New members then receive the fleet's controls. They get
    their numbers last, because a database that hasn't responded yet may have any number.
    Raises Conflict if two have the same. If new members change what holds for the fleet's jobs,
    `on_growth` is called before they join, and may raise an error to prevent that.
    """
    try:
        planned = await growth.preview(databases)
    except AwaError:  # a schema is too old, or the migration is about to report the same error
        planned = None
    if planned and planned.effects:
        on_growth(planned)
    applied: dict[str, list[str]] = {}
    for name, borrow in databases.items():
        try:
            async with responsive(borrow) as conn:
                applied[name] = await migrate.migrate(conn, storage, report=partial(report, name))
        except AwaError as error:
            name_in_message(name, error)
            error.details = {**(error.details or {}), "database": name, "migrated": list(applied)}
            raise
    is_upgrade = any(applied.values())
    if not is_upgrade and (settled := _settled_numbers(await rosters_of(databases))):
        return {name: {"applied": [], "node": settled[name]} for name in databases}
    try:
        numbers = (await gather(databases, lambda _, conn: node_number(conn))).check_all().results
        if (conflict := duplicate(numbers)) is not None:
            raise conflict
        if planned is None and (planned := await growth.preview(databases)).effects:
            on_growth(planned)
        received = await controls.hand_over(databases)
        await _join(databases, numbers, is_upgrade=is_upgrade)
    except AwaError as error:
        if sqlstate(error) == INSUFFICIENT_PRIVILEGE:
            (await gather(databases, lambda _, conn: _require_owner(conn))).check_all()
        raise
    return {
        name: {"applied": applied[name], "node": numbers[name]}
        | ({"received": received[name]} if received[name] else {})
        for name in databases
    }


def _settled_numbers(rosters: Mapping[str, Roster]) -> Numbers | None:
    """Return the node numbers if the membership needs no change. Every role can read rosters."""
    latest = _states(agreed(rosters).values())
    numbers = {}
    for name, stored in rosters.items():
        own = stored.own
        if own is None or own.name != name or own.is_removed or _states(stored.entries) != latest:
            return None
        numbers[name] = own.node
    return numbers


def _states(entries: Iterable[Entry]) -> set[object]:
    return {(e.node, e.name, e.generation or 0, e.is_draining, e.is_removed) for e in entries}


async def _require_owner(conn: Connection) -> None:
    if rights := await migration_rights.of_other_role(conn):
        raise migration_rights.needs_owner(rights, "change the fleet's members")


async def pending_in_all(databases: Databases, storage: Storage | None) -> Gathered[list[str]]:
    """Return what `migrate_all` would apply to each database, including a "node number"."""
    pending = await gather(databases, lambda _, conn: migrate.pending(conn, storage=storage))
    current = only(databases, [name for name, names in pending.results.items() if not names])
    # Producers can read the roster, but not the sequence that has the number.
    rosters = await gather(current, lambda _, conn: _read_roster(conn))
    for name, stored in rosters.results.items():
        if stored.own is None:
            pending.results[name].append("node number")
    return Gathered(pending.results, pending.errors | rosters.errors)


async def rosters_of(databases: Databases) -> dict[str, Roster]:
    """Return the roster of each database. Raises an error unless all respond."""
    return (await gather(databases, lambda _, conn: _read_roster(conn))).check_all().results


async def _read_roster(conn: Connection) -> Roster:
    return Roster([Entry(**row) for row in await run.rows(conn, "awa.fleet_roster")])


def agreed(rosters: Mapping[str, Roster]) -> dict[int, Entry]:
    """Return the latest entry of each node. Rosters differ after an interrupted change."""
    ranked = []
    for stored in rosters.values():
        for entry in stored.entries:
            is_reliable = stored.is_current or entry.is_self
            rank = (entry.generation or 0, is_reliable, entry.is_removed, entry.is_draining)
            ranked.append((rank, entry))
    # The entry with the highest rank comes last, and so replaces the others of its node.
    return {entry.node: entry for _, entry in sorted(ranked, key=lambda pair: pair[0])}


async def _join(databases: Databases, numbers: dict[str, int | None], *, is_upgrade: bool) -> None:
    """Fill in the missing `numbers`, and record all of them in every database."""
    rosters = await rosters_of(databases)
    used = agreed(rosters)
    unused = await gather(databases, lambda _, conn: run.value(conn, "fleet/is_unused"))
    is_unused = unused.check_all().results
    # The lowest number gets the unique jobs without a key, so a database with jobs comes first.
    # The order is fixed, so that programs that migrate at the same time choose the same numbers.
    for _, name in sorted((is_unused[name], name) for name in numbers if numbers[name] is None):
        free = set(range(FLEET_MAX_DATABASES)).difference(numbers.values(), used)
        with named_errors(name):
            if not free:
                raise Conflict(
                    "all node numbers have been used",
                    hint="reuse the number of a removed database: SELECT awa.set_node_number(…)",
                )
            async with responsive(databases[name]) as conn:
                numbers[name] = await run.value(conn, "fleet/join", {"node": min(free)})
    if (error := duplicate(numbers)) is not None:
        raise error
    present = {node: name for name, node in numbers.items() if node is not None}
    is_growing = bool(used) or not all(is_unused.values())
    generation = 1 + max((entry.generation or 0 for entry in used.values()), default=0)
    entries = dict(used)
    for node, name in present.items():
        own_entry = rosters[name].own
        if (error := misnamed(name, own_entry.name if own_entry else None, databases)) is not None:
            raise error
        if node in used and not used[node].is_removed:
            entries[node] = used[node]._replace(name=name)
        else:
            is_added = is_growing and (bool(used) or is_unused[name])
            entries[node] = Entry(node, name, generation if is_added else 0)
    await _record(databases, rosters, list(entries.values()), is_upgrade=is_upgrade)
    if any(entry.generation == generation for entry in entries.values()):
        await roster.outlast_leases()


async def _record(
    databases: Databases, rosters: Mapping[str, Roster], entries: list[Entry], *, is_upgrade: bool
) -> None:
    """Store the roster where needed."""

    async def store(name: str, conn: Connection) -> None:
        async with conn.transaction():
            if (own_entry := rosters[name].own) and own_entry.is_removed:
                await run.value(conn, "awa.guard_removal", {"is_removed": False})
            await run.count(conn, "fleet/record_roster", {"entries": document})

    document = json.dumps([entry._asdict() for entry in entries]).decode()
    if is_upgrade or any(
        _states(stored.entries) != _states(entries) for stored in rosters.values()
    ):
        (await gather(databases, store)).check_all()


def swapped(name: str, joined_as: str | None, names: Container[str]) -> Conflict | None:
    """Return the error for a database that has joined under the name of another one, or None."""
    if joined_as is None or joined_as == name or joined_as not in names:
        return None
    return Conflict(
        f"the database {name} joined the fleet as {joined_as}",
        hint="check whether the URLs are swapped; if they are right, run there: "
        "DELETE FROM awa.fleet_members",
    )


def misnamed(name: str, joined_as: str | None, names: Container[str]) -> Conflict | None:
    """Return the error for a database that has joined under any other name, or None."""
    if joined_as is None or joined_as == name:
        return None
    return swapped(name, joined_as, names) or Conflict(
        f"the database {name} joined the fleet as {joined_as}, and renaming it would move keys",
        hint=f"call it {joined_as}; to rename it anyway, run there: "
        "DELETE FROM awa.fleet_members WHERE node = awa.node_number()",
    )


def duplicate(numbers: Numbers) -> Conflict | None:
    """Return the error for two databases with the same node number, or None."""
    owners: dict[int, str] = {}
    for name, number in numbers.items():
        if number is not None and owners.setdefault(number, name) != name:
            free = min(set(range(number, FLEET_MAX_DATABASES + 1)) - set(numbers.values()))
            return Conflict(
                f"the databases {owners[number]} and {name} have the same node number {number}, "
                "so their job ids collide",
                hint="if both URLs lead to one database, remove one; if one is a copy or comes "
                f"from another fleet, run there: SELECT awa.set_node_number({free})",
            )
    return None


def problems(identities: Mapping[str, Row], names: Container[str]) -> list[str]:
    """Describe why jobs may get the wrong database or id. `names` covers the whole fleet."""
    numbers = {name: identity["node"] for name, identity in identities.items()}
    problems = [
        f"The database {name} hasn't joined the fleet, so its job ids aren't unique. "
        "Run: awa migrate"
        for name, number in numbers.items()
        if number is None and len(numbers) > 1
    ]
    errors = [misnamed(name, identity["joined_as"], names) for name, identity in identities.items()]
    if (collision := duplicate(numbers)) is not None:
        errors = [collision]
    texts = [str(error) for error in errors if error is not None]
    return [*problems, *(f"{text[0].upper()}{text[1:]}." for text in texts)]


async def has_job(conn: Connection, job: Job[Any] | int) -> bool:
    """Return whether a database has this job, and not just another job with its id."""
    stored = await read_job(conn, job.id if isinstance(job, Job) else job)
    if stored is None:
        return False
    return not isinstance(job, Job) or stored["created_at"] == job.created_at


async def locate(
    databases: Databases,
    job: Job[Any] | int,
    hint: str = "name the job's database with database= or --database",
) -> str:
    """Search all databases for a job, and return the name of the database that has it.

    Raises NotFound, Conflict if several have the id, and DatabaseError if an unreachable one may.
    """
    job_id = job.id if isinstance(job, Job) else check_job_id(job)
    gathered = (await gather(databases, lambda _, conn: has_job(conn, job))).check()
    names = [name for name, is_there in gathered.results.items() if is_there]
    if len(names) > 1:
        raise Conflict(
            f"the databases {', '.join(names)} each have a job {job_id}",
            hint=hint,
            details={"databases": names},
        )
    if not names or (node_of(job_id) is None and not isinstance(job, Job)):
        gathered.check_all(f"job {job_id} may be there; try again later, or {hint}")
    if not names:
        raise NotFound(f"there is no job {job_id} in any database")
    return names[0]
