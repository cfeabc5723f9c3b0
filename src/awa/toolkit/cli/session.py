"""Run the asynchronous part of a command, with a client for the right database.

`run` finds the database or starts the embedded one, checks the schema, and cleans up, even after
Ctrl-C. `if_interrupted` is then the message. In a fleet, it also selects the databases, so most
commands are written for one database only.
"""

import asyncio
import inspect
import os
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterator, Mapping
from contextlib import (
    AbstractAsyncContextManager,
    AbstractContextManager,
    AsyncExitStack,
    asynccontextmanager,
    contextmanager,
    nullcontext,
    suppress,
)
from dataclasses import dataclass, field
from enum import Enum
from functools import partial, wraps
from pathlib import Path
from time import monotonic
from typing import Any, Concatenate, Final, Generic, ParamSpec, TypeVar

import typer
from psycopg.errors import InsufficientPrivilege

from awa.core.db import run as sql
from awa.core.db.errors import mapped_errors
from awa.core.db.migrate import check_schema
from awa.core.db.pool import connect
from awa.core.db.run import Connection
from awa.core.errors import AwaError, DatabaseError, ValidationError
from awa.core.fleet.config import from_context_file
from awa.core.fleet.gather import Borrow, Databases, gather, only, unnamed
from awa.core.fleet.nodes import locate
from awa.core.query.masking import Mask, masking
from awa.core.settings import Settings
from awa.toolkit.cli.errors import Interrupted
from awa.toolkit.cli.flags import with_parameters
from awa.toolkit.cli.fleet import FleetOutput, PartOutput, check_all_done
from awa.toolkit.cli.options import (
    ALL_DATABASES,
    URL_VARIABLES,
    Options,
    find_fleet,
    find_url,
    options_of,
)
from awa.toolkit.cli.output import Output
from awa.toolkit.client import ClientBase
from awa.toolkit.fleet import Locate, Service, Target, repeating_in

P = ParamSpec("P")
T = TypeVar("T")
C = TypeVar("C", bound=ClientBase)

DATA_DIR_VARIABLE: Final = "AWA_DATA_DIR"
RETRY_DATABASE_S: Final = 15.0


class Scope(Enum):
    """The way a command runs in a fleet, unless --database names one database."""

    EACH = "runs in one database after the other"
    CHOSEN = "runs in each database only with --database all"
    TOGETHER = "runs once, and reaches the databases through `Session.target`"


@dataclass(slots=True)
class Session(Generic[C]):
    """One run of a command, with the client methods that it needs."""

    client: C
    out: Output
    if_interrupted: str = "Interrupted."
    databases: Databases | None = None
    """The fleet, for the scope TOGETHER."""
    errors: dict[str, AwaError] = field(default_factory=dict)
    """The databases of the fleet in which the command has failed."""
    fleet_out: FleetOutput | None = None

    def target(self) -> AbstractAsyncContextManager[Target]:
        """Yield the fleet, or a connection to the only database."""
        return nullcontext(self.databases) if self.databases else self.client.connection()

    async def call(
        self,
        function: Callable[Concatenate[Target, P], Awaitable[T]],
        /,
        *args: P.args,
        **kwargs: P.kwargs,
    ) -> T:
        """Call a function with the target, and note the databases that it couldn't reach."""
        async with self.target() as target:
            result = await function(target, *args, **kwargs)
        if isinstance(result, dict) and "unreachable" in result:
            self.errors = {name: DatabaseError(why) for name, why in result["unreachable"].items()}
        return result

    async def parts(
        self, service: Service[P, T], /, *args: P.args, **kwargs: P.kwargs
    ) -> list[tuple[Output, T]]:
        """Call a service, and return the result of each database with the output to write it to.

        A fleet's errors are reported when the command ends. Later calls skip those databases.
        """
        if self.databases is None or self.fleet_out is None:
            return [(self.out, await self.call(service, *args, **kwargs))]
        usable = only(self.databases, self.databases.keys() - self.errors.keys())
        outcome = await service.parts(usable, *args, **kwargs)
        self.errors |= {name: unnamed(name, error) for name, error in outcome.errors.items()}
        return [(PartOutput(self.fleet_out, name), part) for name, part in outcome.results.items()]


def run(
    context: typer.Context,
    work: Callable[[Session[C]], Awaitable[object]],
    methods: Callable[[str], C],
    scope: Scope | Locate = Scope.EACH,
    *,
    must_fit: bool = True,
) -> None:
    """Run a command with the databases of the global options.

    `methods` is the class of client methods that the command uses. Unless `must_fit` is false, the
    schema must belong to this version. A command with a `job_id` runs in the database of that job.
    """
    options = options_of(context)
    urls = whole_fleet(options)
    if urls is None:
        with database(options) as url:
            run_client(_client(methods, url), options, work, must_fit=must_fit)
        return
    given = {name for name, value in context.params.items() if value is not None}
    paged = scope is Scope.EACH and given & {"cursor", "before_id"}
    if "job_id" in given:
        scope = partial(locate, job=context.params["job_id"])
    elif paged or (scope is Scope.CHOSEN and options.database is None):
        everywhere = "" if paged else f", or --database {ALL_DATABASES} to run it in each"
        raise ValidationError(
            "this command needs one database of the fleet",
            hint=f"add --database NAME ({', '.join(urls)}){everywhere}",
        )
    clients = {name: _client(methods, url) for name, url in urls.items()}
    session = Session(next(iter(clients.values())), Output(as_json=options.as_json))
    try:
        asyncio.run(_run_in_fleet(session, clients, work, scope))
    except KeyboardInterrupt:
        raise Interrupted(session.out.label + session.if_interrupted) from None
    check_all_done(list(urls), session.errors)


def require_choice(context: typer.Context, *, allow_all: bool = True) -> None:
    """Raise ValidationError if a command would cover a fleet only because that is the default.

    Commands that create jobs call this. So do those with the cursor of one database, without
    `allow_all`.
    """
    options = options_of(context)
    urls = whole_fleet(options, quiet=True)
    if urls is not None and (options.database is None or not allow_all):
        everywhere = f", or --database {ALL_DATABASES} to run it in each" if allow_all else ""
        raise ValidationError(
            "this command needs one database of the fleet",
            hint=f"add --database NAME ({', '.join(urls)}){everywhere}",
        )


def in_session(
    methods: Callable[[str], C], scope: Scope = Scope.EACH
) -> Callable[[Callable[Concatenate[Session[C], ...], Awaitable[None]]], Callable[..., None]]:
    """Make a command of a coroutine function, if nothing must be checked before connecting."""

    def decorate(work: Callable[..., Awaitable[None]]) -> Callable[..., None]:
        def command(context: typer.Context, **given: Any) -> None:
            run(context, partial(work, **given), methods, scope)

        own, of_work = (inspect.signature(one).parameters.values() for one in (command, work))
        return with_parameters(wraps(work)(command), [next(iter(own)), *list(of_work)[1:]])

    return decorate


def _client(methods: Callable[[str], C], url: str) -> C:
    client = methods(url)
    client._connector.private = True
    return client


async def _run_in_fleet(
    session: Session[C],
    clients: Mapping[str, C],
    work: Callable[[Session[C]], Awaitable[object]],
    scope: Scope | Locate,
) -> None:
    databases = {name: client.connection for name, client in clients.items()}
    async with AsyncExitStack() as stack:
        for client in clients.values():
            stack.push_async_callback(client.close)
        if not isinstance(scope, Scope):
            session.out.database = await scope(databases)
            session.client = clients[session.out.database]
            async with session.client.connection() as conn:
                stack.enter_context(_as_role(is_viewer=await _check_schema(conn)))
            await work(session)
            return
        checked = await gather(databases, lambda _, conn: _check_schema(conn))
        session.errors = checked.errors
        stack.enter_context(_as_role(is_viewer=any(checked.results.values())))
        down = {n: retried_later(databases[n], why) for n, why in checked.reasons.items()}
        session.fleet_out = FleetOutput(as_json=session.out.as_json)
        stack.callback(session.fleet_out.finish)
        if scope is Scope.TOGETHER:
            session.databases = {**databases, **down}
            if checked.results:
                await work(session)
            return
        with repeating_in({**databases, **down}):
            await _run_in_each(session, clients, work)


def retried_later(borrow: Borrow, problem: str) -> Borrow:
    """Leave out a database that failed its check, so that not every step waits for it again.

    Long commands such as `watch` use it when a later check succeeds.
    """
    failed_s: float | None = monotonic()

    @asynccontextmanager
    async def connected() -> AsyncIterator[Connection]:
        nonlocal failed_s
        if failed_s is not None:
            if monotonic() - failed_s < RETRY_DATABASE_S:
                raise DatabaseError(problem)
            failed_s = monotonic()
            async with borrow() as conn:
                await _check_schema(conn)
            failed_s = None
        async with borrow() as conn:
            yield conn

    return connected


async def _run_in_each(
    session: Session[C], clients: Mapping[str, C], work: Callable[[Session[C]], Awaitable[object]]
) -> None:
    for name in [name for name in clients if name not in session.errors]:
        assert session.fleet_out is not None
        session.client, session.out = clients[name], PartOutput(session.fleet_out, name)
        try:
            await work(session)
        except AwaError as error:
            session.errors[name] = error


def run_client(
    client: C,
    options: Options,
    work: Callable[[Session[C]], Awaitable[T]],
    *,
    must_fit: bool = True,
    run_loop: Callable[[Coroutine[Any, Any, T]], T] = asyncio.run,
) -> T:
    """Run a command with this client, and close it."""
    session = Session(client, Output(as_json=options.as_json, database=options.member))

    async def main() -> T:
        async with client:
            is_viewer = False
            if must_fit:
                async with client.connection() as conn:
                    is_viewer = await _check_schema(conn)
            with _as_role(is_viewer=is_viewer):
                return await work(session)

    try:
        return run_loop(main())
    except KeyboardInterrupt:
        raise Interrupted(session.if_interrupted) from None


@contextmanager
def hiding_secrets() -> Iterator[None]:
    """Hide secrets as the console does for a viewer. Also a decorator for a command."""
    with masking(Mask.of(Settings.from_env().masked_keys), searchable=False):
        yield


def _as_role(*, is_viewer: bool) -> AbstractContextManager[None]:
    return hiding_secrets() if is_viewer else nullcontext()


async def _check_schema(conn: Connection) -> bool:
    """Check the schema, unless the role can't read its version, like that of a producer.

    Returns whether the role is that of a viewer.
    """
    try:
        await check_schema(conn)
        return bool(await sql.value(conn, "cli/is_viewer"))
    except DatabaseError as error:
        if not isinstance(error.__cause__, InsufficientPrivilege):
            raise
        return False


def whole_fleet(options: Options, *, quiet: bool = False) -> dict[str, str] | None:
    """Return the URLs of the fleet by name, or None if the command is for one database.

    Commands that go on to call `run` pass `quiet`, so that a note isn't printed twice.
    """
    if options.member is not None:
        return None
    urls = find_fleet(options)
    is_chosen = urls or options.database_url or options.embedded
    with suppress(ValidationError):  # a context file that isn't used may be invalid
        if not is_chosen and not quiet and not options.as_json and from_context_file():
            typer.echo(
                "Note: the database URL in the environment overrides the fleet of the context "
                "file. To use the fleet, add --database all.",
                err=True,
            )
    return urls


def connections(urls: Mapping[str, str]) -> Databases:
    """Return databases without pools. Each use opens a connection."""

    @asynccontextmanager
    async def connected(url: str) -> AsyncIterator[Connection]:
        async with await connect(url) as conn:
            with mapped_errors():
                yield conn

    return {name: partial(connected, url) for name, url in urls.items()}


@contextmanager
def database(options: Options) -> Iterator[str]:
    """Yield the database URL. With --embedded, the server runs during the block."""
    if not options.embedded:
        (url,) = (find_fleet(options) or {"": find_url(options.database_url)}).values()
        yield url
        return
    from awa.embedded.postgres import start_server

    with start_server(embedded_data_dir()) as server:
        yield server.url()


def embedded_data_dir() -> Path:
    """Return the data folder for --embedded and `awa dev`."""
    from awa.embedded.account import default_data_dir

    named = os.environ.get(DATA_DIR_VARIABLE)
    return Path(named) if named else default_data_dir()


def set_database_url(url: str) -> None:
    """Set the database for child processes and imported modules."""
    os.environ[URL_VARIABLES[0]] = url
