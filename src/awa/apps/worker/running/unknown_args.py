"""Notice arguments that a job has and its task lacks, as old workers do during a deploy."""

from __future__ import annotations

from typing import Any, Final, TypeVar

import orjson

from awa.apps.worker.attempts.attempt import Attempt
from awa.apps.worker.attempts.unknown_kinds import UnknownArguments
from awa.core.arguments.payload import known_keys_of
from awa.core.arguments.signature import SHAPE_KEY
from awa.core.logs import Log
from awa.core.tasks.task import Task, Tasks

A = TypeVar("A")

LOGGED_MAX_NAMES: Final = 100  # of one task

log = Log("awa.worker")


def read_known_args(attempt: Attempt, task: Task[A], tasks: Tasks) -> A:
    """Return the job's arguments. Raises UnknownArguments if it has to wait for another worker."""
    signature = task.signature
    if signature is None and task.args_type is dict:
        return attempt.read_args(task)
    try:
        args = attempt.read_args(task)
    except Exception:  # a renamed argument is also missing under its old name
        _check_names(attempt, task, tasks)
        raise
    if signature is None or signature.may_drop_arguments:
        _check_names(attempt, task, tasks)
    return args


def _check_names(attempt: Attempt, task: Task[Any], tasks: Tasks) -> None:
    """Log each unknown argument once, and raise UnknownArguments unless the task drops them."""
    if not (names := _unknown_names(attempt, task)):
        return
    waits = (task.unknown_args or tasks.unknown_args) != "warn"
    consequence = "waits for a worker that knows it" if waits else "runs without it"
    logged = task.logged_args
    for name in names:
        if name not in logged and len(logged) < LOGGED_MAX_NAMES:
            logged.add(name)
            message = "the task %s doesn't know the argument %.100r, so job %d %s (logged once)"
            log.warning(message, task.kind, name, attempt.row.job_id, consequence)
    if waits:
        raise UnknownArguments(task.kind, names) from None


def _unknown_names(attempt: Attempt, task: Task[Any]) -> list[str]:
    known = known_keys_of(task.args_type) if task.signature is None else task.signature.known_keys
    if known is None:
        return []
    try:
        stored = orjson.loads(attempt.row.args)
    except ValueError:  # reading the arguments reports it
        return []
    metadata = attempt.row.metadata
    shape = metadata.get(SHAPE_KEY) if isinstance(metadata, dict) else None
    return known.unknown(stored, shape.get("details") if isinstance(shape, dict) else None)
