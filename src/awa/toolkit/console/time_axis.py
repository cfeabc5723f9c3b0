"""What the charts of a page share along their time axis: labels, gaps and markers of events."""

from bisect import bisect_right
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from itertools import groupby
from typing import Final

from awa.toolkit.console.charts import Row
from awa.toolkit.console.periods import Period

TICKS_MAX_COUNT: Final = 7
TICK_INTERVALS_MINUTES: Final = (1, 2, 5, 10, 4 * 60, 24 * 60)
# Events are read for each slice of a chart, so that a busy day doesn't hide the other days.
SLICE_STEPS: Final = 3
MARKER_MAX_EVENTS: Final = 9
# Closer markers would overlap on a phone.
MARKER_MIN_DISTANCE_PERCENT: Final = 6.5


@dataclass(frozen=True, slots=True)
class Marker:
    """Events that are close together, oldest first, and the steps of the chart that they span."""

    events: list[Row]
    period: Period

    @property
    def label(self) -> str:
        """The number of events. Beyond the limit, some of them haven't been read."""
        count = len(self.events)
        return f"{MARKER_MAX_EVENTS}+" if count > MARKER_MAX_EVENTS else str(count)

    def positions(self, whole: Period) -> list[float]:
        """Return the distinct positions of the events in a chart, in percent."""
        return sorted({round(whole.position(event["at"]), 1) for event in self.events})


def period_of(steps: Sequence[Row]) -> Period:
    """Return the period that consecutive steps cover."""
    return Period(steps[0]["at"], steps[-1]["until"])


def ticks(steps: Sequence[Row]) -> list[tuple[datetime, str]]:
    """Return round times with their labels. Midnight is labelled with its day."""
    whole = period_of(steps)
    least = (whole.end - whole.start) / TICKS_MAX_COUNT
    minutes = next(n for n in TICK_INTERVALS_MINUTES if timedelta(minutes=n) >= least)
    times = [step["at"].astimezone(UTC) for step in steps]
    return [
        (at, f"{at:%H:%M}" if at.hour or at.minute else f"{at:%a} {at.day}")
        for at in times
        if (60 * at.hour + at.minute) % minutes == 0
    ]


def gaps(steps: Sequence[Row]) -> list[Period]:
    """Return the periods that lack the data of any database.

    A current step that is merely not recorded yet is no gap.
    """
    runs = groupby(steps, key=lambda step: step["seconds"] > 0 and not step["missing"])
    periods = [period_of(list(run)) for is_recorded, run in runs if not is_recorded]
    return [period for period in periods if period.start != steps[-1]["at"]]


def slice_bounds(steps: Sequence[Row]) -> list[datetime]:
    """Return the start of each slice, and the end of the last slice."""
    return [*(step["at"] for step in steps[::SLICE_STEPS]), steps[-1]["until"]]


def markers(steps: Sequence[Row], events: Sequence[Row]) -> list[Marker]:
    """Group events. A slice is never split, so a marker within the limit has all of its events."""
    whole = period_of(steps)
    starts = [step["at"] for step in steps]

    def step_of(event: Row) -> int:
        return bisect_right(starts, event["at"]) - 1

    def belongs_to(group: list[Row], event: Row) -> bool:
        distance = whole.position(event["at"]) - whole.position(group[0]["at"])
        is_same_slice = step_of(event) // SLICE_STEPS == step_of(group[-1]) // SLICE_STEPS
        return is_same_slice or distance < MARKER_MIN_DISTANCE_PERCENT

    groups: list[list[Row]] = []
    for event in sorted(events, key=lambda event: event["at"]):
        if groups and belongs_to(groups[-1], event):
            groups[-1].append(event)
        else:
            groups.append([event])
    return [
        Marker(group, period_of(steps[step_of(group[0]) : step_of(group[-1]) + 1]))
        for group in groups
    ]
