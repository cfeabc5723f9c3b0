"""Write a command, an endpoint or a page once, for one database and for a fleet."""

import re
from collections.abc import Awaitable, Callable, Mapping
from typing import Concatenate, ParamSpec, TypeAlias, TypeVar

from awa.core.db.run import Connection
from awa.core.errors import NotFound
from awa.core.fleet.gather import Databases, gather

P = ParamSpec("P")
T = TypeVar("T")

Target: TypeAlias = Connection | Databases
"""A connection to one database, or the databases of a fleet."""
Locate: TypeAlias = Callable[[Databases], Awaitable[str]]
"""Returns the name of the database that holds an object."""


def either(
    one: Callable[Concatenate[Connection, P], Awaitable[T]], many: Callable[..., Awaitable[T]]
) -> Callable[Concatenate[Target, P], Awaitable[T]]:
    """Return a function that calls `one` for a connection, and `many` for a fleet."""

    def call(target: Target, /, *args: P.args, **kwargs: P.kwargs) -> Awaitable[T]:
        if isinstance(target, Mapping):
            return many(target, *args, **kwargs)
        return one(target, *args, **kwargs)

    return call


async def each(target: Target, work: Callable[[Connection], Awaitable[T]]) -> dict[str, T]:
    """Return the results of the reachable databases by name. A connection has the name ""."""
    if not isinstance(target, Mapping):
        return {"": await work(target)}
    return dict((await gather(target, lambda _, conn: work(conn))).check().results)


def holder_of(read: Callable[[Connection], Awaitable[object]]) -> Locate:
    """Locate an object with a unique id. `read` raises NotFound in the other databases."""

    async def locate(databases: Databases) -> str:
        found = await gather(databases, lambda _, conn: read(conn))
        if found.results:
            return next(iter(found.results))
        # It may be in an unreachable database, and then the caller should try again.
        error = min(found.errors.values(), key=lambda error: isinstance(error, NotFound))
        if isinstance(error, NotFound):
            raise NotFound(without_name(error.message, next(iter(found.errors))), hint=error.hint)
        raise error

    return locate


def for_database(text: str, name: str | None) -> str:
    """Limit the command that a text suggests to one database, because the default is all."""
    if name is None:
        return text
    variable = "URL_OF_" + re.sub(r"\W", "_", name).upper()
    text = text.replace('psql "$AWA_DATABASE_URL"', f'psql "${{{variable}:?}}"')
    command = r"\bawa (?=(batch-ops|cron|dlq|job|queue|storage) )"
    return re.sub(command, f"awa --database {name} ", text, count=1)


def without_name(message: str, name: str) -> str:
    """Return the message of an error without the name that `gather` has added."""
    return message.removeprefix(f"database {name}: ")
