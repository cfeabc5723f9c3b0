"""Check that a program's own connection leads to the right database of its fleet.

The program may hold the last connection of a pool, so the usual case borrows no other.
"""

from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine
from contextlib import asynccontextmanager
from functools import partial
from typing import Any, TypeAlias

from awa.apps.client.client import AsyncClient
from awa.apps.fleet.members import FleetMembers
from awa.core.db import run
from awa.core.db.pool import connect_like
from awa.core.db.run import Connection
from awa.core.engine.inserting.route import Route
from awa.core.errors import Conflict, NotFound
from awa.core.fleet import coordinator, nodes, roster
from awa.core.fleet.gather import TimedBorrow, gather
from awa.core.fleet.placement import Key

OnPools: TypeAlias = Callable[[Coroutine[Any, Any, Any]], Awaitable[Any]]
"""Runs a call that needs the fleet's pools. Blocking code has them in another thread."""


async def checked(
    members: FleetMembers, conn: Connection, key: Key | None, on_pools: OnPools
) -> Connection | Route:
    """Return the connection to insert on. Raises Conflict, and leaves its transaction usable."""
    (database,) = await run.rows(conn, "fleet/fingerprint")
    if database["has_citus"] and members.rule is None and key is not None:
        route = await coordinator.routed(conn, key, members.clients, members.citus_table)
        if route is not None:
            return route
    fingerprint = database["fingerprint"]
    lease = members.lease
    if (name := members.fingerprints.get(fingerprint)) is None:
        joined_as = entry.name if (entry := (await roster.read(conn)).own) else None
        try:
            name = await on_pools(_name(members, database, joined_as))
        except Conflict:
            if joined_as is None:
                await coordinator.refuse(conn, has_rule=members.rule is not None)
            raise
        if name is None:
            return conn
        members.fingerprints[fingerprint] = name
    (await lease.renew_on(conn)).check(name)
    if key is None:
        return conn
    if members.rule is not None:
        holder = members.rule(key)
    elif database["has_citus"] or members.citus_table is not None:
        holder = await _citus_holder(members, conn, key, name, on_pools)
    else:
        if lease.has_expired and len(members.clients) > 1:  # this database hasn't joined
            await on_pools(lease.renew())
        holder = lease.hashed(key)
    if holder != name:
        raise Conflict(
            f"the key {str(key)!r} belongs to the database {holder}, but the connection leads "
            f"to {name}",
            hint="connect to the database of fleet.database_for(key), or leave out the key",
            details={"belongs_to": holder},
        )
    return conn


async def _name(members: FleetMembers, database: run.Row, joined_as: str | None) -> str | None:
    """Return the name of a connection's database, or None if an outage leaves that open."""

    recorded: set[str] = set()

    async def confirm(_: str, conn: Connection) -> None:
        if await run.value(conn, "fleet/fingerprint") != database["fingerprint"]:
            recorded.update((await roster.read(conn)).members)
            raise NotFound("this is another database")

    unpooled = {
        name: TimedBorrow(partial(_connected, client), client.settings.fleet_timeout_s)
        for name, client in members.clients.items()
    }
    responses = await gather(unpooled, confirm, others_wait_s=0.0)
    for name in responses.results:
        if error := nodes.swapped(name, joined_as, members.clients):
            raise error
        return name
    if joined_as in responses.unreachable:
        return joined_as
    if joined_as in recorded and joined_as not in members.clients:
        return joined_as  # a member that this program doesn't list
    if joined_as is None and responses.unreachable.keys() - recorded:
        return None
    raise Conflict(
        f"the connection leads to the database {database['name']!r}, which isn't in the fleet, "
        "so none of its workers would run the job",
        hint=f"connect to one of its databases ({', '.join(members.clients)}), or leave out the "
        "connection",
    )


@asynccontextmanager
async def _connected(client: AsyncClient) -> AsyncIterator[Connection]:
    async with await connect_like(client.pool) as conn:
        yield conn


async def _citus_holder(
    members: FleetMembers, conn: Connection, key: Key, name: str, on_pools: OnPools
) -> str:
    placement = members.placement
    place = await on_pools(placement.of(key))
    if place.database != name or not await placement.holds(conn, key, place):
        placement.forget(key)  # the shard may have moved
        place = await on_pools(placement.of(key))
    return members.lease.hashed(key) if place.shard is None else str(place.database)
