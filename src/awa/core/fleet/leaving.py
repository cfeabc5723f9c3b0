"""Take a database out of its fleet: drain it, then remove it."""

from typing import TypedDict

from awa.core.db import run
from awa.core.db.migrate import check_schema
from awa.core.db.run import Connection
from awa.core.errors import Conflict, NotFound
from awa.core.fleet import nodes, roster
from awa.core.fleet.gather import Databases, gather, named_errors, only, responsive
from awa.core.fleet.growth import by_count, created_effects, key_effects, rows_in, some
from awa.core.units.formatting import quantity


class Removal(TypedDict):
    """A removed database. Unless it was listed, nothing in it was `checked` or counted."""

    removed: str
    checked: bool
    dead_letters: dict[str, int] | None
    schedules: int | None
    pinned_schedules: list[str] | None


async def drain(
    databases: Databases, name: str, *, is_draining: bool = True, preview: bool = False
) -> list[str]:
    """Give the keys of a member to the others, or back to it. Raises NotFound and Conflict.

    Returns warnings about the open jobs and the dynamic schedules whose keys may move.
    """
    entries = [e for e in await _entries(databases, name) if not e.is_removed]
    if all(entry.name != name for entry in entries):
        raise Conflict(
            f"the database {name} has left the fleet", hint="to add it, run: awa migrate"
        )
    if is_draining and all(entry.name == name or entry.is_draining for entry in entries):
        raise Conflict(f"only the database {name} takes new jobs", hint="add another one first")
    losing_keys = only(
        databases, [member for member in databases if (member == name) == is_draining]
    )
    effects = [
        *key_effects(await rows_in(losing_keys, "fleet/keyed_jobs")),
        *created_effects(await rows_in(losing_keys, "fleet/created_schedules")),
    ]
    if not preview:
        await _mark(databases, "fleet/mark_draining", {"name": name, "is_draining": is_draining})
    return [f"{effect['title']} {effect['next_step']}" for effect in effects]


async def remove(databases: Databases, name: str, *, preview: bool = False) -> Removal:
    """Record that a member has left. Raises Conflict if it has open jobs, and NotFound."""
    await _entries(databases, name)
    removal = Removal(
        removed=name, checked=False, dead_letters=None, schedules=None, pinned_schedules=None
    )
    if name in databases:
        removal["checked"] = True
        removal["pinned_schedules"] = await _pinned(databases, name)
        async with responsive(databases[name]) as conn, conn.transaction():
            await _refuse_open_jobs(conn, name)  # before producers are held up
            if not preview:
                await _close(conn, name)
            (remaining,) = await run.rows(conn, "fleet/left_behind")
        removal["dead_letters"] = remaining["dead_letters"]
        removal["schedules"] = remaining["schedules"]
    if not preview:
        await _mark(databases, "fleet/mark_removed", {"name": name})
    return removal


async def _close(conn: Connection, name: str) -> None:
    with named_errors(name):
        await run.value(conn, "awa.guard_removal", {"is_removed": True})
    await _refuse_open_jobs(conn, name)
    await run.count(conn, "fleet/mark_removed", {"name": name})


async def _pinned(databases: Databases, name: str) -> list[str]:
    """Return the schedules that workers declare only in this database."""
    gathered = await gather(databases, lambda _, conn: run.rows(conn, "fleet/declared_schedules"))
    names = {
        database: {row["name"] for row in rows}
        for database, rows in gathered.check_all().results.items()
    }
    return sorted(names.pop(name).difference(*names.values()))


async def jobs_after_removal(conn: Connection) -> int | None:
    """Return the number of open jobs in a removed database, and None for any other."""
    entry = (await roster.read(conn)).own
    return int(await run.value(conn, "fleet/open_jobs")) if entry and entry.is_removed else None


def left_behind(removal: Removal) -> list[str]:
    """Return warnings about the dead letters and schedules that stay in a removed database."""
    name = removal["removed"]
    warnings = []
    if letters := removal["dead_letters"]:
        warnings.append(
            f"The database keeps {quantity(sum(letters.values()), 'dead letter')} "
            f"({by_count(letters)}). While it is still listed, you can see its dead letters "
            f"with: awa dlq list --database {name}"
        )
    if schedules := removal["schedules"]:
        warnings.append(
            f"The database keeps {quantity(schedules, 'schedule')} that no worker declares. "
            "Create such schedules again in another database. "
            f"To see them, run: awa cron list --database {name}"
        )
    if pinned := removal["pinned_schedules"]:
        warnings.append(
            f"Workers declare {quantity(len(pinned), 'schedule')} only there ({some(pinned)}). "
            f'Change periodic(…, database="{name}"), or the workers won\'t start without {name}.'
        )
    return warnings


async def _entries(databases: Databases, name: str) -> list[roster.Entry]:
    (await gather(databases, lambda _, conn: check_schema(conn))).check_all()
    rosters = await nodes.rosters_of(databases)
    for listed, stored_roster in rosters.items():
        if error := nodes.swapped(
            listed, stored_roster.own.name if stored_roster.own else None, databases
        ):
            raise error
    entries = list(nodes.agreed(rosters).values())
    if all(entry.name != name for entry in entries):
        raise NotFound(f"the fleet has no database {name}")
    return entries


async def _refuse_open_jobs(conn: Connection, name: str) -> None:
    if jobs := await run.value(conn, "fleet/open_jobs"):
        raise Conflict(
            f"the database {name} still has {quantity(jobs, 'open job')}",
            hint=f"wait for its jobs or cancel them; to stop new ones, run: "
            f"{roster.drain_command(name)}",
        )


async def _mark(databases: Databases, statement: str, params: run.Params) -> None:
    (await gather(databases, lambda _, conn: run.count(conn, statement, params))).check_all()
    await roster.outlast_leases()
