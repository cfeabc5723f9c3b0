"""Statistics that the maintenance leader recorded: rates, waiting times and run times."""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from itertools import accumulate
from math import ceil, floor, log2
from typing import Any, Final

from awa.core.db.reading import Query, grouped, only, run_query
from awa.core.db.run import Connection, Row
from awa.core.units.formatting import milliseconds

# Times are stored as histograms, because percentiles can't be added. The upper bound of bucket n is
# 2 ^ (n / 2) ms, and the last bucket contains all longer times. A percentile can be anywhere in
# its bucket, so pages show both bounds.

BUCKETS: Final = 48
UNITS_MS: Final = {"h": 3_600_000, "min": 60_000, "s": 1000, "ms": 1}


def bucket_of(ms: float) -> int:
    """Return the bucket of a time."""
    if ms < 1:
        return 0
    return min(BUCKETS - 1, int(2 * log2(ms)) + 1)


def upper_ms(bucket: int) -> float:
    """Return the upper bound of a bucket."""
    return float(2 ** (bucket / 2))


def lower_ms(bucket: int) -> float:
    """Return the lower bound of a bucket."""
    return 0.0 if bucket == 0 else float(2 ** ((bucket - 1) / 2))


def add(into: list[int], more: Sequence[int]) -> None:
    """Add one histogram to another."""
    for bucket, count in enumerate(more):
        into[bucket] += count


def percentile_ms(counts: Sequence[float], share: float) -> float | None:
    """Return the percentile `share` (0 to 1), interpolated within its bucket, or None without
    data. The counts may be fractions, as in a histogram that fades.
    """
    total = max(accumulate(counts), default=0)  # rounded as in the loop, unlike `sum`
    if not total:
        return None
    rank = min(total, max(1, ceil(total * share)))
    below = 0.0
    for bucket, count in enumerate(counts):
        if below + count >= rank:
            part = (rank - below) / count
            low = lower_ms(bucket)
            high = upper_ms(bucket)
            return round(low + (high - low) * part, 3)
        below += count
    raise AssertionError("the shares of a histogram add up")


def percentile_words(ms: float | None) -> str:
    """Return the bounds of the bucket of a result of `percentile_ms`, as a range."""
    if ms is None:
        return milliseconds(None)
    bucket = bucket_of(ms - 0.001)  # the result may be the upper bound, rounded up
    if bucket == 0:
        return f"under {milliseconds(1)}"
    low = lower_ms(bucket)
    unit, size = next((unit, size) for unit, size in UNITS_MS.items() if low >= size)
    digits = 1 if low < 10 * size else 0
    start = f"{floor(low / size * 10**digits) / 10**digits:g}"
    end = f"{ceil(upper_ms(bucket) / size * 10**digits) / 10**digits:g}"
    bounds = f"over {start}" if bucket == BUCKETS - 1 else f"{start}\N{EN DASH}{end}"
    return f"{bounds}\N{NO-BREAK SPACE}{unit}"


NOW_S: Final = 60
LATENCY_S: Final = 15 * 60
HOUR_S: Final = 60 * 60
SERIES_MINUTES: Final = 60
# Older statistics say nothing about the present.
STALE_S: Final = 60.0


@dataclass(frozen=True, slots=True)
class Freshness:
    """The age of the newest statistics, and how many seconds of the last minute are covered."""

    age_s: float | None
    seconds: float

    @property
    def is_known(self) -> bool:
        """Return whether there are current statistics."""
        return self.age_s is not None and self.age_s < STALE_S and self.seconds > 0

    def rate(self, amount: int) -> float | None:
        """Return an amount per second, or None."""
        return round(amount / self.seconds, 3) if self.is_known else None


def freshness() -> Query[Freshness]:
    """Return the query for the age of the statistics."""

    def convert(rows: list[Row]) -> Freshness:
        row = only(rows)
        return Freshness(row["age_s"], row["seconds"] or 0.0)

    return Query("observing/activity_age", {"since_s": NOW_S}, convert)


def sums(scope: str, names: Sequence[str] | None, since_s: float) -> Query[dict[str, Row]]:
    """Return the query for the sums of the last seconds, by name."""
    params = {
        "scope": scope,
        "names": None if names is None else list(names),
        "since_s": since_s,
    }
    return Query("observing/activity_sums", params, lambda rows: {row["name"]: row for row in rows})


async def latencies(conn: Connection, scope: str, names: Sequence[str] | None) -> dict[str, Row]:
    """Return percentiles of waiting and run times of the last 15 minutes, by name, in
    milliseconds.
    """
    rows = await run_query(conn, histograms(scope, names))
    return {row["name"]: percentiles(row["pickup"], row["run"]) for row in rows}


def histograms(scope: str, names: Sequence[str] | None) -> Query[list[Row]]:
    """Return the query for waiting and run times of the last 15 minutes, by name."""
    params = {
        "scope": scope,
        "names": None if names is None else list(names),
        "since_s": LATENCY_S,
    }
    return Query("observing/activity_histograms", params, list)


def percentiles(pickup: Sequence[int], run_: Sequence[int]) -> dict[str, float | None]:
    """Return p50 and p95 of the waiting times and the run times."""
    return {
        f"{name}_p{share}_ms": percentile_ms(counts, share / 100)
        for name, counts in (("pickup", pickup), ("run", run_))
        for share in (50, 95)
    }


def notes(scope: str, name: str, *, minutes: int = SERIES_MINUTES) -> Query[list[Row]]:
    """Return the query for the statistics of the last minutes, for `series`."""
    params = {"scope": scope, "name": name, "since_s": minutes * 60 + 60}
    return Query("observing/activity_series", params, list)


def series(
    noted: Sequence[Row], now: datetime, *, minutes: int = SERIES_MINUTES
) -> list[dict[str, Any]]:
    """Return one row per minute, oldest first, with rates, or None without data."""
    by_minute = grouped(noted, "minute")
    last = now.replace(second=0, microsecond=0)
    minute_starts = [last - timedelta(minutes=ago) for ago in range(minutes - 1, -1, -1)]
    return [_minute(at, by_minute.get(at, [])) for at in minute_starts]


def _minute(at: datetime, rows: Sequence[Row]) -> dict[str, Any]:
    seconds = sum(row["seconds"] for row in rows)
    waits = [0] * BUCKETS
    for row in rows:
        add(waits, row["pickup"] or ())
    names = {"in": "arrived"} | {
        name: name for name in ("started", "completed", "failed", "retried")
    }
    return {
        "at": at,
        **{
            f"{name}_per_s": round(sum(row[column] or 0 for row in rows) / seconds, 3)
            if seconds
            else None
            for name, column in names.items()
        },
        "pickup_p95_ms": percentile_ms(waits, 0.95),
    }
