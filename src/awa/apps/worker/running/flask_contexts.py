"""Warn if jobs share an application context of Flask that was pushed before the worker started.

That context is the scope of `g` and of Flask-SQLAlchemy's session. Middleware, a decorator or the
handler itself may push another one, so the warning waits for the end of a job that hasn't.
"""

from __future__ import annotations

import sys
from collections.abc import Awaitable, Callable
from threading import Event
from typing import Any, Final

from awa.core.job import CURRENT_JOB, Job
from awa.core.logs import Log
from awa.core.tasks.batching import RUNS_ALONE

FLASK_MODULE: Final = "flask"

# The `id()` of each running job that has only the inherited context so far.
_sharing: Final[set[int]] = set()
_warned: Final = Event()

log = Log("awa.worker")


def needs_watching() -> bool:
    """Return whether a job that starts here inherits a context, and no warning was logged."""
    if _warned.is_set() or RUNS_ALONE.get():  # in awa.testing, jobs may use the test's context
        return False
    # Another thread may still be importing Flask.
    has_app_context = getattr(sys.modules[FLASK_MODULE], "has_app_context", None)
    return has_app_context is not None and bool(has_app_context())


async def call_watched(
    job: Job[Any], call: Callable[[], Awaitable[object]], may_push_elsewhere: Callable[[], bool]
) -> object:
    """Call a job's middleware and handler, and warn afterwards if none has pushed a context."""
    # The cleanup of a weak receiver can print a traceback while Python exits.
    sys.modules[FLASK_MODULE].appcontext_pushed.connect(_note_push, weak=False)
    _sharing.add(id(job))
    try:
        return await call()
    finally:
        if id(job) in _sharing and not may_push_elsewhere():
            _warn_once(job)
        _sharing.discard(id(job))


def _note_push(_app: object, **_: object) -> None:
    _sharing.discard(id(CURRENT_JOB.get(None)))


def _warn_once(job: Job[Any]) -> None:
    if not _warned.is_set():
        _warned.set()
        log.warning(
            "jobs of %s share a Flask application context that was pushed before the worker "
            "started, so they share db.session and can lose each other's writes; replace "
            "app.app_context().push() with the middleware in_app_context from Awa's Flask guide, "
            "or with `with app.app_context():` in async tasks and Celery's tasks",
            job.kind,
        )
