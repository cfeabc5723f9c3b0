"""The card "History" of the overview, a queue and a kind: its charts, and the selected period."""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final

from fastapi import Request

from awa.core.engine.observing.statistics import percentile_words
from awa.core.errors import ValidationError
from awa.core.units import formatting
from awa.toolkit import history
from awa.toolkit.console import charts, periods, time_axis
from awa.toolkit.console.charts import Chart, Row, Series
from awa.toolkit.console.failures import failed_attempts
from awa.toolkit.console.periods import ErroredJobs, Period, StoredJobs
from awa.toolkit.http.fleet import target_of

RATE_UNITS_S: Final = {"second": 1, "minute": 60, "hour": 3600}

ReadMarks = Callable[..., Awaitable[Sequence[Row]]]


@dataclass(frozen=True, slots=True)
class Attempts:
    """The attempts that a chart counts in some of its steps."""

    period: Period
    completed: int
    failed: int
    has_gaps: bool


@dataclass(frozen=True, slots=True)
class Selection:
    """What happened in the selected period. `attempts` is None if the chart has no data for it."""

    attempts: Attempts | None
    errored: ErroredJobs
    completed: StoredJobs
    events: Sequence[Row]


@dataclass(frozen=True, slots=True)
class HistoryCard:
    """The contents of the macros in `monitoring/history.html`.

    `terms` has the page's queue or kind, and `problems` the errors of the form by field.
    """

    span: history.Range
    terms: Mapping[str, str]
    steps: Sequence[Row]
    markers: list[time_axis.Marker]
    selected: Period | None
    selection: Selection | None
    problems: Mapping[str, str]

    @property
    def status(self) -> int:
        """The HTTP status of the page."""
        return 422 if self.problems else 200

    @property
    def query(self) -> dict[str, str]:
        """The parameters that keep the range and the selection."""
        return {"range": self.span.name, **(self.selected.query if self.selected else {})}

    @property
    def whole(self) -> Period:
        """The period that the charts show."""
        return time_axis.period_of(self.steps)

    @property
    def gaps(self) -> list[Period]:
        """The periods without data."""
        return time_axis.gaps(self.steps)

    def ticks(self) -> list[tuple[float, str]]:
        """Return the positions and labels of the time axis."""
        return [(self.whole.position(at), label) for at, label in time_axis.ticks(self.steps)]

    def tooltips(self) -> list[str]:
        """Return the figures of each step as text."""
        return [_tooltip(step, self.terms) for step in self.steps]

    def charts(self) -> list[Chart]:
        """Return the charts from top to bottom, or none if nothing was recorded."""
        if not any(step["seconds"] for step in self.steps):
            return []
        throughput = _throughput(self.steps, with_arrivals="queue" in self.terms)
        if "kind" in self.terms:
            return [throughput, _failures(self.steps), _pickup(self.steps)]
        return [
            throughput,
            _failures(self.steps),
            _waiting(self.steps, self.span),
            _pickup(self.steps),
        ]


def range_of(request: Request) -> history.Range:
    """Return the range that the URL names, by default the last hour. Raises ValidationError."""
    return history.range_named(request.query_params.get("range") or history.HOUR.name)


async def history_card(request: Request, read_marks: ReadMarks, **terms: str) -> HistoryCard:
    """Read the history of everything, or of a `queue` or a `kind`.

    `read_marks` is `timeline.marks`, which this layer can't import.
    """
    span = range_of(request)
    target = target_of(request)
    steps: Sequence[Row] = await history.series(target, span, **terms)
    if span == history.HOUR:  # so that the first minutes of a new installation are readable
        steps = charts.since_known(steps, "completed", least=5)
    read_events = partial(
        read_marks, target, terms.get("queue"), max_rows=time_axis.MARKER_MAX_EVENTS + 1
    )
    markers = time_axis.markers(steps, await read_events(time_axis.slice_bounds(steps)))

    selected = None
    selection = None
    problems = {}
    try:
        selected = Period.from_query(request.query_params)
    except ValidationError as error:
        problems = {problem.field: problem.message for problem in error.fields}
    # Live updates leave the selection alone, so they don't repeat its searches.
    if selected and "part" not in request.query_params:
        selection = Selection(
            _attempts(steps, selected),
            await periods.errored_jobs(request, selected, terms),
            await periods.completed_jobs(request, selected, terms),
            await read_events([selected.start, selected.end]),
        )
    return HistoryCard(span, terms, steps, markers, selected, selection, problems)


def _attempts(steps: Sequence[Row], period: Period) -> Attempts | None:
    """Add up the steps that overlap a period."""
    inside = [step for step in steps if step["at"] < period.end and step["until"] > period.start]
    recorded = [step for step in inside if step["seconds"]]
    if not recorded:
        return None
    return Attempts(
        time_axis.period_of(inside),
        completed=sum(step["completed"] for step in recorded),
        failed=sum(step["failed"] + step["retried"] for step in recorded),
        has_gaps=any(step["missing"] or not step["seconds"] for step in inside),
    )


def _throughput(steps: Sequence[Row], *, with_arrivals: bool) -> Chart:
    lines = [Series("completed", [step["completed_per_s"] for step in steps], "c1")]
    if with_arrivals:
        lines.insert(0, Series("in", [step["in_per_s"] for step in steps], "c2"))
    return _rates("Throughput", lines)


def _failures(steps: Sequence[Row]) -> Chart:
    """Chart the failures on their own scale, because a high throughput would flatten them."""
    line = Series("failed attempts", [failed_attempts(step) for step in steps], "cbad")
    return _rates("Failed attempts", [line])


def _rates(title: str, lines: Sequence[Series]) -> Chart:
    """Chart rates in the shortest unit of time in which they reach one job."""
    peak = max(line.peak for line in lines)
    unit = next((unit for unit, seconds in RATE_UNITS_S.items() if peak * seconds >= 1), "hour")
    return Chart(title, f"per {unit}", [line.scaled(RATE_UNITS_S[unit]) for line in lines])


def _waiting(steps: Sequence[Row], span: history.Range) -> Chart:
    line = Series("waiting", [step["waiting"] for step in steps], "c3")
    return Chart("Waiting jobs", f"peak per {formatting.span(span.step_s)}", [line])


def _pickup(steps: Sequence[Row]) -> Chart:
    line = Series("p95", [step["pickup_p95_ms"] for step in steps], "c2")
    return Chart("Pickup latency", "p95, from ready to claimed", [line], is_duration=True)


def _tooltip(step: Row, terms: Mapping[str, str]) -> str:
    when = Period(step["at"], step["until"]).label
    if not step["seconds"]:
        return f"{when}\nNot recorded"
    about = "about " if "kind" in terms else ""
    lines = [
        when,
        f"Completed: {about}{step['completed']:,}",
        f"Failed attempts: {about}{step['failed'] + step['retried']:,}",
    ]
    if "queue" in terms:
        lines.append(f"In: {formatting.rate(step['in_per_s'])}")
    if step["waiting"] is not None:
        lines.append(f"Waiting at the peak: about {step['waiting']:,}")
    if step["pickup_p95_ms"] is not None:
        lines.append(f"Pickup p95: {percentile_words(step['pickup_p95_ms'])}")
    if step["missing"]:
        lines.append(f"Without {', '.join(step['missing'])}")
    return "\n".join(lines)
