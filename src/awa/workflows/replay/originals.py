"""The originals of a workflow that was rerun from a step.

The copy has its own `job.id` and `job.idempotency_key`, but its kept calls were recorded with those
of an original. A kept call that differs from its entry is accepted if it equals the entry in a
replay as that original.
"""

import re
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any, Final

from awa.core.job import Job, idempotency_key_of, round_of
from awa.workflows.definition import RERUN_KEY
from awa.workflows.journal import Journal

# A copy has such an entry for each of its originals; see `awa.rerun_workflows`.
_EARLIER: Final = re.compile(r"#original(\d+)!")


@dataclass(slots=True)
class Originals:
    """The jobs that may have recorded a copy's calls, and the calls that fit with their IDs."""

    copy_id: int
    ids: list[int]
    created_at: dict[int, datetime]
    """The creation times of the copy and its originals, by ID."""
    round_number: int
    """The round in which the copy was made."""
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
        """Return a call's name with the ID and the key of each job in place of this job's."""
        own_id = re.compile(rf"(?<!\d){job_id}(?!\d)")
        parts = name.split(self._key(job_id))
        return {
            self._key(other).join(own_id.sub(str(other), part) for part in parts)
            for other in self.created_at
        }

    def _key(self, job_id: int) -> str:
        return idempotency_key_of(job_id, self.created_at[job_id], self.round_number)


def originals_of(job: Job[Any], journal: Journal) -> Originals | None:
    """Return the originals of a workflow, or None if it isn't a copy."""
    original = job.metadata.get(RERUN_KEY)
    if type(original) is not int or original == job.id:
        return None
    # Releases without idempotency keys didn't record the times, so the copy's own time will do.
    times = {original: job.created_at}
    for key, entry in journal.entries.items():
        if match := _EARLIER.fullmatch(key):
            recorded = entry.noted("created_at")
            times[int(match[1])] = (
                datetime.fromisoformat(recorded).astimezone(UTC) if recorded else job.created_at
            )
    return Originals(job.id, list(times), times | {job.id: job.created_at}, round_of(job))
