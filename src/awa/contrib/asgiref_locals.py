"""Pass what a job has set on the event loop, such as Django's language, to its synchronous code.

Since asgiref 3.12, a `Local` hides the values that another thread has set. The public
`sync_to_async` passes them on, but it would also move a handler's `async_to_sync` calls to the
worker's event loop. So this module calls the private function behind it, and warns if that fails.

Values from before the job stay hidden, because all threads would share them.
"""

from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, nullcontext
from contextvars import Context, ContextVar, copy_context
from typing import Final

from asgiref import sync
from asgiref.local import Local

from awa.core.job import CURRENT_JOB
from awa.core.logs import Log
from awa.core.tasks.scopes import VariableScope, framework_scopes, thread_preparations

_job_start: Final[ContextVar[Context]] = ContextVar("awa_job_start")

log = Log("awa.worker")


def pass_locals_to_threads() -> None:
    """Pass the values on for all jobs that start from now on, or warn if that is impossible."""
    try:
        Context().run(_try_with_new_thread)
    except Exception as problem:
        log.warning(
            "with this version of asgiref, synchronous tasks and steps may not see the language "
            "and time zone of async middleware; activate them in synchronous middleware (%r)",
            problem,
        )
    else:
        framework_scopes.append(_remember_job_start)
        thread_preparations.append(_adopt_changes)


def _try_with_new_thread() -> None:
    """Raise an exception unless a value reaches another thread."""
    local = Local()

    def read() -> object:
        _adopt_changes()
        return local.value

    with _remember_job_start(), ThreadPoolExecutor(1) as pool:
        local.value = True
        pool.submit(copy_context().run, read).result()


def _remember_job_start() -> AbstractContextManager[None]:
    start = _job_start.get(None)
    if start is not None and start.get(CURRENT_JOB) is CURRENT_JOB.get(None):
        return nullcontext()  # an inner scope of the same job
    _copy_shared_values()
    return VariableScope(_job_start, copy_context())


def _copy_shared_values() -> None:
    """Copy the dict of each `Local`. asgiref 3.8 changes it in place, and so for all jobs."""
    for variable, value in copy_context().items():
        if type(value) is dict and variable.name == "asgiref.local":
            variable.set(value.copy())


def _adopt_changes() -> None:
    if (start := _job_start.get(None)) is None:  # the job itself has imported Django
        return
    changes = Context()
    for variable, value in copy_context().items():
        if start.get(variable) is not value:
            changes.run(variable.set, value)
    sync._restore_context(changes)
