"""Clean up Django's connections in whichever thread the application's code uses them.

Every worker that has Django uses this module, but a plain client's connections never expire.

A job, hook or batched call can reach threads that Awa doesn't control, and share them with others.
So each connection knows its *users*. It expires only while it has none, because closing it would
end their cursors and locks. A lost connection is replaced before a query outside of a transaction.
What a user has left open is ended before the next one gets the connection: see `open_work`.

Django has no signal before a query or a transaction begins, so this module wraps `_cursor` and
`set_autocommit`. Both call a health check, but backends override that one for their pools. If a
version lacks `_cursor`, only the threads of handlers are cleaned up.
"""

import sys
import threading
from collections.abc import Callable
from contextlib import nullcontext
from contextvars import ContextVar
from functools import cache, wraps
from typing import Any, ClassVar, Final
from weakref import WeakSet, ref

from asgiref.sync import SyncToAsync
from django.db import connections
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.transaction import Atomic, get_connection

from awa.contrib.open_work import OpenWork, ignoring_late_exits
from awa.core import lazy
from awa.core.job import CURRENT_JOB
from awa.core.logs import Log
from awa.core.support.cleanups import CLEANUPS
from awa.core.support.waiting import running_loop
from awa.core.tasks.scopes import framework_scopes

psycopg = lazy.module("psycopg")

log = Log("awa.worker")


class _User:
    """A piece of the application's code, and the sessions that it has used."""

    latest: ClassVar[_User | None] = None  # None in a process that runs no jobs

    def __init__(self) -> None:
        self.has_ended = False
        self.has_raised = False
        self.parent = _caller()
        self.sessions: WeakSet[_Session] = WeakSet()
        # Garbage collection closes the connection of a thread that has ended, but doesn't return
        # it to its pool. These references keep such a connection until it is released.
        self.pooled_connections: set[Any] = set()
        self.lock = threading.Lock()
        job = CURRENT_JOB.get(None)
        self._job_id = None if job is None else job.id

    def __str__(self) -> str:
        return "code outside of a job" if self._job_id is None else f"job {self._job_id}"

    def __enter__(self) -> None:
        _User.latest = self
        self._token = _current_user.set(self)
        self._outer = _this_thread.user
        if running_loop() is None:
            _this_thread.user = self

    def __exit__(self, error_type: object, *_: object) -> None:
        self.has_raised = error_type is not None
        if _current_user.get() is self:  # an abandoned attempt is closed in another context
            _current_user.reset(self._token)
        if _this_thread.user is self:
            _this_thread.user = self._outer
        with self.lock:
            self.has_ended = True
        for session in self.sessions:
            if session.thread is threading.current_thread():
                session.release()
            elif session.is_in_default_thread or not session.thread.is_alive():
                _start_in_default_thread(session.release)
        self.pooled_connections.clear()

    def is_within(self, other: _User) -> bool:
        """Return whether this is the other user or a part of it, such as a step or an eager job."""
        return self is other or (self.parent is not None and self.parent.is_within(other))


class _ThisThread(threading.local):
    user: _User | None = None


_this_thread: Final = _ThisThread()
_current_user: Final[ContextVar[_User | None]] = ContextVar("awa_django_user", default=None)


def _caller() -> _User | None:
    """Return who runs this code. A call of `asyncio.to_thread` has the context of its job."""
    of_thread = _this_thread.user
    of_context = _current_user.get()
    if of_thread is None or of_context is None:
        return of_thread or of_context
    # asgiref runs the ORM calls of an eager async job in the thread of the job that waits for it.
    return of_context if of_context.is_within(of_thread) else of_thread


class _Session:
    """One of Django's connections, from when it connects until it closes."""

    is_managed: ClassVar[bool] = False  # otherwise the application decides when it closes
    expires: ClassVar[bool] = True

    def __init__(self, connection: Any, *, has_unknown_user: bool = False) -> None:
        self.is_preparing = False
        self.thread = threading.current_thread()
        self.is_in_default_thread = _is_default_thread()
        self._connection = connection
        self._users: set[_User] = set()
        # Set if a lifespan or a thread without a job's context has used the connection. Awa can't
        # detect when such a user ends.
        self._has_unknown_user = has_unknown_user
        self._checked_for = _User.latest
        self._last_caller = _caller()
        self.work: OpenWork[_User | None] = OpenWork(connection)
        self._add_caller()
        driver = connection.connection
        if self.work.uses_psycopg and isinstance(driver, psycopg.Connection):  # not a pool's proxy
            driver.server_cursor_factory = _ServerCursors(driver.server_cursor_factory, self)

    def hand_over(self) -> None:
        """End what others have left open, if the caller isn't the connection's latest user."""
        caller = _caller()
        if caller is self._last_caller:
            return
        self._last_caller = caller

        def is_other(user: _User) -> bool:
            return caller is None or not caller.is_within(user)

        # Only in asgiref's thread can a running user count on its transaction in a later call.
        if caller is not None and not self.is_in_default_thread:
            self.work.roll_back_blocks(lambda user: user is not None and is_other(user))
        self.end_work(lambda user: user.has_ended and is_other(user))

    def end_work(self, has_left: Callable[[_User], bool]) -> None:
        """End the blocks and cursors of the users that have left."""

        def is_over(user: _User | None) -> bool:
            return user is not None and has_left(user)

        # If all users were cleaned up before, an open transaction of the driver is the caller's.
        have_all_left = bool(self._users) and all(map(has_left, self._users))
        has_users = self._has_unknown_user or not have_all_left
        self.work.roll_back_blocks(is_over)
        self.work.close_cursors(
            is_over,
            is_shared=has_users or self._connection.in_atomic_block,
            keeps_client_cursors=self._keeps_client_cursors,
        )

    def prepare(self) -> None:
        """Close the connection if the query that follows needs a new one."""
        connection = self._connection
        self.work.close_dead_cursors()
        needs_check = connection.errors_occurred
        user = _caller()
        if user is None or user.has_ended:
            needs_check |= connection.health_check_enabled and self._checked_for is not _User.latest
        elif user not in self._users:
            if self._may_expire():
                self._close_if_old()
                needs_check = False
            else:
                needs_check |= self.is_managed or connection.health_check_enabled
        self._add_caller()
        if needs_check and connection.autocommit and not connection.in_atomic_block:
            self._close_if_lost()

    def release(self) -> None:
        """Clean up after a user. Only the connection's own thread may do so while it lives."""
        connection = self._connection
        if _latest_session(connection) is not self:
            return
        try:
            if not self.thread.is_alive():
                connection.inc_thread_sharing()
                self.work.close_cursors(lambda _: True, is_shared=False)
                connection.close()
            elif self.thread is threading.current_thread():
                self.end_work(lambda user: user.has_ended and user is not _caller())
                if self._may_expire():
                    self._close_if_old()
        except Exception:  # the user's own result must not depend on it
            log.exception("closing Django's connection %r failed", connection.alias)

    def _add_caller(self) -> None:
        if (user := _caller()) is not None:
            with user.lock:
                if not user.has_ended:
                    self._users.add(user)
                    user.sessions.add(self)
                    if self._connection.settings_dict["OPTIONS"].get("pool"):
                        user.pooled_connections.add(self._connection)
                    return
        self._has_unknown_user = True

    def _keeps_client_cursors(self, user: _User | None) -> bool:
        has_pool = self._connection.settings_dict["OPTIONS"].get("pool")
        has_raised = user is not None and user.has_raised
        return not self.is_managed or not (has_pool or has_raised)

    def _may_expire(self) -> bool:
        self._users = {user for user in self._users if not user.has_ended}
        is_in_use = self._users or self._has_unknown_user or self._connection.in_atomic_block
        return self.is_managed and self.expires and not is_in_use

    def _close_if_old(self) -> None:
        if not self._connection.force_debug_cursor:  # assertNumQueries
            self._connection.queries_log.clear()
        self._connection.close_if_unusable_or_obsolete()

    def _close_if_lost(self) -> None:
        connection = self._connection
        self._checked_for = _User.latest
        try:
            is_usable = connection.is_usable()
        except NotImplementedError:  # it is optional for a backend
            return
        if is_usable:
            connection.errors_occurred = False
            connection.health_check_done = True
        else:
            connection.close()


def track_connection_users() -> None:
    """Protect transactions, and also close this process's connections when they expire."""
    _Session.is_managed = True
    protect_transactions()


@cache
def protect_transactions() -> None:
    """From now on, end what a job leaves open before another job gets its connection."""
    connect = BaseDatabaseWrapper.connect
    if not hasattr(BaseDatabaseWrapper, "_cursor"):
        return

    @wraps(connect)
    def connect_and_track(connection: Any) -> None:
        connection.awa_session = None  # connecting also calls `set_autocommit`
        connect(connection)
        connection.awa_session = _Session(connection)

    BaseDatabaseWrapper.connect = connect_and_track
    BaseDatabaseWrapper._cursor = _with_preparation(_recording_cursors(BaseDatabaseWrapper._cursor))
    BaseDatabaseWrapper.set_autocommit = _with_preparation(BaseDatabaseWrapper.set_autocommit)
    BaseDatabaseWrapper.close = _closing_cursors(BaseDatabaseWrapper.close)
    Atomic.__enter__ = _recording_blocks(Atomic.__enter__)
    Atomic.__exit__ = ignoring_late_exits(Atomic.__exit__)
    framework_scopes.append(_User)
    CLEANUPS.scope = _User


def _with_preparation(method: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap a method of a connection, so that it first prepares the session for its caller."""

    @wraps(method)
    def prepare_and_call(connection: Any, /, *args: Any, **kwargs: Any) -> Any:
        session = _latest_session(connection)
        if session is not None and not (session.work.is_rolling_back or session.is_preparing):
            session.is_preparing = True  # a backend's `is_usable` may open a cursor
            try:
                session.hand_over()
                if _session_of(connection) is session:
                    session.prepare()
            finally:
                session.is_preparing = False
        return method(connection, *args, **kwargs)

    return prepare_and_call


def _recording_cursors(create: Callable[..., Any]) -> Callable[..., Any]:
    @wraps(create)
    def create_and_record(connection: Any, /, *args: Any, **kwargs: Any) -> Any:
        wrapper = create(connection, *args, **kwargs)
        if (session := _session_of(connection)) is not None and session.work.uses_psycopg:
            wrapper.awa_user = user = _caller()
            session.work.add_cursor(wrapper.cursor, user)
            if user is not None and _guard_kept_cursor not in connection.execute_wrappers:
                # `connection.execute_wrapper()` removes the last one when its block ends.
                connection.execute_wrappers.insert(0, _guard_kept_cursor)
        return wrapper

    return create_and_record


def _guard_kept_cursor(
    execute: Callable[..., Any], sql: Any, params: Any, many: bool, context: dict[str, Any]
) -> Any:
    """Execute a statement. If its cursor has outlived its user, keep their transactions apart."""
    cursor = context["cursor"]
    if (session := _session_of(context["connection"])) is None:
        return execute(sql, params, many, context)
    with session.work.lock:
        user = getattr(cursor, "awa_user", None)
        if user is not None and user.has_ended and user is not _caller():
            if isinstance(sys.exception(), GeneratorExit):
                session.work.check_late_statement()
            else:
                cursor.awa_user = _caller()
                if session.thread is threading.current_thread():
                    session.hand_over()
        return execute(sql, params, many, context)


class _ServerCursors:
    """Records the named cursors that an application opens on psycopg's own connection."""

    def __init__(self, factory: Any, session: _Session) -> None:
        # A connection from the pool still has the factory of its previous session.
        self._create: Any = factory._create if isinstance(factory, _ServerCursors) else factory
        self._session = ref(session)

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        cursor = self._create(*args, **kwargs)
        if (user := _caller()) is not None and (session := self._session()) is not None:
            session.work.add_cursor(cursor, user)
        return cursor


def _recording_blocks(enter: Callable[[Any], None]) -> Callable[[Any], None]:
    @wraps(enter)
    def enter_and_record(block: Any) -> None:
        connection = get_connection(block.using)
        if (session := _latest_session(connection)) is not None:
            session.hand_over()  # before Django decides between a transaction and a savepoint
        with nullcontext() if session is None else session.work.lock:
            enter(block)
        if (session := _session_of(connection)) is not None:
            session.work.add_block(_caller())

    return enter_and_record


def _closing_cursors(close: Callable[[Any], None]) -> Callable[[Any], None]:
    """Wrap `close`, so that no cursor stays usable on a connection that returns to its pool."""

    @wraps(close)
    def close_with_cursors(connection: Any) -> None:
        session = _latest_session(connection)
        if session is not None and connection.settings_dict["OPTIONS"].get("pool"):
            connection.validate_thread_sharing()
            session.work.close_cursors(lambda _: True, is_shared=False)
        close(connection)

    return close_with_cursors


def end_own_work(*, has_raised: bool) -> None:
    """End what the caller has left open in this thread, to which it won't return."""
    if (caller := _caller()) is not None:
        caller.has_raised = has_raised
    for connection in connections.all(initialized_only=True):
        if (session := _latest_session(connection)) is not None:
            session.end_work(lambda user: user is caller or user.has_ended)


def keep_expired_connections() -> None:
    """Replace only lost connections, for a framework that decides itself when to close others."""
    _Session.expires = False


def _session_of(connection: Any) -> _Session | None:
    """Return the session of an open connection."""
    return None if connection.connection is None else _latest_session(connection)


def _latest_session(connection: Any) -> _Session | None:
    """Return a connection's session, even a closed one, whose `atomic` blocks may still be open.

    Returns None in a process without jobs, or if the application shares it among threads.
    """
    if _User.latest is None or connection.allow_thread_sharing:
        return None
    state: dict[str, _Session | None] = vars(connection)
    if "awa_session" not in state and connection.connection is not None:
        # It was opened before the wrappers existed, for example during an import.
        connection.awa_session = _Session(connection, has_unknown_user=True)
    return state.get("awa_session")


def _is_default_thread() -> bool:
    """Return whether this is asgiref's shared thread for ORM calls from async code."""
    variable = getattr(SyncToAsync, "deadlock_context", None)
    return isinstance(variable, ContextVar) and bool(variable.get(False))


def _start_in_default_thread(function: Callable[[], None]) -> None:
    """Queue a call in that thread. The caller doesn't wait, because another call may hang there.

    If asgiref lacks this executor, the thread's connections are cleaned up at their next use.
    """
    if executor := getattr(SyncToAsync, "single_thread_executor", None):
        executor.submit(function)
