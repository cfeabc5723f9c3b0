"""A preview's counts in one database."""

from dataclasses import dataclass, replace
from typing import Any, Final, Self, cast

from awa.batch.request.candidates import Candidates
from awa.batch.request.consequence_counts import Counted
from awa.batch.request.consequences.change import Change
from awa.batch.rows import Preview
from awa.core.db.run import Row

BREAKDOWN_MAX_VALUES: Final = 100


@dataclass(frozen=True, slots=True)
class Tally:
    """The counts of a change. Its `summary` has no warnings and no consequences yet."""

    summary: Preview
    change: Change
    jobs: Candidates
    cases: list[Counted]
    changing: list[Row]
    """The groups of the jobs that would change."""
    why: str | None
    """Why it needs an approval, if the reason depends on the selected jobs."""

    def having(self, **fields: Any) -> Self:
        """Return the tally with other values in its summary."""
        return replace(self, summary=cast("Preview", self.summary | fields))
