"""Requests about all databases of a fleet.

Each database keeps its own pool, shares, time limits and masking. One that was down at its last
check is left out at once, so it doesn't slow down the pages of the others.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import (
    AbstractAsyncContextManager,
    AsyncExitStack,
    asynccontextmanager,
    suppress,
)
from functools import partial
from typing import Any, Final

from fastapi import Request

from awa.core.db.migrate import check_schema
from awa.core.db.run import Connection
from awa.core.errors import AwaError, DatabaseError, SchemaNotMigrated, invalid_field
from awa.core.fleet.gather import Borrow, as_only, gather, is_fleet, sole
from awa.core.fleet.nodes import locate
from awa.core.fleet.roster import database_for
from awa.core.logs import Log
from awa.toolkit.fleet import Locate, Target
from awa.toolkit.http.context import NeedsDatabase, ServerContext, changing, reading, served
from awa.toolkit.http.shares import Use

CHECK_INTERVAL_S: Final = 1.0
RECOVERY_WAIT_S: Final = 0.05
# The cause may name hosts and roles, so it is only logged.
UNAVAILABLE: Final = "the database is not available"
OUTDATED: Final = "the schema is not up to date"

Begin = Callable[[ServerContext], AbstractAsyncContextManager[Connection]]
Check = Callable[[Connection], Awaitable[None]]

log = Log("awa.api")


class RequestTarget(dict[str, Borrow]):
    """The databases of a request. Each step of a service is a transaction of its own.

    In an `async with` block, all steps in a single database share one transaction.
    """

    async def __aenter__(self) -> Target:
        self._held = AsyncExitStack()
        if is_fleet(self):
            return self
        return await self._held.enter_async_context(sole(self))

    async def __aexit__(self, *error: Any) -> None:
        await self._held.__aexit__(*error)


def target_of(request: Request, use: Use = Use.READ, check: Check | None = None) -> RequestTarget:
    """Return the target for a service: the whole fleet, or the only database of the request.

    `use` is READ or SEARCH as for `reading`, and CHANGE or URGENT as for `changing`. Each
    transaction begins with `check`, which can lock a row and refuse the change.
    """
    begin: Begin = partial(reading, request, search=use is Use.SEARCH)
    if use in (Use.CHANGE, Use.URGENT):
        begin = partial(changing, request, urgent=use is Use.URGENT)

    @asynccontextmanager
    async def checked(member: ServerContext) -> AsyncIterator[Connection]:
        async with begin(member) as conn:
            if check:
                await check(conn)
            yield conn

    return databases_of(served(request), checked, unreachable(request))


def unreachable(request: Request) -> dict[str, str]:
    """Return the databases that this request has had to leave out so far, with the reasons."""
    state = request.scope.setdefault("state", {})
    left_out: dict[str, str] = state.setdefault("awa_unreachable", {})
    return left_out


def with_gaps(request: Request, document: dict[str, Any]) -> dict[str, Any]:
    """Add the databases that are missing from a fleet's response."""
    return document | {"unreachable": unreachable(request)} if served(request).members else document


async def select_database(request: Request, find: Locate) -> None:
    """Continue a request to a fleet in the database that holds its object."""
    if served(request).members:
        request.state.awa_database = await find(target_of(request))


async def select_job(request: Request, job_id: int) -> None:
    """Continue a request to a fleet in the database of this job."""
    hint = "name the job's database by starting the path with /db/NAME"
    await select_database(request, partial(locate, job=job_id, hint=hint))


async def select_key(request: Request, key: str | int | None) -> None:
    """Continue a request to a fleet in the database of this key."""
    if key is None:
        if members := served(request).members:
            error = NeedsDatabase.among(members)
            error.hint = f"pass key, or {error.hint}"
            raise error
        return
    if not served(request).members:
        raise invalid_field("key", "requires a fleet, and a path without /db/NAME")
    await select_database(request, partial(database_for, key=key))


def databases_of(fleet: ServerContext, begin: Begin, left_out: dict[str, str]) -> RequestTarget:
    """Return the databases with this kind of transaction. Failures are added to `left_out`."""
    if not fleet.members:
        return RequestTarget(as_only(partial(begin, fleet)))

    @asynccontextmanager
    async def transaction(name: str, member: ServerContext) -> AsyncIterator[Connection]:
        try:
            if not (problem := await problem_of(member)):
                async with begin(member) as conn:
                    yield conn
                return
        except (DatabaseError, SchemaNotMigrated) as error:
            log.warning("database %s: %s", name, error)
            left_out[name] = _public(error)
            raise DatabaseError(left_out[name]) from error
        except asyncio.CancelledError:  # the time limit for connecting
            left_out[name] = UNAVAILABLE
            raise
        left_out[name] = problem
        raise DatabaseError(problem)

    return RequestTarget(
        (name, partial(transaction, name, member)) for name, member in fleet.members.items()
    )


async def problems_of(
    fleet: ServerContext, check: Callable[[ServerContext], Awaitable[str | None]]
) -> list[str | None]:
    """Return for each database why it can't be used, or what `check` has found, or None."""

    async def problem(member: ServerContext) -> str | None:
        try:
            return await problem_of(member) or await check(member)
        except AwaError as error:
            return error.message

    return await asyncio.gather(*map(problem, fleet.members.values()))


async def problem_of(member: ServerContext) -> str | None:
    """Return why a database can't be used, or None. All requests share one check."""
    with suppress(TimeoutError):  # the check continues in the background
        async with asyncio.timeout(RECOVERY_WAIT_S if member.problem else None):
            await member.recent.get("check", CHECK_INTERVAL_S, partial(_check, member))
    return member.problem


async def _check(member: ServerContext) -> None:
    name = str(member.name)
    begin = partial(member.reading, Use.URGENT)
    error = (await gather({name: begin}, lambda _, conn: check_schema(conn))).errors.get(name)
    if error and not member.problem:
        log.warning("leaving out %s", error)
    elif member.problem and not error:
        log.info("the database %s is available again", name)
    member.problem = _public(error) if error else None


def _public(error: AwaError) -> str:
    return OUTDATED if isinstance(error, SchemaNotMigrated) else UNAVAILABLE
