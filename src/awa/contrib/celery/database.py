"""The database of a broker or backend URL, and the transaction that a publish belongs to."""

import os
import sys
from collections.abc import Awaitable, Callable, Coroutine, Iterator, Mapping, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from functools import cache, partial
from typing import Any, Final, cast

from psycopg.conninfo import conninfo_to_dict
from psycopg.pq import TransactionStatus

from awa.bridge import at_once
from awa.bridge.django import conninfo_of
from awa.bridge.facade import Facade
from awa.bridge.recognise import adapter_for
from awa.contrib.celery import effects
from awa.core.context import refuse_in_workflow
from awa.core.db import run
from awa.core.db.pool import Url
from awa.core.db.run import Connection
from awa.core.db.urls import checked
from awa.core.errors import AwaError, invalid_field, no_database
from awa.core.settings import Settings
from awa.core.tasks.prepare import NewJob
from awa.toolkit.connector import Connector

SCHEME: Final = "awa"
# The header of a chord is published in sets of this many jobs.
HEADER_MAX_JOBS: Final = 200
# The placeholder size while a chord's header is being published. A chord with no size at all was
# started on another backend.
UNKNOWN_SIZE: Final = 2**30
_JOINED_NOTE: Final = (
    "The task was published in Django's transaction. To publish outside of it, use on_commit, or "
    "set broker_transport_options = {'transactions': False}."
)

# The connection passed to `publish_through`, and a cache of which databases it connects to.
_explicit: Final[ContextVar[tuple[Connection, dict[Database, bool]] | None]] = ContextVar(
    "awa_celery_given", default=None
)
_is_outside: Final = ContextVar("awa_celery_outside", default=False)
# The collected tasks of chords that are being published, by group id.
_headers: Final[dict[str, list[NewJob]]] = {}
_databases: Final[dict[tuple[object, ...], Database]] = {}


def is_ours(url: object) -> bool:
    """Return whether the URL of a broker or backend selects Awa."""
    return isinstance(url, str) and url.startswith((f"{SCHEME}://", f"{SCHEME}+"))


def plain_url(url: str | None) -> str:
    """Return a URL as kombu passes it to the transport."""
    return (url or f"{SCHEME}://").removeprefix(f"{SCHEME}+")


def database_url(url: str | None) -> Url:
    """Return the database of `awa://` or `awa+postgresql://…`. Raises AwaError if there is none."""
    url = plain_url(url)
    if not url.startswith(f"{SCHEME}://"):
        return url
    if url.removeprefix(f"{SCHEME}://").strip("/"):
        raise invalid_field(
            "broker_url",
            "awa:// takes no host or path",
            hint="write awa+postgresql://user:password@host/database",
        )
    if (django := _django_as_default()) is not None:
        return lambda: conninfo_of(django.connection)
    if configured := Settings.from_env().database_url:
        return configured
    raise no_database()


def database_of(url: str | None) -> Database:
    """Return the database of a broker or backend URL, which all threads share."""
    key: tuple[object, ...] = (url := plain_url(url),)
    if url.startswith(f"{SCHEME}://"):
        django = _django_as_default()  # its test runner changes the database
        variables = os.environ.get("AWA_DATABASE_URL"), os.environ.get("DATABASE_URL")
        key += variables if django is None else _address(django.connection)
    return _databases.get(key) or _databases.setdefault(key, Database(database_url(url)))


@contextmanager
def publish_through(connection: Any) -> Iterator[None]:
    """Publish through this connection until the block ends."""
    token = _explicit.set((_bridged(connection), {}))
    try:
        yield
    finally:
        _explicit.reset(token)


@contextmanager
def outside_transactions() -> Iterator[None]:
    """Publish at once during the block, also inside Django's `atomic`."""
    token = _is_outside.set(True)
    try:
        yield
    finally:
        _is_outside.reset(token)


class Database:
    """Blocking calls to one database."""

    def __init__(self, url: Url) -> None:
        self.connector = Connector(url)
        self._identity: Sequence[object] = ()
        self._is_same: dict[object, bool] = {self: True}
        if callable(url) and "django.test" in sys.modules:
            _disconnect_before_drop()

    def call[T](self, work: Callable[[Connection], Awaitable[T]]) -> T:
        """Run statements outside of the application's transaction."""

        async def borrow() -> T:
            async with self.connector.connection() as conn:
                return await work(conn)

        return self.connector.call_sync(borrow(), "plain")

    def rows(self, name: str, /, **params: Any) -> Sequence[tuple[Any, ...]]:
        """Return the rows of a statement."""
        return self.call(lambda conn: run.tuples(conn, name, params, binary=True))

    def disconnect(self) -> None:
        """Close the connections. The next call opens new ones."""
        connector, self.connector = self.connector, Connector(self.connector.database)
        connector.call_sync(connector.close(), "plain")

    def attempt(self) -> effects.Running | None:
        """Return the attempt that runs in this context, if its job is in this database."""
        attempt = effects.RUNNING.get()
        return attempt if attempt is not None and self.is_same(attempt.database) else None

    def recording(self) -> effects.Effects | None:
        """Return where effects on this database are recorded. None if they are written at once."""
        attempt = effects.RUNNING.get()
        if attempt is None or not attempt.is_recording or attempt.publishes_elsewhere:
            return None
        return attempt.effects if self.is_same(attempt.database) else None

    def begin_header(self, group_id: str) -> None:
        """Collect the tasks of a chord's header until its size is set, to publish them in sets."""
        if self.recording() is None:
            _headers.setdefault(group_id, [])

    def publish(self, job: NewJob, group_id: str | None, *, joins: bool) -> None:
        """Publish a task: with the end of the running one, with a chord's header, or now.

        With `joins`, it belongs to Django's open transaction.
        """
        attempt = self.attempt()
        if attempt is not None and attempt.takes_as_retry(job):
            return
        if (recorded := self.recording()) is not None:
            recorded.jobs.append(job)
        elif group_id is not None and group_id in _headers:
            _headers[group_id].append(job)
            if len(jobs := _headers[group_id]) == HEADER_MAX_JOBS:
                _headers[group_id] = []
                self._write(jobs, {group_id: (UNKNOWN_SIZE, 0)}, joins)
        else:  # the running task's chord waits for an added part, even after a rollback
            is_added = attempt is not None and group_id is not None and group_id == attempt.group_id
            self._write([job], {}, joins and not is_added)

    def size_chord(self, group_id: str, size: int | None, added: int, *, joins: bool) -> None:
        """Set the size of a chord or add to it, in the transaction that publishes its tasks."""
        if (recorded := self.recording()) is not None:
            before = recorded.sizes.get(group_id, (None, 0))
            recorded.sizes[group_id] = (before[0] if size is None else size, before[1] + added)
            return
        self._write(_headers.pop(group_id, []), {group_id: (size, added)}, joins)

    def _write(
        self, jobs: list[NewJob], sizes: Mapping[str, tuple[int | None, int]], joins: bool
    ) -> None:
        async def write(conn: Connection, *, alone: bool = False) -> None:
            await effects.size_chords(conn, sizes)
            await effects.publish(conn, jobs, alone=alone)

        refuse_in_workflow("publish a Celery task")
        if (explicit := self._explicit_connection()) is not None:
            at_once(write(explicit))
            return
        atomic = in_atomic() if joins and not _is_outside.get() else []
        same = next((django for django in atomic if self._contains(django)), None)
        if same is not None and _write_in(same, write):
            return
        if atomic:
            (same or atomic[0]).on_commit(partial(self.call, partial(write, alone=True)))
        else:
            self.call(partial(write, alone=True))

    def is_same(self, other: Database) -> bool:
        """Return whether both objects connect to the same database."""
        if other not in self._is_same:
            self._is_same[other] = self.connector.database == other.connector.database or (
                self._has_identity(other.rows("celery/identity"))
            )
        return self._is_same[other]

    def is_database_of(self, django: Any) -> bool:
        """Return whether a Django connection uses this database, without connecting to others."""
        if not isinstance(url := self.connector.database, str):
            return bool(django.alias == _django().DEFAULT_DB_ALIAS)
        name = conninfo_to_dict(checked(url)).get("dbname")
        return name == django.settings_dict["NAME"] and self._contains(django)

    def _explicit_connection(self) -> Connection | None:
        """Return the connection of `publish_through`, unless it uses another database."""
        if (explicit := _explicit.get()) is None:
            return None
        conn, leads_to = explicit
        if self not in leads_to:
            leads_to[self] = self._has_identity(at_once(run.tuples(conn, "celery/identity")))
        return conn if leads_to[self] else None

    def _contains(self, django: Any) -> bool:
        """Return whether a Django connection uses this database."""
        if django.vendor != "postgresql":
            return False
        if callable(self.connector.database) and django.alias == _django().DEFAULT_DB_ALIAS:
            return True
        if (key := _address(django)) not in self._is_same:
            identity = at_once(run.tuples(_bridged(django), "celery/identity"))
            self._is_same[key] = self._has_identity(identity)
        return self._is_same[key]

    def _has_identity(self, rows: Sequence[object]) -> bool:
        if list(rows) != self._identity:  # it changes when the server restarts
            self._identity = list(self.rows("celery/identity"))
        return list(rows) == self._identity


def in_atomic() -> list[Any]:
    """Return Django's connections of this thread that are inside an `atomic` that can commit."""
    if (django := _django()) is None:
        return []
    connections = django.connections.all(initialized_only=True)
    return [conn for conn in connections if conn.in_atomic_block and not _has_failed(conn)]


def _write_in(django: Any, write: Callable[[Connection], Coroutine[Any, Any, None]]) -> bool:
    """Write in Django's transaction, and return whether that was possible.

    The transaction must be writable, and no stricter than READ COMMITTED.
    """
    conn = _bridged(django)
    try:
        if may_join := bool(at_once(run.tuples(conn, "celery/may_join"))):
            at_once(write(conn))
    except AwaError as problem:
        problem.add_note(_JOINED_NOTE)
        raise
    return may_join


def _has_failed(django: Any) -> bool:
    status = getattr(getattr(django.connection, "info", None), "transaction_status", None)
    return bool(django.needs_rollback or status == TransactionStatus.INERROR)


def uses_django() -> bool:
    """Return whether the program uses Django."""
    return _django() is not None


def close_old_connections() -> None:
    """Close the broken and expired connections that Django has in this thread."""
    if (django := _django()) is not None:
        django.close_old_connections()


def _django() -> Any:
    """Return `django.db` if the program uses Django."""
    conf = sys.modules.get("django.conf")
    if conf is None or not (conf.settings.configured or os.environ.get("DJANGO_SETTINGS_MODULE")):
        return None
    import django.db

    return django.db


def _django_as_default() -> Any:
    """Return `django.db` if `awa://` means its default database."""
    named = os.environ.get("AWA_DATABASE_URL")
    # `awa worker run` also copies DATABASE_URL and the URL of a context file to that variable.
    if named and named != os.environ.get("_FALLBACK_DATABASE_URL"):
        return None
    django = _django()
    return django if django is not None and django.connection.vendor == "postgresql" else None


def _address(django: Any) -> tuple[object, ...]:
    settings = django.settings_dict
    return settings.get("HOST"), settings.get("PORT"), settings.get("NAME")


@cache
def _disconnect_before_drop() -> None:
    """Let Django's test runner drop its database. It has no signal for that moment."""
    from django.db.backends.postgresql.creation import DatabaseCreation

    destroy = DatabaseCreation.destroy_test_db

    def disconnect_and_destroy(*args: Any, **kwargs: Any) -> Any:
        for database in list(_databases.values()):
            database.disconnect()
        return destroy(*args, **kwargs)

    DatabaseCreation.destroy_test_db = disconnect_and_destroy


def _bridged(connection: Any) -> Connection:
    return cast("Connection", Facade(adapter_for(connection, blocking=True)))
