"""The side of a worker's process that runs Celery tasks."""

from __future__ import annotations

import os
import resource
import signal
import sys
import threading
import time
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from celery.exceptions import SoftTimeLimitExceeded

from awa.apps.worker.processes.child import Verbatim
from awa.contrib.celery.database import database_of
from awa.contrib.celery.internals import control, interrupts
from awa.contrib.celery.internals.reports import Call
from awa.core.errors import AwaError
from awa.core.job import Job
from awa.core.tasks.scopes import application_code

if TYPE_CHECKING:
    from awa.contrib.celery.internals.application import Application

CANCEL_CHECK_INTERVAL_S: Final = 0.2
_RAISED: Final = {signal.SIGTERM: interrupts.Ended, signal.SIGUSR1: SoftTimeLimitExceeded}


class _Process:
    application: Application
    index: int
    job: Job[Any] | None = None
    is_terminated = False
    tasks = 0


def forked(application: Application, index: int) -> None:
    """Keep what `prepare` needs."""
    _Process.application = application
    _Process.index = index


def prepare() -> None:
    """Set up the application, once for each process."""
    signal.signal(signal.SIGTERM, lambda *_: None)  # a supervised worker resets it in its forks
    _Process.application.set_up_process(_Process.index)
    signal.signal(signal.SIGUSR1, interrupts.handle_signal)
    threading.Thread(target=_terminate_when_cancelled, name="awa-cancel", daemon=True).start()


def run(job: Job[Any]) -> Verbatim:
    """Run the task of a job whose arguments are a `Call`. None means that it was ended early."""
    _Process.job = job
    try:
        with application_code():
            report = _Process.application.run(Call(*job.args))
    except interrupts.Ended:
        return Verbatim(None, is_last=True)
    finally:
        _Process.job = None
    _Process.tasks += 1
    worker = _Process.application.worker
    is_last = bool(worker.max_tasks_per_child and _Process.tasks >= worker.max_tasks_per_child)
    if worker.max_memory_per_child:
        used = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
        is_last |= used // (1024 if sys.platform == "darwin" else 1) > worker.max_memory_per_child
    return Verbatim(report, is_last or _Process.is_terminated)


def _terminate_when_cancelled() -> None:
    """Give the task of a cancelled job the signal that `revoke` has asked for, or SIGTERM."""
    while (job := _cancelled_job()) is None:
        time.sleep(CANCEL_CHECK_INTERVAL_S)
    _Process.is_terminated = True  # so no other task runs here, and gets the signal
    number = signal.SIGTERM
    with suppress(AwaError):  # the database may be the reason for the cancellation
        database = database_of(_Process.application.broker_url)
        number = control.requested_signal(database, Call(*job.args).meta["id"])
    if _Process.job is not job:
        return
    if number in _RAISED:
        interrupts.interrupt(_RAISED[number])
    else:
        os.kill(os.getpid(), number)


def _cancelled_job() -> Job[Any] | None:
    job = _Process.job
    with suppress(AwaError):  # it has just ended
        return job if job is not None and job.is_cancelled() else None
    return None
