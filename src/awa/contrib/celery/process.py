"""The side of a worker's process that runs Celery tasks."""

from __future__ import annotations

import resource
import sys
from importlib import import_module
from typing import Any

from awa.apps.worker.process_child import Verbatim
from awa.contrib.celery.internals.application import Application
from awa.contrib.celery.internals.tracing import Call
from awa.core.job import Job


class _Process:
    application: Application
    max_tasks: int | None
    max_kib: int | None
    tasks = 0


def prepare(module: str, name: str) -> None:
    """Load the application, once for each process."""
    _Process.application = Application(getattr(import_module(module), name))
    _Process.application.load_in_process()
    _Process.max_tasks, _Process.max_kib = _Process.application.process_limits


def run(job: Job[Any]) -> Verbatim:
    """Run the task of a job whose arguments are a `Call`."""
    report = _Process.application.run(Call(*job.args))
    _Process.tasks += 1
    is_last = bool(_Process.max_tasks and _Process.tasks >= _Process.max_tasks)
    if _Process.max_kib:
        used = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
        is_last |= used // (1024 if sys.platform == "darwin" else 1) > _Process.max_kib
    return Verbatim(report, is_last)
