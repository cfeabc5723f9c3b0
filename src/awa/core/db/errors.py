"""Translate PostgreSQL's errors, and decide what a failed chunk means.

Messages of the server can contain values, and connection errors can contain the connection string.
Neither passwords nor URLs leave this module. A deadlock, lock timeout, statement timeout or lost
connection never decides the result of a job.
"""

import re
from enum import Enum
from typing import Final

import psycopg
from psycopg import errors as pg
from psycopg_pool import PoolClosed, PoolTimeout, TooManyRequests

from awa.core.errors import (
    AwaError,
    Conflict,
    DatabaseError,
    SchemaNotMigrated,
    ValidationError,
    invalid_field,
)

RUNTIME_GONE = "AW001"  # SQLSTATE of awa.claim for a runtime that is not alive
# Serialization failure, deadlock, lock timeout and statement timeout.
TRY_AGAIN_STATES: Final = frozenset({"40001", "40P01", "55P03", "57014"})
# Data, constraints, cardinality, external routines, triggers, limits and raised errors.
BAD_ROW_CLASSES: Final = frozenset({"21", "22", "23", "27", "38", "39", "44", "54", "P0"})
# Syntax, missing objects or rights, unsupported features: the filter or spec doesn't fit this
# database.
PERMANENT_CLASSES: Final = frozenset({"0A", "42"})
# Classes of SQLSTATE that only the statement itself raises, so its transaction was rolled back.
# Poolers and proxies also use the others (08, 53, 57, 58, XX) when they lose their server.
_ROLLED_BACK_CLASSES: Final = (
    BAD_ROW_CLASSES | PERMANENT_CLASSES | {"25", "26", "28", "3D", "3F", "40", "55", "AW"}
)
# The driver's errors for an open connection. Like connection failures, they have no SQLSTATE.
_BROKEN: Final = re.compile(r"consuming input|sending |flushing|connection (socket closed|is lost)")
UNKNOWN_OUTCOME_HINT: Final = (
    "if this call was a change, it may have been committed; check before you repeat it"
)
DISK_FULL_HINT: Final = (
    "enlarge the database's disk or free space on it; to see what keeps Awa from freeing "
    "its own space, run: awa doctor"
)
# The driver reports connection failures without a SQLSTATE.
_NO_CONNECTIONS: Final = re.compile(
    "too many clients|remaining connection slots|too many connections for"  # PostgreSQL
    "|max_client_conn|client connections exceeded|query_wait_timeout"  # PgBouncer
    "|EMAXCONN|[Mm]ax client(s| connections) reached|[Uu]nable to check out "  # Supabase
)
NO_CONNECTION_HINT: Final = (
    "set AWA_MAX_CONNECTIONS for workers and the console's server, lower "
    "AWA_POOL_MAX_SIZE or the number of processes, raise the connection limit of the server, the "
    "role or the pooler, or connect through PgBouncer; to add up the connections, run: awa doctor"
)
_MIGRATE_HINT = "run: awa migrate"
_OTHER_SCHEMA: Final = "this database has no awa schema of this version"
_MISSING: Final = (pg.InvalidSchemaName, pg.UndefinedTable, pg.UndefinedFunction)
_PREPARED_HINT: Final = (
    "if a pooler doesn't support prepared statements, remove prepare=True, and open your own "
    "connections with prepare_threshold=None (psycopg) or statement_cache_size=0 (asyncpg)"
)
_HINTS: Final[dict[type[Exception], str]] = {
    pg.DuplicatePreparedStatement: _PREPARED_HINT,
    pg.InvalidSqlStatementName: _PREPARED_HINT,
    pg.ReadOnlySqlTransaction: "connect to the primary server; to see the cause, run: awa doctor",
    pg.UntranslatableCharacter: "use a database with the encoding UTF8",
}


class RuntimeGone(DatabaseError):
    """The runtime was declared dead or never registered. Its attempts belong to others now."""


class NoUrl(psycopg.OperationalError):
    """The application's function that returns the URL has failed."""


class mapped_errors:  # noqa: N801 (every statement uses it, and a class is faster than a generator)
    """Raise `AwaError` instead of the driver's errors."""

    def __enter__(self) -> None:
        pass

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        if isinstance(error, psycopg.Error):  # includes the errors of the pool
            raise translate(error) from error


class mapped_own_errors(mapped_errors):  # noqa: N801
    """Like `mapped_errors`, for Awa's statements, where a missing column means an old schema."""

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        if isinstance(error, pg.UndefinedColumn):
            raise SchemaNotMigrated(_OTHER_SCHEMA, hint=_MIGRATE_HINT) from error
        if isinstance(error, psycopg.Error):
            raise translate(error) from error


def is_transient(error: BaseException) -> bool:
    """Return whether the same statement may succeed if it is repeated at once."""
    cause = error if isinstance(error, psycopg.Error) else error.__cause__
    return isinstance(cause, psycopg.Error) and cause.sqlstate in TRY_AGAIN_STATES


def is_lost_connection(error: BaseException) -> bool:
    """Return whether the connection is lost, to the server or between a pooler and the server."""
    cause = error if isinstance(error, psycopg.Error) else error.__cause__
    if not isinstance(cause, psycopg.Error):
        return False
    if cause.sqlstate is None:
        return isinstance(cause, psycopg.OperationalError | psycopg.InterfaceError)
    if cause.diag.severity_nonlocalized in {"FATAL", "PANIC"} or cause.diag.severity == "FATAL":
        return not _login_failed(cause)
    if isinstance(cause, pg.ProtocolViolation):
        # PgBouncer has no other code. The server, which names its source file, reports a wrong
        # number of parameters with it.
        return cause.diag.source_file is None
    return cause.sqlstate.startswith(("08", "57P"))


def may_have_committed(error: BaseException) -> bool:
    """Return whether a call that was sent and raised this error may still have taken effect.

    Only an error that proves a rollback rules this out.
    """
    state = sqlstate(error)
    if state is None or state == pg.StatementCompletionUnknown.sqlstate:
        return True
    return state[:2] not in _ROLLED_BACK_CLASSES or is_lost_connection(error)


def lacks_credentials(error: BaseException | None) -> bool:
    """Return whether connecting failed because the password is wrong or unavailable."""
    return isinstance(error, NoUrl) or (isinstance(error, psycopg.Error) and _login_failed(error))


def is_refusal(error: BaseException) -> bool:
    """Return whether connecting failed because of a limit on connections."""
    cause = error if isinstance(error, psycopg.Error) else error.__cause__
    return isinstance(cause, psycopg.OperationalError) and _lacks_connections(cause)


def is_read_only(error: BaseException) -> bool:
    """Return whether the session can't write, such as one on a server that has become a standby."""
    return sqlstate(error) == pg.ReadOnlySqlTransaction.sqlstate


def is_disk_full(error: BaseException) -> bool:
    """Return whether the server has no space left. It uses the same code for shared memory."""
    return sqlstate(error) == pg.DiskFull.sqlstate and "shared memory" not in str(error)


def is_unstorable(error: AwaError) -> bool:
    """Return whether the data is invalid (SQLSTATE class 22 or 23), so that repeating the call is
    useless.
    """
    state = getattr(error.__cause__, "sqlstate", None) or ""
    return state.startswith(("22", "23")) or isinstance(error, ValidationError)


def translate(error: Exception) -> AwaError:  # noqa: C901, PLR0912 -- one case an error
    """Return the AwaError for a driver's error."""
    match error:
        case AwaError():
            return error
        case PoolTimeout() | TooManyRequests():
            return DatabaseError(
                "no database connection became available in time",
                hint="check that the server is running, raise AWA_POOL_MAX_SIZE (or "
                "AWA_MAX_CONNECTIONS, if it is set), or find the code that holds connections for "
                "too long",
            )
        case PoolClosed():
            return DatabaseError("the client is closed", hint="create a new client")
        case pg.InvalidParameterValue() if field := error.diag.column_name:
            return invalid_field(field, _first_line(error), hint=_server_hint(error))
        case pg.InvalidParameterValue() | pg.UntranslatableCharacter():
            return ValidationError(_first_line(error), hint=_HINTS.get(type(error)))
        case _ if isinstance(error, _MISSING) and ("awa." in str(error) or '"awa"' in str(error)):
            return SchemaNotMigrated(_OTHER_SCHEMA, hint=_MIGRATE_HINT)
        case pg.ObjectInUse():
            return Conflict(_first_line(error), hint=_server_hint(error))
        case pg.InsufficientPrivilege():
            return DatabaseError(
                f"the database role lacks a privilege: {_first_line(error)}",
                hint=_server_hint(error) or "grant it, or connect with another role",
            )
        case pg.DeadlockDetected() | pg.SerializationFailure() | pg.LockNotAvailable():
            return _busy(error)
        case psycopg.Error() if error.sqlstate == RUNTIME_GONE:
            return RuntimeGone(_first_line(error))
        case psycopg.Error() if _login_failed(error):
            return DatabaseError(
                "the database refused the user name or password",
                hint="check the user and the password in the database URL",
            )
        case psycopg.OperationalError() if _lacks_connections(error):
            return DatabaseError(
                f"the database has no free connection: {_without_secrets(_first_line(error))}",
                hint=NO_CONNECTION_HINT,
            )
        case pg.DiskFull() if is_disk_full(error) and not is_lost_connection(error):
            message = f"the database's disk is full: {_first_line(error)}"
            return DatabaseError(message, hint=DISK_FULL_HINT)
        case psycopg.Error() if _was_cut_off(error):
            cause = _without_secrets(_first_line(error))
            return unknown_outcome(f"lost the connection to the database: {cause}", error)
        case psycopg.OperationalError() if error.sqlstate is None:
            return DatabaseError(
                f"can't connect to the database: {_without_secrets(_first_line(error))}",
                hint="check that the server is running and that the URL is correct",
            )
        case _:
            return DatabaseError(_without_secrets(_first_line(error)), hint=_server_hint(error))


def _was_cut_off(error: psycopg.Error) -> bool:
    """Return whether a call was sent, and its result never arrived."""
    if error.sqlstate is None and error.pgresult is None:
        return is_lost_connection(error) and _BROKEN.search(_first_line(error)[:40]) is not None
    is_from_proxy = error.pgresult is not None and error.diag.source_file is None
    return (
        is_lost_connection(error)
        or isinstance(error, pg.StatementCompletionUnknown)
        or (is_from_proxy and may_have_committed(error))
    )


def unknown_outcome(message: str, cause: BaseException | None = None) -> DatabaseError:
    """Return the error for a call that may have been committed."""
    advice = f"{DISK_FULL_HINT}; " if cause is not None and is_disk_full(cause) else ""
    hint = advice + UNKNOWN_OUTCOME_HINT
    return DatabaseError(message, hint=hint, details={"outcome_unknown": True})


def _busy(error: psycopg.Error) -> DatabaseError:
    """Return the error for a transient conflict."""
    message = _first_line(error)
    hint = _server_hint(error) or "retry the whole transaction"
    if isinstance(error, pg.DeadlockDetected):
        message = "the database rolled this transaction back because of a deadlock"
        # The server's own hint refers to a log that the user may not have.
        hint = (
            "retry the whole transaction; to avoid this, insert several unique jobs with one "
            "insert_many, which locks their keys in a fixed order"
        )
    details = {"retryable": True, "sqlstate": error.sqlstate}
    return DatabaseError(message, hint=hint, details=details)


def _lacks_connections(error: psycopg.Error) -> bool:
    return isinstance(error, pg.TooManyConnections) or bool(_NO_CONNECTIONS.search(str(error)))


def _login_failed(error: psycopg.Error) -> bool:
    if error.sqlstate is not None:
        return isinstance(error, pg.InvalidPassword | pg.InvalidAuthorizationSpecification)
    message = str(error)
    return "authentication failed" in message or "no password supplied" in message


def _first_line(error: Exception) -> str:
    diagnostic = error.diag.message_primary if isinstance(error, psycopg.Error) else None
    return diagnostic or (str(error).strip().splitlines() or [type(error).__name__])[0]


def _server_hint(error: Exception) -> str | None:
    hint = error.diag.message_hint if isinstance(error, psycopg.Error) else None
    return hint or _HINTS.get(type(error))


def _without_secrets(message: str) -> str:
    hidden = re.sub(r"://[^@/\s]*@", "://…@", message)
    return re.sub(r"(password\s*=\s*)\S+", r"\1…", hidden, flags=re.IGNORECASE)


class Failure(Enum):
    """The meaning of a failed chunk, and the reaction."""

    TRY_AGAIN = "the database was busy: retry with fewer rows"
    BAD_ROW = "a row is invalid: halve the chunk until that row is found"
    PERMANENT = "no chunk can succeed: fail the operation"
    NO_DATABASE = "the database or the connection failed: retry without changes"


def sqlstate(error: BaseException) -> str | None:
    """Return the SQLSTATE of an error, if the server sent one."""
    cause: BaseException | None = error
    while cause is not None:
        if isinstance(cause, psycopg.Error) and cause.sqlstate:
            return cause.sqlstate
        cause = cause.__cause__
    return None


def classify(error: AwaError) -> Failure:
    """Return what the failure of a chunk means."""
    state = sqlstate(error)
    if state is None:
        return Failure.NO_DATABASE
    if state in TRY_AGAIN_STATES:
        return Failure.TRY_AGAIN
    if state[:2] in BAD_ROW_CLASSES:
        return Failure.BAD_ROW
    if state[:2] in PERMANENT_CLASSES:
        return Failure.PERMANENT
    return Failure.NO_DATABASE
