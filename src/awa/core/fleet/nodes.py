"""Node numbers, which make job ids unique across a fleet (docs/adr/0046-fleet.md)."""

from collections.abc import Callable, Container, Mapping
from typing import Any, Final

from awa.core.db import migrate, run
from awa.core.db.catalog import Storage
from awa.core.db.errors import sqlstate
from awa.core.db.run import Connection, Row
from awa.core.engine.change import check_job_id, get_job
from awa.core.errors import AwaError, Conflict, NotFound, SchemaNotMigrated
from awa.core.fleet import controls
from awa.core.fleet.config import FLEET_MAX_DATABASES
from awa.core.fleet.gather import (
    Databases,
    Gathered,
    gather,
    named_errors,
    only,
    responsive,
    without_name,
)
from awa.core.job import Job
from awa.core.units.formatting import quantity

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
        # Producers also work with the previous schema, and with rights that were granted by hand.
        if isinstance(error, SchemaNotMigrated) or sqlstate(error) == INSUFFICIENT_PRIVILEGE:
            return None
        raise
    return name


async def identity(conn: Connection) -> Row:
    """Return the `node` number of a database, and the name that it has `joined_as`."""
    return {"node": await node_number(conn), "joined_as": await own_name(conn)}


async def members(conn: Connection) -> dict[int, str]:
    """Return the names by node number, including those of databases that have left the fleet."""
    return {row["node"]: row["name"] for row in await run.rows(conn, "awa.fleet_names")}


async def migrate_all(
    databases: Databases,
    storage: Storage | None = None,
    on_migrated: Callable[[str, list[str]], object] | None = None,
) -> dict[str, dict[str, Any]]:
    """Migrate one database after the other, and return `applied`, `node` and what it `received`.

    The first error ends the migration. New members then receive the fleet's controls. They get
    their numbers last, because a database that hasn't responded yet may have any number.
    Raises Conflict if two have the same.
    """
    applied: dict[str, list[str]] = {}
    numbers: dict[str, int | None] = {}
    for name, borrow in databases.items():
        try:
            async with responsive(borrow) as conn:
                applied[name] = await migrate.migrate(conn, storage)
                numbers[name] = await node_number(conn)
        except AwaError as error:
            error.message = f"database {name}: {without_name(error.message, name)}"
            error.details = {**(error.details or {}), "database": name, "migrated": list(numbers)}
            raise
        if on_migrated is not None:
            on_migrated(name, applied[name])
    if (conflict := duplicate(numbers)) is not None:
        raise conflict
    received = await controls.hand_over(databases)
    await _join(databases, numbers)
    standings = await gather(databases, lambda _, conn: controls.read(conn))
    # Only if needed, because roles that don't own the schema may call this on a ready fleet.
    if any(
        set(databases) - set(standing.members)
        for standing in standings.check_all().results.values()
    ):
        await _mark(databases, list(databases), removed=False)
    return {
        name: {"applied": applied[name], "node": numbers[name]}
        | ({"received": received[name]} if received[name] else {})
        for name in databases
    }


async def pending_in_all(databases: Databases, storage: Storage | None) -> Gathered[list[str]]:
    """Return what `migrate_all` would apply to each database, including a "node number"."""
    pending = await gather(databases, lambda _, conn: migrate.pending(conn, storage=storage))
    current = only(databases, [name for name, names in pending.results.items() if not names])
    numbers = await gather(current, lambda _, conn: node_number(conn))
    for name, number in numbers.results.items():
        if number is None:
            pending.results[name].append("node number")
    return Gathered(pending.results, pending.errors | numbers.errors)


async def remove(databases: Databases, name: str) -> bool:
    """Record that a member has left the fleet. Returns whether its jobs could be checked, which
    needs it to be listed. Raises Conflict if some haven't ended, and NotFound.
    """
    recorded = (await gather(databases, lambda _, conn: members(conn))).check_all().results
    if not any(name in own.values() for own in recorded.values()):
        raise NotFound(f"the fleet has no database {name}")
    if name in databases:
        async with responsive(databases[name]) as conn:
            jobs = await run.value(conn, "fleet/open_jobs")
        if jobs:
            raise Conflict(
                f"the database {name} still has {quantity(jobs, 'open job')}",
                hint="take it off the producers' list, and wait for its jobs or cancel them",
            )
    await _mark(databases, [name], removed=True)
    return name in databases


async def _mark(databases: Databases, names: list[str], *, removed: bool) -> None:
    params = {"names": names, "removed": removed}
    marked = await gather(databases, lambda _, conn: run.count(conn, "fleet/mark_removed", params))
    marked.check_all()


async def _join(databases: Databases, numbers: dict[str, int | None]) -> None:
    """Fill in the missing `numbers`, and record all of them in every database."""
    recorded = (await gather(databases, lambda _, conn: members(conn))).check_all().results
    used = {node: name for own in recorded.values() for node, name in own.items()}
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
                    hint="reuse that of a removed database: SELECT awa.set_node_number(…)",
                )
            async with responsive(databases[name]) as conn:
                numbers[name] = await run.value(conn, "fleet/join", {"node": min(free)})
    if (error := duplicate(numbers)) is not None:
        raise error
    present = {node: name for name, node in numbers.items() if node is not None}
    for node, name in present.items():
        if (error := misnamed(name, recorded[name].get(node), databases)) is not None:
            raise error
    used |= present
    rows = {"nodes": list(used), "names": list(used.values())}
    outdated = {name: borrow for name, borrow in databases.items() if recorded[name] != used}
    stored = await gather(outdated, lambda _, conn: run.count(conn, "fleet/record_members", rows))
    stored.check_all()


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
        f"the database {name} joined the fleet as {joined_as}, and another name moves keys",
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
    """Describe why jobs may get the wrong database or id. `names` are those of the whole fleet."""
    numbers = {name: identity["node"] for name, identity in identities.items()}
    problems = [
        f"The database {name} hasn't joined the fleet, so its job ids aren't unique. "
        "Run: awa migrate"
        for name, number in numbers.items()
        if number is None and len(numbers) > 1
    ]
    errors = [misnamed(name, identity["joined_as"], names) for name, identity in identities.items()]
    texts = map(str, filter(None, [error] if (error := duplicate(numbers)) else errors))
    return [*problems, *(f"{text[0].upper()}{text[1:]}." for text in texts)]


async def locate(
    databases: Databases,
    job: Job[Any] | int,
    hint: str = "name the job's database with database= or --database",
) -> str:
    """Search all databases for a job, and return the name of its own.

    Raises NotFound, Conflict if several have the id, and DatabaseError if an unreachable one may.
    """
    job_id = job.id if isinstance(job, Job) else check_job_id(job)

    async def has_it(_: str, conn: Connection) -> bool:
        try:
            stored = await get_job(conn, job_id)
        except NotFound:
            return False
        return not isinstance(job, Job) or stored.created_at == job.created_at

    answers = (await gather(databases, has_it)).check()
    names = [name for name, has in answers.results.items() if has]
    if len(names) > 1:
        raise Conflict(
            f"the databases {', '.join(names)} each have a job {job_id}",
            hint=hint,
            details={"databases": names},
        )
    if not names or (node_of(job_id) is None and not isinstance(job, Job)):
        answers.check_all(f"job {job_id} may be there; try again later, or {hint}")
    if not names:
        raise NotFound(f"there is no job {job_id} in any database")
    return names[0]
