"""Awa's wrappers assume nothing about the database backends that they don't know."""

from types import SimpleNamespace

import pytest
from django.db import connections
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.sqlite3.base import DatabaseWrapper

from awa.contrib.connection_users import track_connection_users
from awa.core.tasks.scopes import application_code


class Driver:
    """Has every attribute, and no truth value, like the objects of pymongo."""

    __slots__ = ()

    def __getattr__(self, name):
        return self

    def __bool__(self):
        raise NotImplementedError


class Unknown(DatabaseWrapper):
    vendor = "unknown"
    is_usable = BaseDatabaseWrapper.is_usable

    def get_new_connection(self, params):
        return Driver()

    def _set_autocommit(self, autocommit):
        pass

    def create_cursor(self, name=None):
        return SimpleNamespace(rows=[1])

    def make_cursor(self, cursor):
        return cursor


class OtherPostgresDriver(Unknown):
    vendor = "postgresql"


class CheckedWithCursor(Unknown):
    def is_usable(self):
        return bool(self.cursor().rows)


@pytest.mark.parametrize("backend", [Unknown, OtherPostgresDriver, CheckedWithCursor])
def test_unknown_backend_works_in_views_and_jobs(django_db, backend):
    track_connection_users()
    connection = backend(connections.settings["other"], "unknown")
    assert connection.cursor().rows == [1]
    for has_failed in (False, True):
        connection.errors_occurred = has_failed
        with application_code():
            assert connection.cursor().rows == [1]
