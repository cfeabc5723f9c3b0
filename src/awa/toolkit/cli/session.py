"""Run the asynchronous part of a command, with a client for the right database.

`run` finds the database or starts the embedded one, checks the schema, and cleans up, even after
Ctrl-C. `if_interrupted` is then the message. The command runs once, also in a fleet, and
calls services through `Session.call` or `Session.parts`.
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
from functools import partial, wraps
from pathlib import Path
from time import monotonic
from typing import Any, Concatenate, Final

import typer
from psycopg.errors import InsufficientPrivilege

from awa.core.db import run as sql
from awa.core.db.commits import take_unreplicated_error
from awa.core.db.errors import mapped_errors
from awa.core.db.migrate import check_schema
from awa.core.db.pool import connect
from awa.core.db.run import Connection
from awa.core.errors import AwaError, DatabaseError, ValidationError
from awa.core.fleet.config import from_context_file
from awa.core.fleet.gather import Borrow, Databases, gather, only, unnamed
from awa.core.fleet.nodes import locate
from awa.core.query.redaction.marks import refuse_marks
from awa.core.query.redaction.masking import NO_MASK, Mask, masking, may_search_anywhere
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
from awa.toolkit.fleet import Locate, Service, Target
from awa.toolkit.merge import Listed

DATA_DIR_VARIABLE: Final = "AWA_DATA_DIR"
RETRY_DATABASE_S: Final = 15.0


@dataclass(slots=True)
class Session[C: ClientBase = ClientBase]:
    """One run of a command."""

    client: C  # in a fleet, the client of a single database
    out: Output
    if_interrupted: str = "Interrupted."
    fleet: Databases | None = None  # all databases, unless --database names one
    fleet_out: FleetOutput | None = None
    errors: dict[str, AwaError] = field(default_factory=dict)
    """The databases of the fleet in which the command has failed."""
    failure: AwaError | None = None
    """An error that is raised when the command has finished the rest of its work."""
    reveals: bool = False
    """True if the command shows the values that the console hides."""

    @property
    def is_fleet(self) -> bool:
        """Whether the command is about several databases at this moment."""
        return self.fleet is not None and self.out.database is None

    @property
    def databases(self) -> Databases:
        """The target for a service that takes several transactions."""
        return self.fleet if self.fleet and self.is_fleet else self.client._databases

    def target(self) -> AbstractAsyncContextManager[Target]:
        """Yield the fleet, or a connection to the only database."""
        return nullcontext(self.databases) if self.is_fleet else self.client.connection()

    def connection(self) -> AbstractAsyncContextManager[Connection]:
        """Borrow a connection, for a command that `run` has placed in one database."""
        assert not self.is_fleet, "a fleet has no single connection; call a service"
        return self.client.connection()

    async def call[**P, T](
        self,
        service: Callable[Concatenate[Target, P], Awaitable[T]],
        /,
        *args: P.args,
        **kwargs: P.kwargs,
    ) -> T:
        """Call a service, and return its merged result. Databases that it leaves out are errors."""
        async with self.target() as target:
            result = await service(target, *args, **kwargs)
        if isinstance(result, dict) and "unreachable" in result:
            self.errors = {
                name: DatabaseError(reason) for name, reason in result["unreachable"].items()
            }
        for name, reason in result.unreachable.items() if isinstance(result, Listed) else ():
            self.errors.setdefault(name, DatabaseError(reason))
        return result

    async def parts[**P, T](
        self, service: Service[P, T], /, *args: P.args, **kwargs: P.kwargs
    ) -> list[tuple[Output, T]]:
        """Call a service, and return the result of each database with the output to write it to.

        A fleet's errors are reported when the command ends. Later calls skip those databases.
        """
        if not self.is_fleet:
            return [(self.out, await self.call(service, *args, **kwargs))]
        usable = only(self.databases, self.databases.keys() - self.errors.keys())
        outcome = await service.parts(usable, *args, **kwargs)
        self.errors |= {name: unnamed(name, error) for name, error in outcome.errors.items()}
        return [(self._out_of(name), part) for name, part in outcome.results.items()]

    def _out_of(self, name: str) -> Output:
        assert self.fleet_out is not None
        return PartOutput(self.fleet_out, name)


type Work[C: ClientBase = ClientBase] = Callable[[Session[C]], Awaitable[object]]


def run(
    context: typer.Context,
    work: Work[Any],
    client_type: Callable[[str], ClientBase] = ClientBase,
    *,
    holder: Locate | None = None,
    must_fit: bool = True,
) -> None:
    """Run a command once, with the databases of the global options.

    A command with a `job_id` runs in the database of that job, and one with a `holder` in the
    database that this returns. Unless `must_fit` is false, the schema must belong to this version.
    """
    if (job_id := context.params.get("job_id")) is not None:
        holder = partial(locate, job=job_id)
    in_fleet = _once if holder is None else partial(_in_holder, holder)
    _run(context, work, client_type, in_fleet, must_fit=must_fit)


def run_in_turn[C: ClientBase](
    context: typer.Context, work: Work[C], client_type: Callable[[str], C] | None = None
) -> None:
    """Run a command in one database after the other, and go on after an error.

    This is only for a command that asks a question or shows progress for each database. A limit
    for the whole fleet must count in `Session.fleet`.
    """
    _run(context, work, client_type or ClientBase, _in_turn)


def in_session(work: Callable[Concatenate[Session, ...], Awaitable[None]]) -> Callable[..., None]:
    """Make a command of a coroutine function, if nothing must be checked before connecting."""

    def command(context: typer.Context, **kwargs: Any) -> None:
        run(context, partial(work, **kwargs))

    context, _kwargs = inspect.signature(command).parameters.values()
    _session, *options = inspect.signature(work).parameters.values()
    return with_parameters(wraps(work)(command), [context, *options])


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


def _run(
    context: typer.Context,
    work: Work[Any],
    client_type: Callable[[str], ClientBase],
    in_fleet: Callable[[Session, Mapping[str, ClientBase], Work], Awaitable[None]],
    *,
    must_fit: bool = True,
) -> None:
    refuse_marks(context.params)
    options = options_of(context)
    urls = whole_fleet(options)
    if urls is None:
        with database(options) as url:
            run_client(_client(client_type, url), options, work, must_fit=must_fit)
        return
    clients = {name: _client(client_type, url) for name, url in urls.items()}
    session = Session(next(iter(clients.values())), Output(as_json=options.as_json))
    session.reveals = options.reveal
    session.fleet = {name: client.connection for name, client in clients.items()}

    async def main() -> None:
        async with AsyncExitStack() as stack:
            for client in clients.values():
                stack.push_async_callback(client.close)
            await in_fleet(session, clients, work)

    try:
        asyncio.run(main())
    except KeyboardInterrupt:
        raise Interrupted(session.out.label + session.if_interrupted) from None
    check_all_done(list(urls), session.errors)
    if session.failure:
        raise session.failure


def _client[C: ClientBase](client_type: Callable[[str], C], url: str) -> C:
    client = client_type(url)
    client._connector.private = True
    return client


async def _once(session: Session, _: Mapping[str, ClientBase], work: Work) -> None:
    async with _checked(session) as usable:
        if usable:
            await work(session)


async def _in_turn(session: Session, clients: Mapping[str, ClientBase], work: Work) -> None:
    async with _checked(session) as usable:
        for name in usable:
            session.client = clients[name]
            session.out = session._out_of(name)
            try:
                await work(session)
            except AwaError as error:
                session.errors[name] = error


async def _in_holder(
    holder: Locate, session: Session, clients: Mapping[str, ClientBase], work: Work
) -> None:
    session.out.database = name = await holder(session.databases)
    session.client = clients[name]
    async with session.connection() as conn:
        is_viewer = await _check_schema(conn)
    with _hiding(session, is_viewer=is_viewer):
        await work(session)


@asynccontextmanager
async def _checked(session: Session) -> AsyncIterator[list[str]]:
    """Check a fleet's schemas, yield the usable databases, and write their lists at the end."""
    databases = session.databases
    checked = await gather(databases, lambda _, conn: _check_schema(conn))
    down = {
        name: retried_later(databases[name], reason) for name, reason in checked.reasons.items()
    }
    session.fleet = {**databases, **down}
    session.errors = checked.errors
    session.fleet_out = FleetOutput(as_json=session.out.as_json)
    # Also while the lists are written.
    with _hiding(session, is_viewer=any(checked.results.values())):
        try:
            yield list(checked.results)
        finally:
            session.fleet_out.finish()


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


def run_client[C: ClientBase, T](
    client: C,
    options: Options,
    work: Callable[[Session[C]], Awaitable[T]],
    *,
    must_fit: bool = True,
    run_loop: Callable[[Coroutine[Any, Any, T]], T] = asyncio.run,
) -> T:
    """Run a command with this client, and close it.

    Only a command that `must_fit` hides secrets. The others run workers or change the schema.
    """
    session = Session(client, Output(as_json=options.as_json, database=options.member))
    session.reveals = options.reveal

    async def main() -> T:
        async with client:
            if not must_fit:
                return await work(session)
            async with client.connection() as conn:
                is_viewer = await _check_schema(conn)
            with _hiding(session, is_viewer=is_viewer):
                return await work(session)

    try:
        result = run_loop(main())
    except KeyboardInterrupt:
        raise Interrupted(session.if_interrupted) from None
    if session.failure:
        raise session.failure
    return result


@contextmanager
def hiding_secrets() -> Iterator[None]:
    """Hide secrets as the console does for a viewer. Also a decorator for a command."""
    with masking(Mask.of(Settings.from_env().masked_keys), searchable=False):
        yield


def _hiding(session: Session[Any], *, is_viewer: bool) -> AbstractContextManager[None]:
    """Hide secrets as the console does. Other roles than viewers can still search for them."""
    mask = NO_MASK if session.reveals else Mask.of(Settings.from_env().masked_keys)
    return masking(mask, searchable=may_search_anywhere.get() and not is_viewer, hides_lists=True)


async def _check_schema(conn: Connection) -> bool:
    """Check the schema, unless the role can't read its version, like the role of a producer.

    Returns whether the role is a viewer.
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
        if unreplicated := take_unreplicated_error(conn):
            raise unreplicated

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
