"""The period whose attempts are compared, from the caller's bounds and from the search."""

from dataclasses import dataclass
from datetime import UTC, datetime, timedelta, tzinfo

from awa.core.errors import invalid_field
from awa.core.query.filter import JobFilter
from awa.core.units.times import InvalidTime, typed_time

TypedTime = datetime | timedelta | str | None


@dataclass(frozen=True, slots=True)
class Period:
    """The time in which attempts ended. It excludes `until`, and None is an open end."""

    since: datetime | None = None
    until: datetime | None = None

    @property
    def is_empty(self) -> bool:
        """True if the period doesn't end after its start."""
        return self.since is not None and self.until is not None and self.until <= self.since

    def within(self, since: datetime | None, until: datetime | None) -> Period:
        """Return the part of the period that is also within these bounds."""
        return Period(
            max(filter(None, [self.since, since]), default=None),
            min(filter(None, [self.until, until]), default=None),
        )

    def within_search(self, job_filter: JobFilter) -> Period:
        """Return the part of the period in which a search looks for failures."""
        errored = self.within(job_filter.errored_at_gte, job_filter.errored_at_lt)
        return errored.within(job_filter.failed_at_gte, job_filter.failed_at_lt)


def read_period(since: TypedTime, until: TypedTime, zone: tzinfo | None = UTC) -> Period:
    """Read both bounds, each a time or a duration before now. Raises ValidationError."""
    now = datetime.now(UTC)
    period = Period(_read_bound("since", since, now, zone), _read_bound("until", until, now, zone))
    if period.is_empty:
        raise invalid_field(
            "until",
            f"must be later than since, got {period.since:%F %T %Z} to {period.until:%F %T %Z}",
            hint="durations and times of day count back from now, as in since 3h and until 2h",
        )
    return period


def _read_bound(name: str, value: TypedTime, now: datetime, zone: tzinfo | None) -> datetime | None:
    try:
        return None if value is None else typed_time(value, now, zone, past=True)
    except InvalidTime as error:
        raise invalid_field(name, error.problem, hint=error.hint) from None
    except OverflowError:
        raise invalid_field(name, "is too long ago") from None
