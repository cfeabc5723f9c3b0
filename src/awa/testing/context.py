"""The context variables with which a test's handlers start.

A worker knows nothing of the code that enqueued a job, so a handler must not see the test's
variables either. Only those that lead to the test's transaction and mocks are kept.
"""

import sys
from collections.abc import Iterable
from contextvars import Context, ContextVar, copy_context
from typing import Any, Final

from awa.core.tasks.batching import RUNS_ALONE

_KEPT_NAMES: Final = frozenset(
    {
        "flask.app_ctx",  # the scope of Flask-SQLAlchemy's session
        "thread_sensitive_context",  # asgiref's choice of the thread for Django's ORM
        "deadlock_context",  # whether that thread is taken
        "awa_django_user",  # the job that waits for an eager job, and shares its connection
    }
)


def handler_context() -> Context:
    """Return a new context for one attempt."""
    context = Context()
    context.run(RUNS_ALONE.set, True)
    kept_locals = set(Context().run(_django_locals))
    for variable, value in copy_context().items():
        if variable.name in _KEPT_NAMES or variable in kept_locals:
            context.run(variable.set, value)
    return context


def _django_locals() -> Iterable[ContextVar[Any]]:
    """Return the variables that hold the test's thread and cache backends. Needs an empty context.

    All of asgiref's `Local` objects name their variable alike, also those for a language or a
    tenant. Writing to one reveals which variable it has.
    """
    if sync := sys.modules.get("asgiref.sync"):
        sync.AsyncToSync.executors.current = None
    cache = sys.modules.get("django.core.cache")
    if cache and sys.modules["django.conf"].settings.configured:
        cache.caches["awa.testing"] = None
    return copy_context()
