"""The records of workflows that are written in the transaction that ends an attempt."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from awa.core import json
from awa.core.arguments.details import Details, class_name
from awa.core.arguments.signature import SHAPE_KEY, Signature
from awa.core.db import run
from awa.core.db.arrays import int8_array, json_array
from awa.core.db.run import Connection
from awa.core.outcome import Snooze
from awa.core.tasks.prepare import NewJob
from awa.workflows.journal import as_notes
from awa.workflows.values.exact import change_mark
from awa.workflows.values.storing import ClassChanged, task_reader


@dataclass(frozen=True, slots=True)
class Continuation:
    """The new arguments of a workflow that continues as new."""

    job: NewJob

    async def write_all(self, conn: Connection, by_job: Mapping[int, Continuation]) -> None:
        """Replace the arguments and the journals of workflows that have just snoozed."""
        jobs = [continuation.job for continuation in by_job.values()]
        shapes = [job.options.get("metadata", {}).get(SHAPE_KEY) for job in jobs]
        params = {
            "ids": int8_array(list(by_job)),
            "args": json_array([job.args_json for job in jobs]),
            "shapes": json.dumps(shapes).decode(),
        }
        await run.tuples(conn, "workflows/continue", params)


class Continued(Snooze):
    """The end of an attempt whose workflow continues as new."""

    writes: Continuation

    def __init__(self, job: NewJob) -> None:
        super().__init__(0)
        self.writes = Continuation(job)


@dataclass(frozen=True, slots=True)
class ResultClasses:
    """The classes and details of a result, if its annotation doesn't restore them."""

    classes: str | None
    details: Details | None = None

    @classmethod
    def of(cls, signature: Signature, result: object, text: bytes) -> ResultClasses | None:
        """Return what a reader needs besides the JSON, if anything."""
        omitted = None
        try:
            reader = task_reader(signature)
            omitted = reader.omitted_keys(result, text)
            _, classes, details, _ = reader.describe(result, text, omitted)
        except Exception as problem:
            # The job has done its work, so it completes. The reader reports the error.
            classes = None
            details = {"omitted": omitted} if omitted else None
            if isinstance(problem, ClassChanged):
                classes = class_name(result) + change_mark(problem.place)
        return cls(classes, details) if classes or details else None

    async def write_all(self, conn: Connection, by_job: Mapping[int, ResultClasses]) -> None:
        """Add them to the results that the workflows have just been given."""
        params: dict[str, Any] = {"ids": int8_array(list(by_job))}
        params["classes"] = [result.classes for result in by_job.values()]
        params["notes"] = [as_notes(details=result.details) for result in by_job.values()]
        await run.tuples(conn, "workflows/note_classes", params)
