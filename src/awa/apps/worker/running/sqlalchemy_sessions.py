"""Roll back the sessions of SQLAlchemy that a job leaves open.

A `scoped_session` belongs to a thread, so the next job in that thread would commit what a failed
job has written. Sessions aren't thread-safe, so each is rolled back in the thread or asyncio task
that has begun its transaction.
"""

import asyncio
import sys
import threading
from collections.abc import Callable
from functools import cache
from typing import Any, Final, NamedTuple
from weakref import WeakKeyDictionary, ref

from awa.apps.worker.attempts.attempt import Attempt
from awa.apps.worker.running.job import RunningJob
from awa.core.job import CURRENT_JOB
from awa.core.logs import Log
from awa.core.support.waiting import running_loop
from awa.core.tasks.batching import RUNS_ALONE

ORM_MODULE: Final = "sqlalchemy.orm"
_ASYNC_MODULE: Final = "sqlalchemy.ext.asyncio"
_FAILED: Final = "a session that a job has left open could not be rolled back: %s"

log = Log("awa.worker")


class _Owner(NamedTuple):
    """The job that has begun a transaction. It has no attempt in a process of the pool."""

    attempt: Attempt | None
    task: ref[asyncio.Task[Any]] | None
    call: ThreadSessions | None

    @property
    def has_ended(self) -> bool:
        return self.attempt is None or self.attempt.executor is None


class _Begun(threading.local):
    """The transactions that jobs have begun in this thread."""

    def __init__(self) -> None:
        self.owners: WeakKeyDictionary[Any, _Owner] = WeakKeyDictionary()
        self.latest_call: ThreadSessions | None = None


_begun: Final = _Begun()


@cache
def watch_sessions() -> None:
    """Listen to all sessions of this process. Call it once the application has imported them."""
    from sqlalchemy import event, orm

    event.listen(orm.Session, "after_transaction_create", _record_owner)


class ThreadSessions:
    """Ends the transactions of this thread around a call of a job.

    With `may_continue`, the job's async code may still commit after the call has returned. Its
    transactions then stay open until the thread's first call after the end of the job. A call that
    raises ends only the transactions that it has begun, because the job may catch the error.
    """

    def __init__(self, *, may_continue: bool = False) -> None:
        self._may_continue = may_continue

    def __enter__(self) -> None:
        _begun.latest_call = self
        _roll_back(lambda owner: owner.has_ended)

    def __exit__(self, raised: type[BaseException] | None, *_: object) -> None:
        is_over = raised is not None or not self._may_continue
        _roll_back(lambda owner: owner.has_ended or (is_over and owner.call is self))


async def end_sessions_of(runner: asyncio.Task[Any], attempt: Attempt) -> None:
    """Roll back what a job has left open in the asyncio task that has run it."""
    if not _begun.owners:
        return

    def is_of_runner(owner: _Owner) -> bool:
        return owner.task is not None and owner.task() is runner

    for session in _open_sessions(is_of_runner):
        if (proxy := _async_proxy(session)) is not None:
            try:
                await proxy.rollback()
            except Exception as problem:
                log.warning(_FAILED, problem)
    # All async handlers share the `scoped_session` of this thread, so another one may be using it.
    if _open_sessions(is_of_runner) and not _has_neighbours(attempt):
        _roll_back(is_of_runner)


def _has_neighbours(attempt: Attempt) -> bool:
    return any(other.runner is not None for other in attempt.ledger if other is not attempt)


def _record_owner(_session: object, transaction: Any) -> None:
    job = CURRENT_JOB.get(None)
    # In awa.testing, the session may be the test's.
    if job is not None and transaction.parent is None and not RUNS_ALONE.get():
        task = asyncio.current_task() if running_loop() else None
        attempt = job._attempt if isinstance(job, RunningJob) else None
        owner = _Owner(attempt, ref(task) if task else None, _begun.latest_call)
        _begun.owners[transaction] = owner


def _open_sessions(is_left: Callable[[_Owner], bool]) -> list[Any]:
    return [
        transaction.session
        for transaction, owner in list(_begun.owners.items())
        if is_left(owner) and transaction.session.get_transaction() is transaction
    ]


def _roll_back(is_left: Callable[[_Owner], bool]) -> None:
    for session in _open_sessions(is_left) if _begun.owners else ():
        if _async_proxy(session) is None:
            try:
                session.rollback()
            except Exception as problem:
                log.warning(_FAILED, problem)


def _async_proxy(session: object) -> Any:
    """Return the `AsyncSession` that a session works for, or None."""
    module = sys.modules.get(_ASYNC_MODULE)
    return None if module is None else module.async_session(session)
