"""Choose the thread in which asgiref runs the ORM for async code.

Its public `ThreadSensitiveContext` can't keep a thread for the next job without also refusing the
calls of tasks that outlive a job. So this module uses asgiref's variables. If a version lacks them,
all jobs share asgiref's default thread.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Final

from asgiref.sync import AsyncToSync, SyncToAsync, ThreadSensitiveContext

_THREAD_VARIABLE: Final = getattr(SyncToAsync, "thread_sensitive_context", None)
_IS_KNOWN: Final = isinstance(_THREAD_VARIABLE, ContextVar) and hasattr(AsyncToSync, "executors")


@contextmanager
def orm_thread(thread: ThreadSensitiveContext) -> Iterator[None]:
    """Run the ORM's calls of the block in this thread, and keep the thread afterwards."""
    if not _IS_KNOWN:
        yield
        return
    token = SyncToAsync.thread_sensitive_context.set(thread)
    try:
        yield
    finally:
        SyncToAsync.thread_sensitive_context.reset(token)


def has_orm_thread() -> bool:
    """Return whether the caller may be in a request, a test or a job, which have such a thread."""
    return (
        not _IS_KNOWN
        or SyncToAsync.thread_sensitive_context.get(None) is not None
        or getattr(AsyncToSync.executors, "current", None) is not None
    )
