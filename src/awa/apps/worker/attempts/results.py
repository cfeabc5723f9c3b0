"""The result of an attempt, as the worker reports it to the database."""

from collections.abc import Mapping
from typing import Any, Final, NamedTuple, Protocol
from uuid import UUID

from awa.core.db.run import Connection
from awa.core.engine.working.finish import AttemptError, AttemptOutcome


class Writes(Protocol):
    """Rows to write in the transaction that ends an attempt, if the worker still owns it."""

    async def write_all(self, conn: Connection, by_job: Mapping[int, Any]) -> None:
        """Write the rows of a whole batch. `by_job` has an object of this class for each job."""


class AttemptResult(NamedTuple):
    """The result of an attempt, as awa.finish expects it."""

    outcome: AttemptOutcome
    delay_s: float | None = None
    error: AttemptError | None = None
    callback_id: UUID | None = None
    exception: BaseException | None = None  # of the handler; not stored
    value: bytes | None = None  # what the handler returned, as JSON
    writes: Writes | None = None


COMPLETED: Final = AttemptResult("completed")
RETURNED: Final = AttemptResult("returned")  # handed back before it began; not counted
