"""Read the statistics of the last hour, day or week, of one database or a whole fleet.

The attempts of the hour come from `awa.activity`. A trigger adds them up in `awa.activity_history`
for the longer ranges. Waiting jobs come from `awa.backlog_history`.
"""

from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from itertools import zip_longest
from typing import Final, TypedDict

from awa.core.checks import check_kind, check_queue
from awa.core.db import run
from awa.core.db.reading import bounded, clock
from awa.core.db.run import Connection, Row
from awa.core.engine.observing import statistics
from awa.core.errors import ValidationError, invalid_field
from awa.core.fleet.gather import Target, as_databases, gather, is_member

_OUTCOMES: Final = ("completed", "failed", "retried")
_RATES: Final = {"in_per_s": "arrived"} | {
    f"{name}_per_s": name for name in ("started", *_OUTCOMES)
}


@dataclass(frozen=True, slots=True)
class Range:
    """A period that consists of equal steps. The last step contains the present."""

    name: str
    step_s: int
    steps: int

    @property
    def seconds(self) -> int:
        """The length of the period."""
        return self.step_s * self.steps

    def starts(self, now: datetime) -> list[datetime]:
        """Return the start of each step, oldest first."""
        last = datetime.fromtimestamp(now.timestamp() // self.step_s * self.step_s, UTC)
        return [last - timedelta(seconds=ago * self.step_s) for ago in reversed(range(self.steps))]


HOUR: Final = Range("1h", step_s=60, steps=60)
DAY: Final = Range("24h", step_s=600, steps=144)
WEEK: Final = Range("7d", step_s=3600, steps=168)
RANGES: Final = {span.name: span for span in (HOUR, DAY, WEEK)}


class KindTotals(TypedDict):
    """The attempts of a kind in a range. `failed` includes attempts that were retried."""

    completed: int
    failed: int
    run_s: float


def range_named(name: str) -> Range:
    """Return the range with this name. Raises ValidationError."""
    if name not in RANGES:
        raise invalid_field("range", f"must be one of {', '.join(RANGES)}, got {name!r}")
    return RANGES[name]


async def series(
    target: Target, span: Range, *, queue: str | None = None, kind: str | None = None
) -> list[Row]:
    """Return a row for each step, oldest first: for a queue, a kind, or all jobs.

    Figures that no leader recorded are None. `waiting` is the peak of the step, and unknown for a
    kind. In a fleet, `missing` names the databases that have no statistics for the step or can't
    be read. Raises ValidationError, TooSlow.
    """
    scope, name = _subject(queue, kind)
    outcome = await gather(target, lambda _, conn: _read_steps(conn, span, scope, name))
    now = max((max(steps) for steps in outcome.results.values()), default=datetime.now(UTC))
    databases = {name: outcome.results.get(name, {}) for name in as_databases(target)}
    return [
        {"at": at, "until": at + timedelta(seconds=span.step_s)}
        | _figures({database: steps.get(at) or _Step() for database, steps in databases.items()})
        for at in span.starts(now)
    ]


async def kind_totals(target: Target, span: Range) -> dict[str, KindTotals]:
    """Return the totals of the kinds that ran in a range. Kinds without statistics of their own
    share the name "". Raises TooSlow, or the error of a database that can't be read.
    """
    statement = "toolkit/history_hour_kinds" if span == HOUR else "toolkit/history_steps_kinds"

    async def read(_: str, conn: Connection) -> list[Row]:
        async with bounded(conn, "reading the statistics", "try again in a moment"):
            return await run.rows(conn, statement, _period(span, span.starts(await clock(conn))))

    totals: dict[str, KindTotals] = defaultdict(no_attempts)
    for rows in (await gather(target, read)).check_all().results.values():
        for row in rows:
            total = totals[row["name"]]
            total["completed"] += row["completed"]
            total["failed"] += row["failed"]
            total["run_s"] += row["run_s"]
    return dict(totals)


def no_attempts() -> KindTotals:
    """Return the totals of a kind that didn't run."""
    return {"completed": 0, "failed": 0, "run_s": 0.0}


@dataclass(slots=True)
class _Step:
    """What one database has recorded for a step."""

    seconds: float = 0.0
    counts: Counter[str] = field(default_factory=Counter)
    pickups: list[list[int]] = field(default_factory=list)
    waiting: int | None = None

    def add(self, row: Row) -> None:
        """Add a recorded period. Its figures are null if the queue or kind was idle."""
        self.seconds += row["seconds"]
        self.pickups.append(row["pickup"] or [])
        for column in _RATES.values():
            self.counts[column] += row[column] or 0


def _subject(queue: str | None, kind: str | None) -> tuple[str, str]:
    if queue is not None and kind is not None:
        raise ValidationError("statistics are kept for a queue or for a kind, so pass only one")
    if queue is not None:
        return "queue", check_queue(queue)
    if kind is not None:
        return "kind", check_kind(kind)
    return "all", ""


async def _read_steps(
    conn: Connection, span: Range, scope: str, name: str
) -> dict[datetime, _Step]:
    statement = "toolkit/history_hour" if span == HOUR else "toolkit/history_steps"
    async with bounded(conn, "reading the statistics", "try again in a moment"):
        starts = span.starts(await clock(conn))
        params = _period(span, starts) | {"scope": scope, "name": name}
        recorded = await run.rows(conn, statement, params)
        peaks = [] if scope == "kind" else await run.rows(conn, "toolkit/history_backlog", params)
    steps = {at: _Step() for at in starts}
    # In the hour that repeats when summer time ends, local times never equal those of other zones.
    for row in recorded:
        if step := steps.get(row["at"].astimezone(UTC)):
            step.add(row)
    for row in peaks:
        steps[row["at"].astimezone(UTC)].waiting = row["waiting"]
    return steps


def _period(span: Range, starts: Sequence[datetime]) -> Row:
    return {"step_s": span.step_s, "first": starts[0], "last": starts[-1]}


def _figures(databases: Mapping[str, _Step]) -> Row:
    """Add up one step of all databases. Each rate refers to the seconds that its leader covered."""
    known = [step for step in databases.values() if step.seconds]
    peaks = [step.waiting for step in databases.values() if step.waiting is not None]
    buckets = zip_longest(*(counts for step in known for counts in step.pickups), fillvalue=0)
    attempts: Row = {name: sum(step.counts[name] for step in known) for name in _OUTCOMES}
    for name, column in _RATES.items():
        attempts[name] = sum(step.counts[column] / step.seconds for step in known)
    return {
        "seconds": max((step.seconds for step in known), default=0.0),
        **(attempts if known else dict.fromkeys(attempts)),
        "pickup_p95_ms": statistics.percentile_ms(list(map(sum, buckets)), 0.95),
        "waiting": sum(peaks) if peaks else None,
        "missing": [
            name for name, step in databases.items() if is_member(name) and not step.seconds
        ],
    }
