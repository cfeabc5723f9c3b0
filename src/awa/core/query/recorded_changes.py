"""The stored form of a change that somebody has made to a single job.

`awa.job_changes.change` is a code, optionally followed by a space and details: "moved to slow".
SQL reads the code with `awa.change_code`: to name a timeline event, and to find the jobs that were
cancelled again. Rows of all releases share the table, so the details may be reworded, but a code
never changes.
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
