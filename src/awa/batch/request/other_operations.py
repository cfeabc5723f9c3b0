"""The operations that can still change jobs, as warnings compare and name them."""

from collections.abc import AsyncIterator
from dataclasses import dataclass
from typing import Final

from awa.batch.operation import BatchOperation, OperationState, operation_from_row
from awa.batch.request import approval
from awa.batch.request.footprint import Footprint
from awa.batch.request.records.short_ids import short
from awa.batch.request.stored_footprints import footprint_of
from awa.core.command import Command
from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.warning_codes import Code, Coded, Mention

COMPARED_MAX_OPERATIONS: Final = 50
NAMED_MAX_OPERATIONS: Final = 5
MORE: Final = Coded(
    Code.OVERLAP,
    "Further operations may change the same jobs. To see them, run:",
    command=Command.of("bulk", "list"),
)


@dataclass(frozen=True, slots=True)
class OtherOperation:
    """An active or paused operation."""

    operation: BatchOperation
    footprint: Footprint
    submitted_by: str | None
    is_scheduled: bool
    """True if it waits for its `not_before`, and so counts as later than a new operation."""
    is_previewed: bool
    """True if it was submitted with a preview."""

    @property
    def is_paused(self) -> bool:
        """True if somebody has to resume it."""
        return self.operation.state is OperationState.PAUSED

    @property
    def is_requested(self) -> bool:
        """True if it waits for an approval."""
        return approval.is_requested(self.operation.approval)

    @property
    def is_under_way(self) -> bool:
        """True if it changes its jobs as soon as it has its turn."""
        return not (self.is_paused or self.is_requested or self.is_scheduled)

    @property
    def name(self) -> str:
        """For example, "the paused retry operation 3f2a90c1 by ada"."""
        name = f"{self.operation.op_kind} operation {short(self.operation.id)}"
        if self.submitted_by:
            name += f" by {self.submitted_by}"
        if self.is_paused:
            return f"the paused {name}"
        if self.is_requested:
            return f"the unapproved {name}"
        return f"the scheduled {name}" if self.is_scheduled else f"the {name}"

    @property
    def mention(self) -> Mention:
        """Its ID and its name, for a link."""
        return Mention(self.operation.id, self.name)

    def warning(self, code: Code, sentence: str, verb: str | None = None) -> Coded:
        """Return a warning about it. `verb` names the command that follows the sentence."""
        command = Command.of("bulk", verb, short(self.operation.id)) if verb else None
        return Coded(code, sentence, (self.mention,), command)


async def read(conn: Connection) -> list[Row]:
    """Return the oldest operations, and one more if there are too many to compare."""
    params = {"limit": COMPARED_MAX_OPERATIONS + 1}
    return await run.rows(conn, "request/active_operations", params)


async def comparable(conn: Connection, rows: list[Row]) -> AsyncIterator[OtherOperation]:
    """Yield the operations that `read` has returned, without the invalid ones."""
    for row in rows[:COMPARED_MAX_OPERATIONS]:
        operation = operation_from_row(row)
        if (footprint := await footprint_of(conn, operation)) is not None:
            yield OtherOperation(
                operation, footprint, row["submitted_by"], row["is_scheduled"], row["is_previewed"]
            )
