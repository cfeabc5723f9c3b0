"""The stored form of a change that somebody has made to a single job.

`awa.job_changes.change` is a code, optionally followed by a space and details: "moved to slow".
The trigger `awa.add_job_event` derives the action of a timeline event from the code. Rows of all
releases share the table, so the details may be reworded, but a code never changes.
"""

from dataclasses import dataclass
from typing import Final, Self

EDITED: Final = "edited"


@dataclass(frozen=True, slots=True)
class RecordedChange:
    """The code of a change, such as "moved", and its details for people."""

    code: str
    details: str = ""

    @classmethod
    def decode(cls, stored: str) -> Self:
        """Read a value of the column."""
        code, _, details = stored.partition(" ")
        return cls(code, details)

    def encode(self) -> str:
        """Return the value for the column."""
        return f"{self.code} {self.details}" if self.details else self.code
