"""The counts and warnings of a preview in one database."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Any, Final, cast

from awa.batch.consequences.change import Change
from awa.batch.previewing import consequence_counts as cases
from awa.batch.rows import Preview
from awa.batch.selecting.candidates import Candidates
from awa.core.db.run import Row

BREAKDOWN_MAX_VALUES: Final = 100


@dataclass(frozen=True, slots=True)
class Part:
    """The preview of one database, whose consequences aren't in words yet."""

    summary: Preview
    change: Change
    jobs: Candidates
    counted: list[cases.Counted]
    findings: Sequence[str] = ()
    """The kind's own warnings, whose numbers can't be added to the numbers of other databases."""
    why: str | None = None
    """Why it needs an approval, if the reason depends on the selected jobs."""
    of_queues: Sequence[str] = ()
    """Why the jobs would wait in their new queues."""
    of_workers: str | None = None
    """The warning that workers keep starting the jobs."""
    has_jobs_behind: bool = False
    """True if a hold would let other jobs start, which wait behind these."""
    cancelled_by: Sequence[Row] = ()
    """For a cancellation, the operations that have already cancelled some matching jobs."""

    def having(self, **fields: Any) -> "Part":
        """Return the part with other values in its preview."""
        return replace(self, summary=cast("Preview", self.summary | fields))
