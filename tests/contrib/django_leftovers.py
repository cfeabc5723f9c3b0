"""Jobs that leave something open on Django's connection, and a job that must not suffer from it."""

from contextlib import suppress

from django.db import Error, connection, transaction

# Stands for a traceback or a reference cycle, so that a test decides when the cleanup runs.
suspended = []
kept_cursors = []


def execute(statement):
    with connection.cursor() as cursor:
        cursor.execute(statement)


def rows(open_cursor):
    with open_cursor() as cursor:
        cursor.execute("SELECT generate_series(1, 3)")
        yield cursor.fetchone()


def in_block():
    with transaction.atomic(), transaction.atomic():
        execute("INSERT INTO notes VALUES ('abandoned')")
        yield from rows(connection.chunked_cursor)


def in_driver_transaction():
    with connection.connection.transaction():
        yield


def with_last_statement():
    with connection.cursor() as cursor:
        try:
            yield
        finally:
            cursor.execute("DROP TABLE scratch")


def with_lock():
    with connection.cursor() as cursor:
        cursor.execute("SELECT pg_advisory_lock(1)")
        try:
            yield
        finally:
            cursor.execute("SELECT pg_advisory_unlock(1)")


def streamed():
    with transaction.atomic(), connection.cursor() as cursor:
        yield from cursor.stream("SELECT generate_series(1, 3)")


def suspend(generator):
    suspended.append(generator)
    next(generator)


def leave(what: str) -> None:
    connection.ensure_connection()
    match what:
        case "cursor":
            with transaction.atomic():
                suspend(rows(connection.chunked_cursor))
        case "driver's cursor":
            with transaction.atomic():
                suspend(rows(lambda: connection.connection.cursor("export")))
        case "held cursor":
            suspend(rows(connection.chunked_cursor))
        case "block":
            suspend(in_block())
        case "driver's transaction":
            suspend(in_driver_transaction())
        case "statement":
            suspend(with_last_statement())
        case "statement after close":
            suspend(with_last_statement())
            connection.close()
        case "lock":
            suspend(with_lock())
        case "stream":
            suspend(streamed())


def leave_and_fail(what: str) -> None:
    leave(what)
    raise ValueError(what)


def use_kept_cursor() -> int:
    """Return the session of a cursor that the first call has opened."""
    if not kept_cursors:
        kept_cursors.append(connection.cursor())
    kept_cursors[0].execute("SELECT pg_backend_pid()")
    return kept_cursors[0].fetchone()[0]


def write() -> None:
    """Insert a row, and run the cleanup of the earlier job before the commit."""
    with transaction.atomic():
        execute("INSERT INTO notes SELECT 'written' WHERE NOT EXISTS (TABLE pg_cursors)")
        with suppress(Error):
            suspended.pop().close()
