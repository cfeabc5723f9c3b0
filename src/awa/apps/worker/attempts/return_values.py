"""Turn what a handler has returned into the result of its job.

The handler's work is done, so the job completes whatever the value is. If JSON changes the value,
notes beside the result tell its readers how to restore it, or that they must raise an error.
"""

import json
from collections.abc import Mapping
from dataclasses import dataclass
from types import AsyncGeneratorType, GeneratorType
from typing import Any, Final

from awa.apps.worker.attempts.attempt import Attempt
from awa.apps.worker.attempts.results import AttemptResult, Writes
from awa.apps.worker.support import workflow_parts
from awa.core.arguments.changed_values import are_equal
from awa.core.arguments.signature import Signature
from awa.core.db.run import Connection
from awa.core.engine.working.results import (
    UNSTORED,
    EncodedResult,
    UnstorableValue,
    encode_and_read,
    refuse_secrets,
    store_notes,
)
from awa.core.json import bounded, loads
from awa.core.logs import Log
from awa.core.outcome import TerminalError

REASON_MAX_CHARS: Final = 1_000

log = Log("awa.worker")


@dataclass(frozen=True, slots=True)
class ResultNotes:
    """What `result` needs besides the JSON of a result, and what a child's workflow needs."""

    notes: dict[str, Any]
    for_workflow: Writes | None = None

    async def write_all(self, conn: Connection, by_job: Mapping[int, ResultNotes]) -> None:
        """Add the notes to the results that have just been stored."""
        await store_notes(conn, {job_id: json.dumps(it.notes) for job_id, it in by_job.items()})
        children = {job_id: it.for_workflow for job_id, it in by_job.items() if it.for_workflow}
        if children:
            await next(iter(children.values())).write_all(conn, children)


def completed(attempt: Attempt, signature: Signature | None, value: object) -> AttemptResult:
    """Return the end of an attempt whose handler has returned a value. Raises TerminalError."""
    if type(value) is EncodedResult:
        text, writes = value
    elif (encoded := attempt.encoded_result) and are_equal(value, loads(encoded.text)):
        text, writes = encoded  # middleware has passed on the result of another process
    else:
        text, writes = encode_returned(value, signature, attempt.row.metadata)
    if writes is not None and (reason := writes.notes.get(UNSTORED)):
        job_id = attempt.row.job_id
        reason = attempt.secrets().hide(reason)
        log.warning("job %d has completed, but its result %s", job_id, reason)
    return AttemptResult("completed", value=text, writes=writes)


def encode_returned(
    value: object, signature: Signature | None, metadata: Mapping[str, Any] | None
) -> EncodedResult:
    """Return a result as JSON, with its notes if it needs any. Raises TerminalError."""
    if type(value) in (GeneratorType, AsyncGeneratorType):
        raise TerminalError("the handler returned a generator, whose code never ran; return a list")
    is_child = metadata is not None and workflow_parts.PARENT_KEY in metadata
    try:
        text, read = encode_and_read(value)
        if not (is_json := are_equal(value, read)):
            refuse_secrets(value, text)
    except UnstorableValue as problem:
        return unstored(f"{problem}; {problem.hint}", metadata)
    if signature is None or (is_json and not is_child):
        return EncodedResult(text, None)
    notes: dict[str, Any] = {}
    if described := workflow_parts.ResultClasses.of(signature, value, text):
        details = dict(described.details or {})
        details.pop("private", None)  # they may hold credentials, and only a replay needs them
        notes = {"classes": described.classes, "details": details}
    if not is_json:
        notes |= workflow_parts.notes_of_change(signature, value, read, notes)
    for_workflow = described if is_child else None
    return EncodedResult(text, ResultNotes(notes, for_workflow) if notes else None)


def unstored(reason: str, metadata: Mapping[str, Any] | None) -> EncodedResult:
    """Return what takes the place of a result. The reason continues "the result …"."""
    notes = {UNSTORED: bounded(reason, REASON_MAX_CHARS)}
    is_child = metadata is not None and workflow_parts.PARENT_KEY in metadata
    # No value has these classes, so no reader takes the null for the result.
    for_workflow = workflow_parts.ResultClasses("result (changed)", notes) if is_child else None
    return EncodedResult(b"null", ResultNotes(notes, for_workflow))
