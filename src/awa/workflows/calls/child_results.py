"""Read the results of children."""

from functools import partial
from typing import Any, NoReturn, Protocol

from awa.core.arguments.changed_values import MODEL_DUMP
from awa.core.engine.working.results import UNSTORED
from awa.core.tasks.task import Task
from awa.workflows.calls.defaults import with_defaults
from awa.workflows.errors import WorkflowError
from awa.workflows.journal import OUTCOME, Entry
from awa.workflows.replay.state import Replay
from awa.workflows.values.exact import CHANGED
from awa.workflows.values.private_attributes import restored
from awa.workflows.values.storing import ClassChanged, Reader, omitted_in, task_reader


class _Call(Protocol):
    key: str
    task: Task[Any]


def value_of(replay: Replay, call: _Call, entry: Entry, job_id: int) -> Any:
    """Return the result of a completed child, or stop the workflow."""
    if (text := replay.journal.results.get(job_id)) is None:
        return None
    # Entries from older releases use the annotation alone to decode a result.
    classes = replay.journal.classes.get(job_id) if entry.function else None
    if not text:
        problem = f"the result of step {call.key} was erased"
        replay.stop(WorkflowError(problem, hint="enqueue a new workflow, or erase this one"))
    journal = replay.journal
    if reason := (journal.details.get(job_id) or {}).get(UNSTORED):
        problem = f"the result of step {call.key} {reason}"
        _refuse(replay, problem, f"change {call.task.kind}")
    reader = result_reader_of(replay, call)
    try:
        if not reader.annotation.has_factories and job_id not in journal.details:
            value = reader.read_as(text, classes)
        else:
            details = journal.details.get(job_id)
            read = partial(reader.read_as, classes=classes, omitted=omitted_in(details))
            value = restored(with_defaults(replay, call.key, reader, text, read), details)
    except ClassChanged as problem:
        message = f"the result of step {call.key} can't be restored: {problem}"
        if classes is not None and CHANGED in classes:  # no annotation can restore it
            _refuse(replay, message, f"change {call.task.kind}: {reader.remedy}")
        replay.refuse(message, f"annotate {call.task.kind} with the class that it has returned")
    except ValueError as problem:
        hint = f"give {call.task.kind} a return annotation that accepts the stored result"
        if reader.annotation.has_models:
            hint += f"; for a library's model, use dict and return its {MODEL_DUMP}"
        replay.changed(call.key, f"has a result that can't be read, because {problem}", hint)
    return value


def _refuse(replay: Replay, problem: str, remedy: str) -> NoReturn:
    hint = f"{remedy}; then retry the workflow, which runs that child again"
    replay.stop(WorkflowError(problem, hint=hint))


def was_refused(replay: Replay, entry: Entry, index: int) -> bool:
    """Return whether a retry has found a child's result unreadable; see `complete_children.sql`."""
    journal = replay.journal
    return bool(journal.classes) and f"{entry.key}#refused{index}{OUTCOME}" in journal.entries


def result_reader_of(replay: Replay, call: _Call) -> Reader:
    """Return the reader for the result of a call, or stop the workflow."""
    signature = call.task.signature
    assert signature is not None
    try:
        return task_reader(signature)
    except ValueError as problem:
        remedy = f"annotate {signature.name} with a type that exists at run time and fits JSON"
        replay.refuse(f"the result of step {call.key} can't be stored: {problem}", remedy)
