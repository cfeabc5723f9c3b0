"""The database of a broker or backend URL, and the transaction that a publish belongs to."""

from __future__ import annotations

import os
import sys
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from functools import partial
from typing import Any, Final, TypeVar, cast

from psycopg.conninfo import conninfo_to_dict

from awa.bridge import at_once
from awa.bridge.django import conninfo_of
from awa.bridge.facade import Facade
from awa.bridge.recognise import adapter_for
from awa.contrib.celery import effects
from awa.core.db import run
from awa.core.db.pool import Url
from awa.core.db.run import Connection
from awa.core.db.urls import checked
from awa.core.errors import invalid_field, no_database
from awa.core.prepare import NewJob
from awa.core.settings import Settings
from awa.toolkit.connector import Connector

T = TypeVar("T")

SCHEME: Final = "awa"
# The header of a chord is published in sets of this many jobs.
HEADER_MAX_JOBS: Final = 200

_given: Final[ContextVar[Connection | None]] = ContextVar("awa_celery_given", default=None)
# The collected tasks of chords that are being published, by group id.
_headers: Final[dict[str, list[NewJob]]] = {}
_databases: Final[dict[tuple[str | None, ...], Database]] = {}


def is_ours(url: object) -> bool:
    """Return whether the URL of a broker or backend selects Awa."""
    return isinstance(url, str) and url.startswith((f"{SCHEME}://", f"{SCHEME}+"))


def database_url(url: str | None) -> Url:
    """Return the database of `awa://` or `awa+postgresql://…`. Raises AwaError if there is none."""
    url = (url or f"{SCHEME}://").removeprefix(f"{SCHEME}+")
    if not url.startswith(f"{SCHEME}://"):
        return url
    if url.removeprefix(f"{SCHEME}://").strip("/"):
        raise invalid_field(
            "broker_url",
            "awa:// takes no host or path",
            hint="write awa+postgresql://user:password@host/database",
        )
    if configured := Settings.from_env().database_url:
        return configured
    if (django := _django()) is not None and django.connection.vendor == "postgresql":
        return lambda: conninfo_of(django.connection)
    raise no_database()


def database_of(url: str | None) -> Database:
    """Return the database of a broker or backend URL, which all threads share."""
    key = (url, os.environ.get("AWA_DATABASE_URL"), os.environ.get("DATABASE_URL"))
    return _databases.get(key) or _databases.setdefault(key, Database(database_url(url)))


@contextmanager
def publish_through(connection: Any) -> Iterator[None]:
    """Publish through this connection until the block ends."""
    token = _given.set(_bridged(connection))
    try:
        yield
    finally:
        _given.reset(token)


def begin_header(group_id: str) -> None:
    """Collect the tasks of a chord's header until its size is set, to publish them in sets."""
    if effects.recording() is None:
        _headers.setdefault(group_id, [])


class Database:
    """Blocking calls to one database."""

    def __init__(self, url: Url) -> None:
        self.connector = Connector(url)
        self._is_same: dict[tuple[Any, ...], bool] = {}

    def call(self, work: Callable[[Connection], Awaitable[T]]) -> T:
        """Run statements outside of the application's transaction."""

        async def borrow() -> T:
            async with self.connector.connection() as conn:
                return await work(conn)

        return self.connector.call_sync(borrow(), "plain")

    def rows(self, name: str, **params: Any) -> Sequence[tuple[Any, ...]]:
        """Return the rows of a statement."""
        return self.call(lambda conn: run.tuples(conn, name, params, binary=True))

    def publish(self, job: NewJob, group_id: str | None) -> None:
        """Publish a task: with the end of the running one, with a chord's header, or now."""
        attempt = effects.RUNNING.get()
        if attempt is not None and attempt.takes_as_retry(job):
            return
        if (recorded := effects.recording()) is not None:
            recorded.jobs.append(job)
        elif group_id is not None and group_id in _headers:
            _headers[group_id].append(job)
            if len(jobs := _headers[group_id]) == HEADER_MAX_JOBS:
                _headers[group_id] = []
                self._write(jobs, {})
        else:
            self._write([job], {})

    def size_chord(self, group_id: str, size: int | None, added: int = 0) -> None:
        """Set the size of a chord or add to it, in the transaction that publishes its tasks."""
        if (recorded := effects.recording()) is not None:
            before = recorded.sizes.get(group_id, (None, 0))
            recorded.sizes[group_id] = (before[0] if size is None else size, before[1] + added)
            return
        self._write(_headers.pop(group_id, []), {group_id: (size, added)})

    def _write(self, jobs: list[NewJob], sizes: Mapping[str, tuple[int | None, int]]) -> None:
        async def write(conn: Connection, *, alone: bool = False) -> None:
            await effects.size_chords(conn, sizes)
            await effects.publish(conn, jobs, alone=alone)

        if (given := _given.get()) is not None:
            at_once(write(given))
            return
        atomic = _in_atomic()
        same = next((one for one in atomic if self._contains(one)), None)
        if same is not None:
            at_once(write(_bridged(same)))
        elif atomic:
            atomic[0].on_commit(partial(self.call, partial(write, alone=True)))
        else:
            self.call(partial(write, alone=True))

    def is_database_of(self, django: Any) -> bool:
        """Return whether a Django connection leads here, without connecting to other databases."""
        if not isinstance(url := self.connector.database, str):
            return bool(django.alias == _django().DEFAULT_DB_ALIAS)
        name = conninfo_to_dict(checked(url)).get("dbname")
        return name == django.settings_dict["NAME"] and self._contains(django)

    def _contains(self, django: Any) -> bool:
        """Return whether a Django connection leads to this database."""
        if django.vendor != "postgresql":
            return False
        key = tuple(django.settings_dict.get(name) for name in ("HOST", "PORT", "NAME"))
        if key not in self._is_same:
            theirs = at_once(run.tuples(_bridged(django), "celery/identity"))
            self._is_same[key] = list(theirs) == list(self.rows("celery/identity"))
        return self._is_same[key]


def _django() -> Any:
    """Return `django.db` if the program uses Django."""
    conf = sys.modules.get("django.conf")
    if conf is None or not (conf.settings.configured or os.environ.get("DJANGO_SETTINGS_MODULE")):
        return None
    import django.db

    return django.db


def _in_atomic() -> list[Any]:
    """Return Django's connections of this thread that are inside `atomic`."""
    if (django := _django()) is None:
        return []
    return [one for one in django.connections.all(initialized_only=True) if one.in_atomic_block]


def _bridged(connection: Any) -> Connection:
    return cast("Connection", Facade(adapter_for(connection, blocking=True)))
