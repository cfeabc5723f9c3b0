"""Write a method, a command, an endpoint or a page once, for one database and for a fleet.

A service takes a `Target` and uses `each`. A method of the client passes it `self._databases`, or
is written for one database and has one of the decorators below.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import update_wrapper, wraps
from typing import (
    TYPE_CHECKING,
    Any,
    Concatenate,
    Final,
    Generic,
    ParamSpec,
    Protocol,
    TypeAlias,
    TypeVar,
    cast,
)

from awa.core import lazy
from awa.core.errors import NotFound
from awa.core.fleet.gather import SOLE, Borrow, Databases, Errors, Gathered, as_databases, gather
from awa.core.fleet.gather import Target as Target  # noqa: PLC0414
from awa.core.job import Job
from awa.core.logs import Log
from awa.toolkit import merge as merges

if TYPE_CHECKING:
    from awa.core.db.run import Connection
else:
    Connection = lazy.hint("awa.core.db.run", "Connection")

P = ParamSpec("P")
T = TypeVar("T")
F = TypeVar("F", bound=Callable[..., Awaitable[Any]])

Locate: TypeAlias = Callable[[Databases], Awaitable[str]]
"""Returns the name of the database that holds an object."""

REPEATED_IN: Final[ContextVar[Databases | None]] = ContextVar("repeated_in", default=None)
"""The databases in each of which the current method or command runs."""

# A search in quotes is left as it is. The id of a rule is the same in the whole fleet.
_COMMAND: Final = re.compile(
    r"((?<!\w)'[^'\n]*')|\bawa "
    r"(?=(?:batch-ops|bulk|callback|cron|dlq|events|job|queue|storage|workflow) "
    r"|rule (?!end|change))"
)


log = Log("awa.fleet")


class Service(Generic[P, T]):
    """A function for one connection that `takes_target` has made to work on any target."""

    def __init__(
        self,
        work: Callable[Concatenate[Connection, P], Awaitable[T]],
        merge: Callable[..., Any],
        ignore: Errors,
    ) -> None:
        update_wrapper(self, work)
        self._work, self._merge, self._ignore = work, merge, ignore

    async def __call__(self, target: Target, /, *args: P.args, **kwargs: P.kwargs) -> T:
        """Return the merged result, or raise the error that `Gathered.check` chooses."""
        outcome = await self.parts(target, *args, **kwargs)
        log_gaps(target, outcome)
        options = (self._work.__kwdefaults__ or {}) | kwargs
        limit = [options["limit"]] if "limit" in options else []
        return outcome.check(self._ignore).merged(lambda parts: self._merge(parts, *limit))

    async def parts(self, target: Target, /, *args: P.args, **kwargs: P.kwargs) -> Gathered[T]:
        """Return the result or the error of each database."""
        return await gather(target, lambda _, conn: self._work(conn, *args, **kwargs))


def takes_target(
    merge: Callable[..., Any] = merges.by_database, ignore: Errors = NotFound
) -> Callable[[Callable[Concatenate[Connection, P], Awaitable[T]]], Service[P, T]]:
    """Make a service of a function that does the same in each database, on its own.

    `merge` combines the results of a fleet, see `merge.py`. If the function has the keyword
    `limit`, `merge` gets it too. Errors in `ignore` count only if all databases raise them, so by
    default it is enough if one has the object.

    A limit or a decision for the whole fleet can't be made in one database. Such a service calls
    `gather` itself.
    """
    return lambda work: Service(work, merge, ignore)


class ProgramDatabases(dict[str, Borrow]):
    """The databases of a program's `Fleet`, whose outages `log_gaps` reports."""


def log_gaps(target: Target, outcome: Gathered[Any]) -> None:
    """Log what a result leaves out, for a Python program, which may never look at `unreachable`."""
    if isinstance(target, ProgramDatabases) and outcome.results:
        for message in outcome.unreachable.values():
            log.warning("continuing without %s", message)


class Members(Protocol):
    """The clients of a fleet's databases."""

    @property
    def databases(self) -> Databases: ...

    async def each(self, call: Callable[[Any], Awaitable[T]]) -> Gathered[T]: ...

    async def of_job(self, job: Job[Any] | int, database: str | None, *, waits: bool) -> Any: ...

    async def home(self) -> Any: ...


@contextmanager
def repeating_in(databases: Databases) -> Iterator[None]:
    """Set `REPEATED_IN`, so that a limit for the whole fleet applies to the sum of the calls."""
    token = REPEATED_IN.set(databases)
    try:
        yield
    finally:
        REPEATED_IN.reset(token)


def in_each_database(merge: Callable[..., Any], ignore: Errors = NotFound) -> Callable[[F], F]:
    """In a fleet, run a method in all databases, and `merge` the results (see `merge.py`).

    By default, it is enough if one database has the object. `merge` also gets the call's `limit`.
    """

    async def route(members: Members, method: Any, /, *args: Any, **named: Any) -> Any:
        with repeating_in(members.databases):
            outcome = await members.each(lambda client: method(client, *args, **named))
        options = (method.__kwdefaults__ or {}) | named
        limit = [options["limit"]] if "limit" in options else []
        return merge(outcome.check(ignore), *limit)

    return _routed(route)


def in_job_database(*, waits: bool = False) -> Callable[[F], F]:
    """In a fleet, run a method in the database of its job, or in the one that `database` names.

    A method that `waits` gets the job as it was given, and also begins during an outage.
    """

    async def route(
        members: Members, method: Any, /, *args: Any, database: str | None = None, **named: Any
    ) -> Any:
        job, *rest = args or (named.pop("job" if waits else "job_id", None),)
        client = await members.of_job(job, database, waits=waits)
        given = job.id if isinstance(job, Job) and not waits else job
        return await method(client, given, *rest, **named)

    return _routed(route)


def in_home_database() -> Callable[[F], F]:
    """In a fleet, run a method in the database of the unique jobs that have no `key`."""

    async def route(members: Members, method: Any, /, *args: Any, **named: Any) -> Any:
        return await method(await members.home(), *args, **named)

    return _routed(route)


def _routed(route: Callable[..., Awaitable[Any]]) -> Callable[[F], F]:
    def decorate(method: F) -> F:
        @wraps(method)
        async def call(client: Any, /, *args: Any, **named: Any) -> Any:
            if client._members is None:
                return await method(client, *args, **named)
            return await route(client._members, method, *args, **named)

        return cast("F", call)

    return decorate


async def each(
    target: Target, work: Callable[[Connection], Awaitable[T]], ignore: Errors = ()
) -> dict[str, T]:
    """Return the results of the reachable databases by name, as `Gathered.check` decides."""
    return (await gather(target, lambda _, conn: work(conn))).check(ignore).results


def either(
    one: Callable[Concatenate[Connection, P], Awaitable[T]], many: Callable[..., Awaitable[T]]
) -> Callable[Concatenate[Target, P], Awaitable[T]]:
    """Return a service whose result has another form in a fleet, which `many` returns."""

    async def call(target: Target, /, *args: P.args, **kwargs: P.kwargs) -> T:
        databases = as_databases(target)
        if SOLE not in databases:
            return await many(databases, *args, **kwargs)
        async with databases[SOLE]() as conn:
            return await one(conn, *args, **kwargs)

    return call


def holder_of(read: Callable[[Connection], Awaitable[object]]) -> Locate:
    """Locate an object with a unique id. `read` raises NotFound in the other databases."""

    async def locate(databases: Databases) -> str:
        outcome = await gather(databases, lambda _, conn: read(conn))
        # Once the object is found, a busy database elsewhere doesn't matter.
        return next(iter(outcome.results or outcome.check(NotFound).results))

    return locate


def for_database(text: str, name: str | None) -> str:
    """Limit the command that a text suggests to one database, because the default is all."""
    if name is None:
        return text
    variable = "URL_OF_" + re.sub(r"\W", "_", name).upper()
    text = text.replace('psql "$AWA_DATABASE_URL"', f'psql "${{{variable}:?}}"')
    return _COMMAND.sub(lambda found: found[1] or f"awa --database {name} ", text)
