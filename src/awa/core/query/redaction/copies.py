"""Hide a job's secrets in a tag or an argument that is shown without the rest of the job.

Only the job shows that `account:k3y` repeats its `api_key`. So a statement that groups, counts
or suggests values returns the id of one job with each value. One is enough: if that job doesn't
hide the value, the reader can see it there anyway.
"""

import asyncio
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.query.redaction.masking import (
    MASKED,
    QUOTED_MIN_CHARS,
    Mask,
    hidden_in_output,
    with_texts,
)

BATCH_MAX_JOBS: Final = 1_000
BATCH_MAX_BYTES: Final = 8 * 1024 * 1024
_CUT: Final = "…"


@dataclass(frozen=True, slots=True)
class Secrets:
    """The spellings of hidden values by job id. Jobs that are gone or too large are missing."""

    mask: Mask
    by_job: Mapping[int, list[str]] = field(default_factory=dict)

    def hide(self, job_id: int, text: str) -> str:
        """Return a text of a job without its secrets, or the mark if they are unknown."""
        if not self.mask.names or len(text) < QUOTED_MIN_CHARS:
            return text
        if job_id not in self.by_job:
            return MASKED
        return self.mask.text(without_copies(text, self.by_job[job_id]))

    def hide_in(
        self, job_id: int, value: Any, other_args: Any = None, *, guesses: Collection[str] = ()
    ) -> Any:
        """Return a JSON value without the known secrets of a job, and of its `other_args`.

        `guesses` are texts of the reader. Hiding one would confirm that it contains a secret.
        """
        if not self.mask.names:
            return value
        spellings = [*self.by_job.get(job_id, ()), *self.mask.spellings(other_args)]
        spellings.sort(key=len, reverse=True)
        return with_texts(
            value, lambda text: self.mask.message(text, () if text in guesses else spellings)
        )


async def secrets_of(conn: Connection, job_ids: Iterable[int], mask: Mask | None = None) -> Secrets:
    """Read the secrets of jobs. `mask` defaults to the mask of the surrounding `masking` block."""
    mask = mask or hidden_in_output.get()
    ids = sorted(set(job_ids)) if mask.names else []
    by_job: dict[int, list[str]] = {}
    for start in range(0, len(ids), BATCH_MAX_JOBS):
        params = {"ids": ids[start : start + BATCH_MAX_JOBS], "max_bytes": BATCH_MAX_BYTES}
        jobs = await run.rows(conn, "redaction/values_of_jobs", params)
        by_job |= await asyncio.to_thread(_spellings, jobs, mask)
    return Secrets(mask, by_job)


def _spellings(jobs: list[Row], mask: Mask) -> dict[int, list[str]]:
    return {
        job["id"]: mask.for_job(job).spellings([job["args"], job["metadata"], job["progress"]])
        for job in jobs
    }


async def suggestible(conn: Connection, rows: Sequence[Row]) -> list[str]:
    """Return the `name` of each row, unless the job with its `job_id` hides a part of it."""
    secrets = await secrets_of(conn, (row["job_id"] for row in rows))
    return [row["name"] for row in rows if secrets.hide(row["job_id"], row["name"]) == row["name"]]


async def hide_omitted(conn: Connection, jobs: Sequence[Row], mask: Mask | None = None) -> None:
    """Hide in the tags of jobs the secrets of the fields that were too large to show."""
    partial = [job for job in jobs if job["tags"] and any(map(_is_omitted, job.values()))]
    secrets = await secrets_of(conn, (job["id"] for job in partial), mask)
    for job in partial:
        job["tags"] = secrets.hide_in(job["id"], job["tags"])


def _is_omitted(value: object) -> bool:
    return isinstance(value, dict) and "_awa_omitted" in value


def without_copies(text: str, spellings: Sequence[str]) -> str:
    """Replace these texts, and their beginnings where a long value was cut off."""
    for spelling in spellings:
        text = text.replace(spelling, MASKED)
    *pieces, last = text.split(_CUT)
    return _CUT.join([*(without_beginning(piece, spellings) for piece in pieces), last])


def without_beginning(text: str, spellings: Sequence[str]) -> str:
    """Replace the end of a text if it is the beginning of one of these texts."""
    for start in range(len(text) - QUOTED_MIN_CHARS + 1):
        if any(spelling.startswith(text[start:]) for spelling in spellings):
            return f"{text[:start]}{MASKED}"
    return text
