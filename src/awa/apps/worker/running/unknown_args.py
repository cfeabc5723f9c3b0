"""Notice arguments that a job has and its task lacks, as old workers do during a deploy."""

from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

import orjson

from awa.apps.worker.attempts.attempt import Attempt
from awa.apps.worker.attempts.unknown_kinds import UnknownArguments
from awa.core import lazy
from awa.core.arguments.payload import encode, known_keys_of
from awa.core.arguments.signature import SHAPE_KEY, Shape
from awa.core.errors import ValidationError
from awa.core.logs import Log
from awa.core.tasks.task import Task, Tasks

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
    try:
        args = attempt.read_args(task)
    except Exception as problem:  # an argument may have a new name, or its class may forbid it
        names = _passed_names(attempt, task)
        if not names and field_paths.forbidden_keys(problem):  # a default, inside a union
            names = _unknown_names(task, attempt.row.args, {})
        _wait_or_warn(attempt, task, tasks, names)
        raise
    may_drop = signature is None or signature.may_drop_arguments
    if may_drop and (names := _dropped_names(attempt, task, args)):
        _wait_or_warn(attempt, task, tasks, names)
    return args


def _passed_names(attempt: Attempt, task: Task[Any]) -> list[str]:
    """Return the unknown arguments that somebody has passed."""
    metadata = attempt.row.metadata
    shape = metadata.get(SHAPE_KEY) if isinstance(metadata, dict) else None
    return _unknown_names(task, attempt.row.args, shape if isinstance(shape, dict) else {})


def _dropped_names[A](attempt: Attempt, task: Task[A], args: A) -> list[str]:
    """Return the arguments that the caller has passed, and that reading them has dropped."""
    names = _passed_names(attempt, task)
    if names and (task.signature is not None or not isinstance(args, dict)):
        # A serializer or `__post_init__` may add keys that the class itself never reads.
        write: Callable[[Any], bytes] = encode if task.signature is None else task.signature.write
        with suppress(ValidationError, ValueError):  # then they all count as dropped
            return sorted({*names}.difference(_unknown_names(task, write(args), {})))
    return names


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


def _unknown_names(task: Task[Any], text: bytes | str, shape: Shape) -> list[str]:
    known = known_keys_of(task.args_type) if task.signature is None else task.signature.known_keys
    if known is None:
        return []
    try:
        stored = orjson.loads(text)
    except ValueError:  # reading the arguments reports it
        return []
    return known.unknown(stored, shape.get("details"), shape.get("filled"))
