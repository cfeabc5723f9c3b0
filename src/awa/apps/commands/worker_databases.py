"""Select the databases that `awa worker run` and `awa maintenance run` serve."""

import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial

from awa.apps.client.client import AsyncClient
from awa.apps.fleet.fleet import Fleet
from awa.apps.fleet.members import first_successes
from awa.core.db.migrate import wait_for_migration
from awa.core.errors import NoDatabase, SchemaNotMigrated, ValidationError
from awa.core.fleet.config import configured_databases
from awa.core.fleet.gather import responsive
from awa.toolkit.cli.options import URL_VARIABLES, Options, find_fleet
from awa.toolkit.cli.session import database, set_database_url


@contextmanager
def exported_url(options: Options) -> Iterator[None]:
    """Pass the URL to the worker processes if the options select a single database."""
    with ExitStack() as stack:
        if options.database is not None:
            # The application's fleet may list other databases, so the worker checks the name.
            if url := (configured_databases() or {}).get(options.database):
                set_database_url(url)
        elif not find_fleet(options):
            is_named = options.database_url or options.embedded or os.environ.get(URL_VARIABLES[0])
            with suppress(NoDatabase):  # the client may have a URL of its own
                set_database_url(url := stack.enter_context(database(options)))
                if not is_named:  # Celery prefers Django's database to such a URL
                    os.environ["_FALLBACK_DATABASE_URL"] = url
        yield


def select_databases(client: AsyncClient, options: Options) -> AsyncClient:
    """Return the client to start. Raises ValidationError if it contradicts the options."""
    if isinstance(client, Fleet):
        if options.database_url:
            raise ValidationError(
                "a fleet can't be combined with --database-url or --embedded",
                hint="select one of its databases with --database NAME",
            )
        if options.member is not None:
            client._members.served = {options.member: client[options.member]}
        return client
    urls = find_fleet(options)
    settings = client._connector.given_settings
    client_database = client._connector.database or (settings and settings.database_url)
    if urls and not client_database and options.member is None:
        return Fleet.of(client, urls)
    if (
        urls
        and client_database
        and options.database is not None
        and [client_database] != list(urls.values())
    ):
        raise ValidationError(
            "--database has no effect, because the client has a URL of its own",
            hint="use an awa.Fleet, or create the client without a URL",
        )
    return client


async def wait_for_schema(client: AsyncClient) -> None:
    """Wait for `awa migrate`. A fleet starts with its first database, and adds the others later."""
    if not isinstance(client, Fleet):
        try:
            await wait_for_migration(client.connection)
        except SchemaNotMigrated as problem:
            if command := getattr(client, "_migrate_command", None):  # Celery in a Django project
                raise SchemaNotMigrated(problem.message, hint=f"run: {command}") from problem
            raise
        return
    members = client._members
    await first_successes(
        members.served,
        lambda name: wait_for_migration(partial(responsive, members.databases[name])),
    )
