"""The originals of a workflow that was rerun from a step.

The copy has its own `job.id`, but its kept calls were recorded with the ID of an original. A kept
call that differs from its entry is accepted if it equals the entry in a replay with that ID.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from typing import Any, Final

from awa.core.job import Job
from awa.workflows.definition import RERUN_KEY
from awa.workflows.journal import Journal

# The copy of a copy has such an entry for each earlier original; see `awa.rerun_workflows`.
_EARLIER: Final = re.compile(r"#original(\d+)!")


@dataclass(slots=True)
class Originals:
    """The jobs that may have recorded a copy's calls, and the calls that fit with their IDs."""

    copy_id: int
    ids: list[int]
    fitting: set[str] = field(default_factory=set)
    """The keys of the calls that equal their entry in a replay with the ID of an original."""

    def note_compared(self, job_id: int, key: str) -> None:
        """Note that the replay with this ID compares a call with its entry."""
        if job_id != self.copy_id:
            self.fitting.add(key)

    def accepts_difference(self, job_id: int, key: str) -> bool:
        """Return whether the replay with this ID goes on after a call that has changed."""
        if job_id != self.copy_id:  # the copy or another original may have recorded the call
            self.fitting.discard(key)
            return True
        return key in self.fitting

    def names(self, job_id: int, name: str) -> set[str]:
        """Return a call's name with each of the IDs in place of this ID."""
        parts = re.split(rf"(?<!\d){job_id}(?!\d)", name)
        return {str(other).join(parts) for other in (*self.ids, self.copy_id)}


def originals_of(job: Job[Any], journal: Journal) -> Originals | None:
    """Return the originals of a workflow, or None if it isn't a copy."""
    original = job.metadata.get(RERUN_KEY)
    if type(original) is not int or original == job.id:
        return None
    earlier = [int(match[1]) for match in map(_EARLIER.fullmatch, journal.entries) if match]
    return Originals(job.id, [original, *earlier])
