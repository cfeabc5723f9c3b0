"""Do the same work in several databases at once. One that is down holds up no other."""

import asyncio
import socket
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Mapping
from contextlib import (
    AbstractAsyncContextManager,
    AsyncExitStack,
    asynccontextmanager,
    contextmanager,
    suppress,
)
from dataclasses import dataclass
from typing import Final, Generic, Self, TypeAlias, TypeVar

from awa.core.db.errors import mapped_errors
from awa.core.db.run import Connection
from awa.core.errors import AwaError, DatabaseError, SchemaNotMigrated, ValidationError
from awa.core.settings import Settings

T = TypeVar("T")

Borrow: TypeAlias = Callable[[], AbstractAsyncContextManager[Connection]]
Databases: TypeAlias = Mapping[str, Borrow]

UNREACHABLE: Final = (DatabaseError, SchemaNotMigrated)
# After a cancellation, the driver waits for the server. A second one ends that wait.
CANCEL_AGAIN_S: Final = 0.5


@dataclass(frozen=True, slots=True)
class Gathered(Generic[T]):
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

    def check(self) -> Self:
        """Raise the first error of a reachable database, or any error if there is no result."""
        for error in self.errors.values():
            if not isinstance(error, UNREACHABLE):
                raise error
        return self if self.results else self.check_all()

    def check_all(self, hint: str | None = None) -> Self:
        """Raise the first error, with the messages of all unreachable databases."""
        for error in self.errors.values():
            if isinstance(error, UNREACHABLE):
                error.details = {**(error.details or {}), "unreachable": self.unreachable}
                error.message, error.hint = "; ".join(self.unreachable.values()), hint or error.hint
            raise error
        return self


async def gather(
    databases: Databases, work: Callable[[str, Connection], Awaitable[T]]
) -> Gathered[T]:
    """Call `work(name, connection)` for each database that responds."""

    async def connected(name: str) -> T:
        async with responsive(databases[name]) as conn:
            return await work(name, conn)

    return await for_each(databases, connected)


async def for_each(names: Iterable[str], work: Callable[[str], Awaitable[T]]) -> Gathered[T]:
    """Call `work(name)` for all databases at once."""
    names = list(names)
    found: Gathered[T] = Gathered({}, {})
    outcomes = await asyncio.gather(*map(work, names), return_exceptions=True)
    for name, outcome in zip(names, outcomes, strict=True):
        if isinstance(outcome, AwaError):
            found.errors[name] = with_name(name, outcome)
        elif isinstance(outcome, BaseException):
            raise outcome
        else:
            found.results[name] = outcome
    return found


def with_name(name: str, error: AwaError) -> AwaError:
    """Add the name of the database to an error. Invalid input is invalid in all of them."""
    if "database" not in (error.details or {}):
        error.details = {**(error.details or {}), "database": name}
        if not isinstance(error, ValidationError):
            error.message = f"database {name}: {error.message}"
            error.args = (error.message, *error.args[1:])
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
    """Lends connections of a database whose time limit isn't that of the environment."""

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
        with suppress(OSError), socket.socket(fileno=socket.dup(conn.fileno())) as line:
            line.shutdown(socket.SHUT_RDWR)

    timer = asyncio.get_running_loop().call_later(timeout_s, cut)
    try:
        with mapped_errors():
            await conn.execute("")
    finally:
        if timer.cancelled():
            raise TimeoutError
        timer.cancel()
