"""Track the users of a SQLAlchemy session's open transaction, and their uncommitted work.

A `scoped_session` belongs to a thread, and jobs share threads. They may share a transaction for as
long as it has only read. Once it contains somebody's work, the others are refused, because they
would commit or discard that work.
"""

import asyncio
import sys
import threading
from typing import Any, Final
from weakref import WeakSet, ref

from awa.apps.worker.running.sqlalchemy_rows import expire_spared_rows, spare_read_rows
from awa.core.db import catalog
from awa.core.errors import Conflict
from awa.core.logs import Log

# How long a thread waits for the end of a job that has left its work in the thread's session.
WAIT_MAX_S: Final = 10.0
OWN_SESSION_HINT: Final = (
    "give each job its own session, as in `with Session(engine) as session:`, because a "
    "scoped_session is shared by all code in its thread"
)

log = Log("awa.worker")


class User:
    """A job, or a step of the workflow `job`."""

    def __init__(self, job: User | None = None) -> None:
        self.job = job
        self.is_running = True
        self.has_lost_work = False  # somebody else has rolled it back
        self.transactions: set[OpenTransaction] = set()

    def works_with(self, other: User) -> bool:
        """Return whether both are the same, or a workflow and its step."""
        return other is self or other is self.job or other.job is self


# All code that belongs to no job. It is never refused.
APPLICATION: Final = User()
# The transactions that jobs use, by the `id` of their session.
OPEN: Final[dict[int, OpenTransaction]] = {}


class OpenTransaction:
    """The outermost transaction of a session. Its `owner` has used it last."""

    def __init__(self, session: Any, owner: User) -> None:
        self.session = session  # None after its rollback
        self._session_id = id(session)
        self.async_session = _async_session(session)
        self.owner = owner
        self.users = {owner}
        self.thread_id = threading.get_ident()  # these three say where the owner has used it last
        self.task: asyncio.Task[Any] | None = None
        self.call: Any = None
        self.is_unplaced = True  # the owner hasn't used it yet
        self.first_call: Any = None  # the call in a thread that has begun the owner's work
        self.may_have_written = owner is APPLICATION  # judged by the owner's statements
        self.flushed: WeakSet[Any] = WeakSet()  # the states of rows
        self.is_busy = False  # the worker itself is using the session
        self.changed = threading.Condition()
        self._loaded_by: dict[object, User] = {}  # the rows of earlier owners, by identity key
        self._spared: list[Any] | None = None  # the unchanged rows, during the rollback

    @property
    def is_open(self) -> bool:
        """True until it ends, or only the application uses it."""
        return OPEN.get(self._session_id) is self

    @property
    def is_elsewhere(self) -> bool:
        """True if it was last used in another thread than this one."""
        return self.thread_id != threading.get_ident()

    @property
    def is_used_in_another_thread(self) -> bool:
        """True while the call that has used it last is running, in another thread than this one."""
        call = self.call
        return call is not None and call.is_running and self.is_elsewhere

    def track(self) -> None:
        """Add it to the open transactions."""
        OPEN[self._session_id] = self
        self.owner.transactions.add(self)

    def forget(self) -> None:
        """Remove it from the open transactions, and wake the users that wait for it."""
        with self.changed:
            if self.is_open:
                del OPEN[self._session_id]
            for user in self.users:
                user.transactions.discard(self)
            self.task = self.call = self.first_call = None
            self.changed.notify_all()

    def admit(self, user: User, *, may_wait: bool) -> None:
        """Let a user continue the transaction, unless it has ended meanwhile. Raises Conflict."""
        writers = self._writers(asks_database=self.owner is not user)
        if all(map(user.works_with, writers)):
            if not writers - {user}:
                self._pass_to(user)
        elif user is APPLICATION or APPLICATION in writers:
            self.forget()
        elif not (may_wait and self.changed.wait_for(lambda: not self.is_open, WAIT_MAX_S)):
            self.may_have_written = True
            raise Conflict(
                "this session of SQLAlchemy has uncommitted work of another job or step",
                hint=OWN_SESSION_HINT,
            )

    def release(self, user: User) -> None:
        """Roll back for a user that has ended, unless only the work of others would be lost."""
        with self.changed:
            try:
                self._release(user)
            finally:
                self._drop_session()

    async def release_async(self, user: User) -> None:
        """Do the same as `release` for an `AsyncSession`."""
        if self.is_open and not self.is_busy:
            try:
                await self.async_session.run_sync(lambda _: self._release(user))
            finally:
                self._drop_session()

    def leave_to_job(self, step: User) -> None:
        """Make the work of a step that has ended the work of its job."""
        with self.changed:
            if self.is_open and step.job is not None:
                self.users.add(step.job)
                step.job.transactions.add(self)
                if self.owner is step:
                    self.owner = step.job
                self._remove(step)

    def _release(self, user: User) -> None:
        if not self.is_open or user not in self.users:
            return
        others = {other for other in self.users if other.is_running} | {self.owner}
        others.discard(user)
        if self.owner is not user and self.is_used_in_another_thread:
            writers = set()
        else:
            writers = self._writers(asks_database=self.owner is user) if others else {user}
        if user in writers:
            for writer in writers - {user}:
                writer.has_lost_work = True
            self._roll_back()
            return
        if self.owner is user:
            self._pass_to(next(iter(others)))
        self._remove(user)

    def _pass_to(self, user: User) -> None:
        if self.owner is not user:
            loaded = dict.fromkeys(self.session.identity_map.keys(), self.owner)
            self._loaded_by = loaded | self._loaded_by
            self.owner = user
            self.users.add(user)
            user.transactions.add(self)
            self.task = self.call = self.first_call = None
            self.may_have_written = False
            self.is_unplaced = True

    def _remove(self, user: User) -> None:
        self.users.discard(user)
        user.transactions.discard(self)
        if self.users == {APPLICATION}:
            self.forget()

    def _writers(self, *, asks_database: bool) -> set[User]:
        """Return the users whose work is in the transaction.

        No event says who changes an attribute, so the change counts for the row's loader.
        """
        from sqlalchemy import inspect

        session = self.session
        changed = (*session.dirty, *session.deleted)
        loaders = [self._loaded_by.get(inspect(row).key) for row in changed]
        writers = {user if user in self.users else self.owner for user in loaders if user}
        if None in loaders or session.new or (asks_database and self._has_written()):
            writers.add(self.owner)
        return writers

    def _has_written(self) -> bool:
        """Return whether the transaction has written or locked rows, or is a `begin` block."""
        from sqlalchemy import exc

        transaction = self.session.get_transaction()
        origin = getattr(transaction, "origin", None)  # since SQLAlchemy 2.0
        if origin is None or origin.name != "AUTOBEGIN" or self.session.in_nested_transaction():
            return True
        # SQLAlchemy 2.0 has no public way to them. If this changes, jobs can't even share reads.
        if (connections := getattr(transaction, "_connections", None)) is None:
            return True
        self.is_busy = True
        try:
            return any(map(self._has_written_on, {entry[0] for entry in connections.values()}))
        except exc.SQLAlchemyError:  # it has failed, or is in use
            return True
        finally:
            self.is_busy = False

    def _has_written_on(self, conn: Any) -> bool:
        if conn.dialect.name != "postgresql" or self.async_session is not None:
            return self.may_have_written
        return bool(conn.exec_driver_sql(catalog.text("worker/has_written")).scalar())

    def _roll_back(self) -> None:
        self.is_busy = True
        self._spared = []
        try:
            try:
                self._spared = spare_read_rows(self.session, self.flushed)
            finally:
                self.session.rollback()
        except Exception as problem:
            log.warning("a session that a job has left open could not be rolled back: %s", problem)

    def _drop_session(self) -> None:
        """Finish a rollback. The session survives this only if the application has kept it."""
        if (spared := self._spared) is None:
            return
        kept = ref(self.session)
        self.session = self.async_session = self._spared = None
        try:
            if (session := kept()) is not None:
                expire_spared_rows(session, spared)
        finally:
            self.forget()


def _async_session(session: Any) -> Any:
    """Return the `AsyncSession` that a session works for, or None."""
    find = getattr(sys.modules.get("sqlalchemy.ext.asyncio"), "async_session", None)
    return None if find is None else find(session)
