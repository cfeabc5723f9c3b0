"""Notice arguments that a job has and its task lacks, as old workers do during a deploy."""

from typing import TYPE_CHECKING, Any, Final

from awa.apps.worker.attempts.attempt import Attempt
from awa.apps.worker.attempts.unknown_kinds import UnknownArguments
from awa.core import lazy
from awa.core.logs import Log
from awa.core.tasks.task import Task, Tasks
from awa.core.tasks.unknown_arguments import dropped_names, passed_names

if TYPE_CHECKING:
    from awa.core.arguments import field_paths
else:
    field_paths = lazy.module("awa.core.arguments.field_paths")

LOGGED_MAX_NAMES: Final = 100  # of one task

log = Log("awa.worker")


def read_known_args[A](attempt: Attempt, task: Task[A], tasks: Tasks) -> A:
    """Return the job's arguments. Raises UnknownArguments if it has to wait for another worker."""
    signature = task.signature
    if signature is None and task.args_type is dict:
        return attempt.read_args(task)
    row = attempt.row
    try:
        args = attempt.read_args(task)
    except Exception as problem:  # an argument may have a new name, or its class may forbid it
        names = passed_names(task, row.args, row.metadata)
        if not names and field_paths.forbidden_keys(problem):  # a default, inside a union
            names = passed_names(task, row.args, None)
        _wait_or_warn(attempt, task, tasks, names)
        raise
    may_drop = signature is None or signature.may_drop_arguments
    if may_drop and (names := dropped_names(task, row.args, row.metadata, args)):
        _wait_or_warn(attempt, task, tasks, names)
    return args


def _wait_or_warn(attempt: Attempt, task: Task[Any], tasks: Tasks, names: list[str]) -> None:
    """Log each unknown argument once, and raise UnknownArguments unless the task drops them."""
    waits = (task.unknown_args or tasks.unknown_args) != "warn"
    consequence = "waits for a worker that knows it" if waits else "runs without it"
    logged = task.logged_args
    for name in names:
        if name not in logged and len(logged) < LOGGED_MAX_NAMES:
            logged.add(name)
            message = "the task %s doesn't know the argument %.100r, so job %d %s (logged once)"
            log.warning(message, task.kind, name, attempt.row.job_id, consequence)
    if waits and names:
        raise UnknownArguments(task.kind, names) from None
