"""Notice arguments that a job has and its task lacks, as old workers do during a deploy."""

from __future__ import annotations

from typing import Any, Final, TypeVar

from awa.apps.worker.attempts.attempt import Attempt
from awa.apps.worker.attempts.unknown_kinds import UnknownArguments
from awa.core.logs import Log
from awa.core.tasks.parameters import unknown_arguments
from awa.core.tasks.task import Task, Tasks

A = TypeVar("A")

LOGGED_MAX_NAMES: Final = 100  # of one task
_RUNS: Final = 'runs without it; to wait for a worker that knows it, set unknown_args="wait"'
_WAITS: Final = "waits for a worker that knows it"

log = Log("awa.worker")


def read_known_args(attempt: Attempt, task: Task[A], tasks: Tasks) -> A:
    """Return the job's arguments. Raises UnknownArguments if it has to wait for another worker."""
    signature = task.signature
    if signature is None and task.args_type is dict:
        return attempt.read_args(task)
    if (task.unknown_args or tasks.unknown_args) == "wait":
        # First, because a renamed argument is also missing under its old name.
        if names := _log_unknown(attempt, task, _WAITS):
            raise UnknownArguments(task.kind, names)
        return attempt.read_args(task)
    args = attempt.read_args(task)
    if signature is None or signature.has_dropped_arguments:
        _log_unknown(attempt, task, _RUNS)
    return args


def _log_unknown(attempt: Attempt, task: Task[Any], consequence: str) -> list[str]:
    """Return the names of the unknown arguments, and log each name once."""
    names = unknown_arguments(task, attempt.row.args)
    logged = task.logged_args
    for name in names:
        if name not in logged and len(logged) < LOGGED_MAX_NAMES:
            logged.add(name)
            message = "the task %s doesn't know the argument %.100r, so job %d %s (logged once)"
            log.warning(message, task.kind, name, attempt.row.job_id, consequence)
    return names
