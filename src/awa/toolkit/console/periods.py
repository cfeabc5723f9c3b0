"""The period that a user has selected in a chart, and the searches for its jobs."""

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Self

from fastapi import Request

from awa.core.errors import TooSlow, invalid_field
from awa.core.query.filter import JobFilter
from awa.core.query.finding.count import count
from awa.core.query.searching.search_text import write
from awa.core.units.formatting import Count, total
from awa.toolkit.fleet import each
from awa.toolkit.http.fleet import target_of
from awa.toolkit.http.shares import Use


@dataclass(frozen=True, slots=True)
class Period:
    """The time from `start` up to, but not including, `end`."""

    start: datetime
    end: datetime

    @classmethod
    def from_query(cls, query: Mapping[str, str]) -> Self | None:
        """Read the parameters `from` and `to`, if there are any. Raises ValidationError."""
        if not (query.get("from") or query.get("to")):
            return None
        start, end = (_read_minute(query.get(field, ""), field) for field in ("from", "to"))
        if end <= start:
            raise invalid_field("to", "must be later than the start of the period")
        return cls(start, end)

    @property
    def query(self) -> dict[str, str]:
        """The parameters that select this period, in the format of a browser's time field."""
        return {"from": _write_minute(self.start), "to": _write_minute(self.end)}

    @property
    def label(self) -> str:
        """The period in words: "Tue 2 Jun, 03:10 to 03:40 UTC"."""
        start = self.start.astimezone(UTC)
        end = self.end.astimezone(UTC)
        until = f"{end:%H:%M}" if start.date() == end.date() else day_and_time(end)
        return f"{day_and_time(start)} to {until} UTC"

    def position(self, at: datetime) -> float:
        """Return how far a time is into the period, from 0 to 100 percent."""
        share = (at - self.start) / (self.end - self.start)
        return round(100 * min(1.0, max(0.0, share)), 3)


@dataclass(frozen=True, slots=True)
class StoredJobs:
    """A search, and the number of its jobs. The number is None if counting took too long."""

    search: str
    jobs: Count | None


def day_and_time(at: datetime) -> str:
    """Format a time in UTC: "Tue 2 Jun, 03:10"."""
    utc = at.astimezone(UTC)
    return f"{utc:%a} {utc.day} {utc:%b, %H:%M}"


async def failed_jobs(request: Request, period: Period, terms: Mapping[str, str]) -> StoredJobs:
    """Find the jobs whose last attempt failed in the period. `terms` has a queue or a kind."""
    times = {"failed_at_gte": period.start, "failed_at_lt": period.end}
    return await _find(request, {**terms, "states": ["failed", "retryable"], **times})


async def completed_jobs(request: Request, period: Period, terms: Mapping[str, str]) -> StoredJobs:
    """Find the jobs that completed in the period. `terms` has a queue or a kind."""
    times = {"finalized_at_gte": period.start, "finalized_at_lt": period.end}
    return await _find(request, {**terms, "state": "completed", **times})


async def _find(request: Request, fields: Mapping[str, object]) -> StoredJobs:
    job_filter = JobFilter.parse(fields)
    try:
        counts = await each(target_of(request, Use.SEARCH), lambda conn: count(conn, job_filter))
    except TooSlow:
        return StoredJobs(write(job_filter), None)
    return StoredJobs(write(job_filter), total(counts.values()))


def _read_minute(text: str, field: str) -> datetime:
    try:
        return datetime.strptime(text, "%Y-%m-%dT%H:%M").replace(tzinfo=UTC)
    except ValueError:
        raise invalid_field(field, "must be a time in UTC, such as 2026-06-02T03:10") from None


def _write_minute(at: datetime) -> str:
    return at.astimezone(UTC).replace(tzinfo=None).isoformat(timespec="minutes")
