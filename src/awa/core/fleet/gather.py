"""Query several databases concurrently, so that an unreachable database doesn't block the others.

A single database is a set of one with the name `SOLE`, and its errors are raised as they are. Other
modules distinguish it from a fleet with `is_fleet` and `is_member`.
`Gathered.check` is the one rule for partial results.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterator, Mapping
from contextlib import (
    AbstractAsyncContextManager,
    AsyncExitStack,
    asynccontextmanager,
    contextmanager,
    nullcontext,
)
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final, Self, TypeAlias, cast

from awa.core import lazy
from awa.core.errors import (
    AwaError,
    DatabaseError,
    SchemaNotMigrated,
    ValidationError,
    message_without_name,
    name_in_message,
)
from awa.core.support.waiting import end_tasks

if TYPE_CHECKING:
    from awa.core.db.dead_connections import disconnect
    from awa.core.db.errors import mapped_errors
    from awa.core.db.run import Connection
    from awa.core.settings import Settings
else:
    mapped_errors = lazy.name("awa.core.db.errors", "mapped_errors")
    Connection = lazy.hint("awa.core.db.run", "Connection")
    disconnect = lazy.name("awa.core.db.dead_connections", "disconnect")
    Settings = lazy.name("awa.core.settings", "Settings")


Borrow: TypeAlias = Callable[[], AbstractAsyncContextManager[Connection]]
Databases: TypeAlias = Mapping[str, Borrow]
Target: TypeAlias = Connection | Databases
"""Databases by name, or a connection that the caller holds, which is a set of one."""
Errors: TypeAlias = type[AwaError] | tuple[type[AwaError], ...]

SOLE: Final = ""
UNREACHABLE: Final = (DatabaseError, SchemaNotMigrated)
# After a cancellation, the driver waits for the server. A second one ends that wait.
CANCEL_AGAIN_S: Final = 0.5


@dataclass(frozen=True, slots=True)
class Gathered[T]:
    """The result or the error of each database."""

    results: dict[str, T]
    errors: dict[str, AwaError]

    @property
    def unreachable(self) -> dict[str, str]:
        """The error messages of the databases that can't be used."""
        return {
            name: error.message
            for name, error in self.errors.items()
            if isinstance(error, UNREACHABLE)
        }

    @property
    def reasons(self) -> dict[str, str]:
        """The messages of all errors, without the names of their databases."""
        return {name: message_without_name(error) for name, error in self.errors.items()}

    @property
    def is_fleet(self) -> bool:
        """False for the outcome of a single database."""
        return is_fleet(self.results)

    def merged(self, merge: Callable[[Gathered[T]], Any]) -> T:
        """Return the result of a single database as it is, and `merge` the results of a fleet."""
        return cast("T", merge(self)) if self.is_fleet else self.results[SOLE]

    def ignoring(self, ignore: Errors) -> Gathered[T]:
        """Leave out these errors, unless no database had another outcome."""
        errors = {
            name: error for name, error in self.errors.items() if not isinstance(error, ignore)
        }
        return Gathered(self.results, errors) if self.results or errors else self

    def check(self, ignore: Errors = (), hint: str | None = None) -> Gathered[T]:
        """Return the results that there are, or raise an error. The rules apply in this order:

        1. Errors in `ignore`, such as NotFound, count only if no database had another outcome.
        2. Any other error of a reachable database is raised.
        3. Unreachable databases are left out, and the caller reports them. Without any result,
           their errors are raised with the `hint`, because the object may be there.

        A caller that can't report a missing database, as in a sum, uses `check_all` as well.
        """
        checked = self.ignoring(ignore)
        if checked.errors and all(
            isinstance(failure, ignore) for failure in checked.errors.values()
        ):
            name, message = max(self.reasons.items(), key=lambda pair: len(pair[1]))
            raise _reworded(self.errors[name], message)  # the longest may suggest a name
        for error in checked.errors.values():
            if not isinstance(error, UNREACHABLE):
                raise error
        return checked if self.results else checked.check_all(hint)

    def check_all(self, hint: str | None = None) -> Self:
        """Raise the first error, with the messages of all unreachable databases."""
        for error in self.errors.values():
            if isinstance(error, UNREACHABLE):
                error.details = {**(error.details or {}), "unreachable": self.unreachable}
                if any((e.details or {}).get("outcome_unknown") for e in self.errors.values()):
                    error.details["outcome_unknown"] = True
                error.message = "; ".join(self.unreachable.values())
                error.hint = hint or error.hint
            raise error
        return self


def as_databases(target: Target) -> Databases:
    """Return the databases. A connection that the caller holds is a set of one."""
    return target if isinstance(target, Mapping) else as_only(lambda: nullcontext(target))


def as_only[T](value: T) -> dict[str, T]:
    """Return a mapping by database for a database that isn't part of a fleet."""
    return {SOLE: value}


def is_fleet(target: Target | Mapping[str, object]) -> bool:
    """Return whether a target, or a mapping with a value for each database, stands for a fleet."""
    return isinstance(target, Mapping) and SOLE not in target


def is_member(name: str) -> bool:
    """Return whether the database with this name is part of a fleet."""
    return name != SOLE


def sole(target: Target) -> AbstractAsyncContextManager[Connection]:
    """Borrow the connection of a target that isn't a fleet."""
    return as_databases(target)[SOLE]()


def only(databases: Databases, names: Collection[str]) -> Databases:
    """Return the databases with these names, in their original order."""
    return {name: borrow for name, borrow in databases.items() if name in names}


def all_but(target: Target, names: Collection[str]) -> Databases:
    """Return the databases that don't have these names."""
    return {name: borrow for name, borrow in as_databases(target).items() if name not in names}


@asynccontextmanager
async def borrowed(target: Target) -> AsyncIterator[Databases]:
    """Yield the databases for several steps. A single database lends one connection for all."""
    databases = as_databases(target)
    async with nullcontext(databases) if is_fleet(databases) else sole(databases) as connected:
        yield as_databases(connected)


async def gather[T](
    target: Target,
    work: Callable[[str, Connection], Awaitable[T]],
    *,
    others_wait_s: float | None = None,
) -> Gathered[T]:
    """Call `work(name, connection)` for each database that responds. See `for_each`."""
    databases = as_databases(target)

    async def connected(name: str) -> T:
        async with responsive(databases[name]) if is_member(name) else databases[name]() as conn:
            return await work(name, conn)

    return await for_each(databases, connected, others_wait_s=others_wait_s)


async def for_each[T](
    names: Collection[str],
    work: Callable[[str], Awaitable[T]],
    *,
    others_wait_s: float | None = None,
) -> Gathered[T]:
    """Call `work(name)` for all databases at once.

    With `others_wait_s`, calls that take that much longer than the first successful one are
    cancelled, and have neither a result nor an error.
    """
    if SOLE in names:
        return Gathered({SOLE: await work(SOLE)}, {})
    calls = {name: asyncio.ensure_future(work(name)) for name in names}
    running = set(calls.values())
    wait_s = None
    try:
        while running and wait_s is None:
            done, running = await asyncio.wait(running, return_when=asyncio.FIRST_COMPLETED)
            if any(not call.cancelled() and call.exception() is None for call in done):
                wait_s = others_wait_s
        if running:
            _, running = await asyncio.wait(running, timeout=wait_s)
    finally:
        await end_tasks(running, 0.0)
        await asyncio.gather(*calls.values(), return_exceptions=True)  # marks errors as retrieved
    outcome: Gathered[T] = Gathered({}, {})
    for name, call in calls.items():
        try:
            if call not in running:
                outcome.results[name] = call.result()
        except AwaError as error:
            outcome.errors[name] = with_name(name, error)
    return outcome


def with_name(name: str, error: AwaError) -> AwaError:
    """Add the name of the database to an error. Invalid input is invalid in all of them."""
    if is_member(name) and "database" not in (error.details or {}):
        error.details = {**(error.details or {}), "database": name}
        if not isinstance(error, ValidationError):
            name_in_message(name, error)
    return error


def unnamed(name: str, error: AwaError) -> AwaError:
    """Undo `with_name`, for a caller that shows the error beside the name."""
    details = {key: value for key, value in (error.details or {}).items() if key != "database"}
    error.details = details or None
    return _reworded(error, message_without_name(error))


def _reworded(error: AwaError, message: str) -> AwaError:
    error.message = message
    error.args = (message, *error.args[1:])
    return error


@contextmanager
def named_errors(name: str) -> Iterator[None]:
    """Add the name of the database to the errors of the block."""
    try:
        yield
    except AwaError as error:
        with_name(name, error)
        raise


@dataclass(frozen=True, slots=True)
class TimedBorrow:
    """Lends connections of a database with its own timeout, instead of AWA_FLEET_TIMEOUT_S."""

    borrow: Borrow
    timeout_s: float

    def __call__(self) -> AbstractAsyncContextManager[Connection]:
        return self.borrow()


@asynccontextmanager
async def responsive(borrow: Borrow) -> AsyncIterator[Connection]:
    """Yield a connection whose server has just responded. The block itself has no time limit."""
    timed = isinstance(borrow, TimedBorrow) and borrow.timeout_s
    timeout_s = timed or Settings.from_env().fleet_timeout_s
    async with AsyncExitStack() as stack:
        try:
            async with asyncio.timeout(timeout_s + CANCEL_AGAIN_S), asyncio.timeout(timeout_s):
                conn = await stack.enter_async_context(borrow())
            await _ping(conn, timeout_s)
        except TimeoutError:
            raise no_response(timeout_s) from None
        yield conn


def no_response(timeout_s: float) -> DatabaseError:
    """Return the error for a database that neither responds nor refuses the connection."""
    return DatabaseError(
        f"no response within {timeout_s:g} s",
        hint="check the server and the network, or raise AWA_FLEET_TIMEOUT_S",
    )


async def _ping(conn: Connection, timeout_s: float) -> None:
    """Make a round trip. Cancelling it would wait for the server, so the socket is shut down."""

    def cut() -> None:
        timer.cancel()
        disconnect(conn)

    timer = asyncio.get_running_loop().call_later(timeout_s, cut)
    try:
        with mapped_errors():
            await conn.execute("")
    finally:
        if timer.cancelled():
            raise TimeoutError
        timer.cancel()
