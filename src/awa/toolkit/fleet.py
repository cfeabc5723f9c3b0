"""Write a service once, for one database and for a fleet.

A service takes a `Target` and returns the merged result. Write it for one connection and add
`takes_target`, or use `each` or `gather` in it. Every interface calls it once.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager
from functools import update_wrapper, wraps
from typing import (
    TYPE_CHECKING,
    Any,
    Concatenate,
    Protocol,
    TypeAlias,
    cast,
)

from awa.core import lazy
from awa.core.errors import NotFound, invalid_field
from awa.core.fleet.gather import Borrow, Databases, Errors, Gathered, gather
from awa.core.fleet.gather import Target as Target  # noqa: PLC0414
from awa.core.job import Job
from awa.core.logs import Log
from awa.toolkit import merge as merges

if TYPE_CHECKING:
    from awa.core.db.run import Connection
else:
    Connection = lazy.hint("awa.core.db.run", "Connection")


Locate: TypeAlias = Callable[[Databases], Awaitable[str]]
"""Returns the name of the database that holds an object."""

log = Log("awa.fleet")


class Service[**P, T]:
    """A function for one connection that `takes_target` has made to work on any target."""

    def __init__(
        self,
        work: Callable[Concatenate[Connection, P], Awaitable[T]],
        merge: Callable[..., Any],
        ignore: Errors,
    ) -> None:
        update_wrapper(self, work)
        self._work = work
        self._merge = merge
        self._ignore = ignore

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


def takes_target[**P, T](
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

    async def of_job(self, job: Job[Any] | int, database: str | None, *, waits: bool) -> Any: ...

    def expecting_job(
        self, conn: Connection, job: Job[Any] | int | None
    ) -> AbstractAsyncContextManager[None]: ...


def in_job_database[F: Callable[..., Awaitable[Any]]](*, waits: bool = False) -> Callable[[F], F]:
    """In a fleet, run a client's method in the database of its job, or in the named `database`.

    A method that `waits` gets the job as it was given, and also begins during an outage. Inside
    `awa.testing.eager`, a call about an eager job never reaches a database. A call with the
    caller's `connection` runs where that leads.
    """
    parameter = "job" if waits else "job_id"

    def decorate(method: F) -> F:
        @wraps(method)
        async def call(client: Any, /, *args: Any, **named: Any) -> Any:
            if (eager := client._eager) is not None:
                job = args[0] if args else named.get(parameter)
                if eager.has_started(job):
                    return await eager.call_about(job, method.__name__)
            has_connection = named.get("connection") is not None
            if has_connection and named.pop("database", None) is not None:
                raise invalid_field("database", "can't be combined with connection")
            if has_connection or client._members is None:
                return await method(client, *args, **named)
            database = named.pop("database", None)
            job, *rest = args or (named.pop(parameter, None),)
            member = await client._members.of_job(job, database, waits=waits)
            job_or_id = job.id if isinstance(job, Job) and not waits else job
            return await method(member, job_or_id, *rest, **named)

        return cast("F", call)

    return decorate


async def each[T](target: Target, work: Callable[[Connection], Awaitable[T]]) -> dict[str, T]:
    """Return the results of the reachable databases by name, as `Gathered.check` decides."""
    return (await gather(target, lambda _, conn: work(conn))).check().results


def holder_of(read: Callable[[Connection], Awaitable[object]]) -> Locate:
    """Locate an object with a unique id. `read` raises NotFound in the other databases."""

    async def locate(databases: Databases) -> str:
        outcome = await gather(databases, lambda _, conn: read(conn))
        # Once the object is found, a busy database elsewhere doesn't matter.
        return next(iter(outcome.results or outcome.check(NotFound).results))

    return locate
