"""Roll back the transactions of SQLAlchemy that a job or a step leaves open, when it has ended.

Listeners on all sessions record who uses each transaction, and where. A session may move between
threads, but must not be used by two at once. So if an asyncio task or a call in a thread outlives
its job, the transaction that it has used last ends only after it.
"""

import asyncio
import threading
from contextvars import ContextVar
from functools import cache, partial
from typing import Any, Final
from weakref import WeakKeyDictionary, WeakSet, ref

from awa.apps.worker.running.sqlalchemy_rows import watch_rows
from awa.apps.worker.running.sqlalchemy_transactions import (
    APPLICATION,
    OPEN,
    OWN_SESSION_HINT,
    OpenTransaction,
    User,
)
from awa.core.errors import Conflict
from awa.core.support.waiting import in_daemon_thread, running_loop

ORM_MODULE: Final = "sqlalchemy.orm"

_USER: Final[ContextVar[SessionScope | None]] = ContextVar("awa_session_user", default=None)
_sessions_by_connection: Final[WeakKeyDictionary[Any, ref[Any]]] = WeakKeyDictionary()
_releasing: Final[set[asyncio.Task[None]]] = set()


class _Thread(threading.local):
    def __init__(self) -> None:
        self.call: ThreadSessions | None = None
        self.left: WeakSet[OpenTransaction] = WeakSet()  # by its earlier calls


_thread: Final = _Thread()


class SessionScope(User):
    """Ends the transactions of a job or a step after a `with` or an `async with` block.

    A step `is_part` of the current job. With `may_continue`, a step that succeeds leaves them to
    that job, whose middleware may commit.
    """

    def __init__(self, *, is_part: bool = False, may_continue: bool = False) -> None:
        super().__init__(_USER.get() if is_part else None)
        self.task: asyncio.Task[Any] | None = None
        self._may_continue = may_continue

    def __enter__(self) -> None:
        self._token = _USER.set(self)

    def __exit__(self, raised: type[BaseException] | None, *_: object) -> None:
        for transaction in self._end(raised):
            if not (transaction.is_used_in_another_thread and transaction.owner is self):
                _release_here(transaction, self)

    async def __aenter__(self) -> None:
        self.task = asyncio.current_task()
        self.__enter__()

    async def __aexit__(self, raised: type[BaseException] | None, *_: object) -> None:
        left = self._end(raised)
        own_task, self.task = self.task, None
        if not left or raised is GeneratorExit:  # the garbage collector can't wait
            return
        waits = []
        for transaction in left:
            task = transaction.task if transaction.owner is self else None
            if task is not None and task is not own_task and not task.done():
                task.add_done_callback(partial(self._release_soon, transaction))
            elif (wait := self._release_soon(transaction)) is not None:
                waits.append(wait)
        if waits:
            await asyncio.wait(waits)  # a cancellation ends only this wait

    def _end(self, raised: type[BaseException] | None) -> list[OpenTransaction]:
        """Mark it as ended, and return the transactions to release."""
        if _USER.get() is self:  # the garbage collector closes an attempt in another context
            _USER.reset(self._token)
        del self._token  # it refers to the context, which may refer to this scope
        if raised is None and self.job is not None:
            for transaction in filter(self._job_may_commit, self.transactions.copy()):
                transaction.leave_to_job(self)
        self.is_running = False  # from here on, a thread may release the rest
        return list(self.transactions)

    def _job_may_commit(self, transaction: OpenTransaction) -> bool:
        if not (isinstance(job := self.job, SessionScope) and job.is_running):
            return False
        if job.task is None and transaction.async_session is not None:
            return False  # the job goes on without an event loop
        return self._may_continue or job in transaction.users

    def _release_soon(self, transaction: OpenTransaction, *_: object) -> asyncio.Task[None] | None:
        """Release a transaction from the event loop. Returns the task that does so, if any."""
        if transaction.is_used_in_another_thread and transaction.owner is self:
            return None  # the call releases it
        if transaction.async_session is not None:
            work = transaction.release_async(self)
        elif transaction.is_elsewhere:
            work = in_daemon_thread(transaction.release, self)
        else:
            transaction.release(self)
            return None
        task: asyncio.Task[None] = asyncio.create_task(work)
        _releasing.add(task)
        task.add_done_callback(_releasing.discard)
        return task


class ThreadSessions:
    """A call of a job in a thread, as a `with` block there. Create it where the call is made.

    With `may_continue`, the job's async code may still commit after the call has returned. A call
    that raises ends only the transactions that it has begun, because the job may catch the error.
    """

    def __init__(self, *, may_continue: bool = False) -> None:
        self.user = user = _USER.get()
        self.is_running = True
        self.transactions: set[OpenTransaction] = set()
        self._may_continue = may_continue
        task = asyncio.current_task() if user is not None and running_loop() else None
        # The calling task, unless it ends with the job.
        self.task = None if user is None or task is user.task else task

    @property
    def may_have_caller(self) -> bool:
        """True if the calling task may go on after its job has ended."""
        return self.task is not None and not self.task.done()

    def __enter__(self) -> None:
        # Finish the rollbacks of ended jobs first: no event precedes `close()` or `begin()`.
        for transaction in list(_thread.left):
            with transaction.changed:
                task = transaction.task
                if not transaction.is_open or transaction.is_elsewhere:
                    _thread.left.discard(transaction)
                elif not transaction.owner.is_running and (task is None or task.done()):
                    _release_here(transaction, transaction.owner)
        _thread.call = self

    def __exit__(self, raised: type[BaseException] | None, *_: object) -> None:
        self.is_running = False
        for transaction in self.transactions:
            owner = transaction.owner
            is_left = not (owner.is_running or self.may_have_caller)
            has_failed = raised is not None and transaction.first_call is self
            if transaction.call is self and (is_left or has_failed or not self._may_continue):
                _release_here(transaction, owner)
            elif transaction.is_open:
                _thread.left.add(transaction)
        self.transactions.clear()
        _thread.call = None


def _release_here(transaction: OpenTransaction, user: User) -> None:
    if transaction.async_session is None:
        transaction.release(user)
    else:  # the code has run an event loop of its own, which has ended
        transaction.forget()


@cache
def watch_sessions() -> None:
    """Listen to all sessions of this process. Call it once the application has imported them."""
    from sqlalchemy import engine, event, orm

    event.listen(orm.Session, "after_transaction_create", _on_create)
    event.listen(orm.Session, "after_transaction_end", _on_end)
    event.listen(orm.Session, "after_begin", _on_connect)
    event.listen(orm.Session, "do_orm_execute", _on_execute)
    event.listen(orm.Session, "before_attach", _on_attach)
    event.listen(orm.Session, "before_flush", _on_flush)
    event.listen(orm.Session, "after_flush", _on_flushed)
    event.listen(orm.Session, "before_commit", _on_commit)
    event.listen(engine.Engine, "before_cursor_execute", _on_statement, named=True)
    watch_rows()


def _current_user() -> User:
    """Return who runs this code. Threads that a job manages itself count as the application."""
    call = _thread.call
    if call is None and not running_loop():
        return APPLICATION
    return _USER.get() or (call and call.user) or APPLICATION


def _may_join(user: User) -> bool:
    """Return whether the worker will release a transaction that this user begins to use now."""
    if user.is_running:
        return user is not APPLICATION
    return _thread.call is not None and not _thread.call.may_have_caller


def _use(session: Any, *, writes: bool = False, may_wait: bool = False) -> None:
    """Record that the current code uses a session. Raises Conflict if it must not."""
    user = _current_user()
    if (transaction := OPEN.get(id(session))) is None:
        if not (_may_join(user) and session.in_transaction()):
            return
        transaction = OpenTransaction(session, APPLICATION)
        transaction.track()
    if user not in transaction.users and not _may_join(user):
        user = APPLICATION
    if user is APPLICATION and transaction.is_elsewhere:
        return  # the job has passed its session to a thread of its own
    with transaction.changed:
        if transaction.is_busy or not transaction.is_open:
            return
        if len(transaction.users) > 1 or transaction.owner is not user:
            transaction.admit(user, may_wait=may_wait and not running_loop())
        if transaction.is_open:
            transaction.may_have_written |= writes
            _note_place(transaction, user)


def _note_place(transaction: OpenTransaction, user: User) -> None:
    call = _thread.call
    is_new_owner = transaction.owner is user and transaction.is_unplaced
    transaction.is_unplaced = False
    transaction.thread_id = threading.get_ident()
    transaction.call = call
    if call is None:
        transaction.task = asyncio.current_task() if running_loop() else None
        return
    transaction.task = call.task
    call.transactions.add(transaction)
    if is_new_owner:
        transaction.first_call = call


def _on_create(session: Any, created: Any) -> None:
    if created.parent is not None:
        _use(session)
    elif _may_join(user := _current_user()):
        transaction = OpenTransaction(session, user)
        transaction.track()
        _note_place(transaction, user)


def _on_end(session: Any, ended: Any) -> None:
    if ended.parent is not None or (transaction := OPEN.get(id(session))) is None:
        return
    with transaction.changed:
        if transaction.is_busy:  # the worker forgets it when it has finished
            return
        is_foreign = not (transaction.is_elsewhere or _current_user().works_with(transaction.owner))
        if is_foreign and transaction.may_have_written:
            transaction.owner.has_lost_work = True
        transaction.forget()


def _on_connect(session: Any, _transaction: object, conn: Any) -> None:
    if id(session) in OPEN:
        _sessions_by_connection[conn] = ref(session)


def _on_execute(state: Any) -> None:
    # With any listener, older versions pass `yield_per` on to `selectinload`, which then fails.
    # See SQLAlchemy's issue 13301.
    if state.is_relationship_load and state.execution_options.get("yield_per"):
        state.update_execution_options(yield_per=None)
    _use(state.session, writes=not state.is_select, may_wait=True)


def _on_statement(conn: Any, context: Any, **_: object) -> None:
    """Notice what bypasses the session, such as a bridge's statement on `session.connection()`."""
    known = _sessions_by_connection.get(conn)
    if known is not None and id(session := known()) in OPEN:
        statement = getattr(context, "invoked_statement", None)
        _use(session, writes=not getattr(statement, "is_select", False))


def _on_attach(session: Any, _row: object) -> None:
    _use(session, writes=True, may_wait=True)
    if not session.in_transaction():  # the one that it has waited for is over
        session.begin()


def _on_flush(session: Any, *_: object) -> None:
    _use(session, writes=True)


def _on_flushed(session: Any, _context: object) -> None:
    from sqlalchemy import inspect

    if (transaction := OPEN.get(id(session))) is not None:
        transaction.flushed.update(map(inspect, (*session.new, *session.dirty)))


def _on_commit(session: Any) -> None:
    user = _current_user()
    if user.has_lost_work and user is not APPLICATION:
        user.has_lost_work = False
        raise Conflict(
            "another job or step has rolled back a session of SQLAlchemy with this one's work",
            hint=OWN_SESSION_HINT,
        )
    _use(session)
