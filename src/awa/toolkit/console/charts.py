"""Charts as SVG, without scripts and style attributes.

Charts are stretched to the available width, so they contain no text. The scale is next to them, and
each column shows its values on hover.
"""

import math
from bisect import bisect_right
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, Final

from markupsafe import Markup

from awa.core.units.formatting import number

WIDTH: Final = 600
HEIGHT: Final = 100
MARK_MAX_EVENTS: Final = 10
_GRID: Final = Markup("".join(f'<path class="grid-line" d="M0 {y}H600"/>' for y in (0, 50, 100)))
_STEPS: Final = (1, 1.2, 1.6, 2, 2.4, 3, 4, 5, 6, 8, 10)

Values = Sequence[float | None]
Row = Mapping[str, Any]
FormatValue = Callable[[float | None], str]


@dataclass(frozen=True, slots=True)
class Series:
    """A line of a chart: its label, its values (None if unknown), and its CSS class."""

    name: str
    values: Values
    colour: str = "c1"


def since_known(series: Sequence[Row], column: str, least: int = 15) -> Sequence[Row]:
    """Return the minutes since the first known value, but at least the last `least`."""
    unknown = next(
        (index for index, row in enumerate(series) if row[column] is not None), len(series)
    )
    return series[max(0, min(unknown, len(series) - least)) :]


def sparkline(values: Values, *, label: str, colour: str = "c1") -> Markup:
    """Draw a small line without a scale. `label` describes it for screen readers."""
    numbers = [value for value in values if value is not None]
    if not numbers:
        return Markup("")
    top = max(numbers) or 1
    body = _shape(values, top, 28, inset=2)
    return Markup(
        '<span class="spark plot"><svg class="{}" viewBox="0 0 600 28" preserveAspectRatio="none" '
        'role="img"'
        ' aria-label="{}"><g class="{}">{}</g></svg></span>'
    ).format(colour, label, colour, body)


def area(
    instants: Sequence[datetime],
    series: Sequence[Series],
    *,
    label: str,
    format_value: FormatValue = number,
    marks: Sequence[Row] = (),
) -> Markup:
    """Draw lines with filled areas over time, a scale from zero, and the values of each column on
    hover. `marks` are events of the timeline.
    """
    numbers = [value for line in series for value in line.values if value is not None]
    top = axis_top(max(numbers, default=0))
    lines = Markup("").join(
        Markup('<g class="{}">{}</g>').format(line.colour, _shape(line.values, top, HEIGHT))
        for line in series
    )
    body = _GRID + lines + _columns(instants, series, format_value) + _marks(instants, marks)
    scale = [format_value(value) for value in (top, top / 2, 0)]
    return Markup(
        '<div class="chart"><div class="chart-y" aria-hidden="true">{}</div>'
        '<svg class="plot" viewBox="0 0 600 100" preserveAspectRatio="none" role="img" '
        'aria-label="{}">{}</svg>'
        '<div class="chart-x" aria-hidden="true">{}</div></div>'
    ).format(_spans(scale), label, body, _spans(_times(instants)))


def axis_top(highest: float) -> float:
    """Return a round number at or above the highest value, so that half of it is round too."""
    if not highest > 0 or not math.isfinite(highest):
        return 1
    size = math.pow(10, math.floor(math.log10(highest)))
    return next(step * size for step in (*_STEPS, 20) if step * size >= highest * (1 - 1e-9))


def _spans(texts: Sequence[str]) -> Markup:
    return Markup("").join(Markup("<span>{}</span>").format(text) for text in texts)


def _columns(
    instants: Sequence[datetime], series: Sequence[Series], format_value: FormatValue
) -> Markup:
    """Return invisible columns that show their values on hover."""
    step = WIDTH / max(1, len(instants))
    return Markup("").join(
        Markup(
            '<rect class="slot" x="{}" y="0" width="{}" height="100"><title>{}</title></rect>'
        ).format(
            _coordinate(index * step), _coordinate(step), _tooltip(at, index, series, format_value)
        )
        for index, at in enumerate(instants)
    )


def _marks(instants: Sequence[datetime], events: Sequence[Row]) -> Markup:
    """Return a line in each column with events, which names them on hover."""
    by_column: dict[int, list[str]] = {}
    for event in sorted(events, key=lambda event: event["at"]):
        if (column := bisect_right(instants, event["at"]) - 1) >= 0:
            words = f"{_clock(event['at'])} {event['actor']}: {event['description']}"
            by_column.setdefault(column, []).append(words)
    return Markup("").join(
        Markup(
            '<g class="mark"><title>{0}</title><path d="M{1} 0V100"/><path class="pin" '
            'd="M{1} 0h0"/></g>'
        ).format(
            "\n".join(lines[-MARK_MAX_EVENTS:]), _coordinate((column + 0.5) * WIDTH / len(instants))
        )
        for column, lines in by_column.items()
    )


def _tooltip(at: datetime, index: int, series: Sequence[Series], format_value: FormatValue) -> str:
    figures = [
        f"{line.name}: {format_value(line.values[index])}"
        if line.name
        else format_value(line.values[index])
        for line in series
    ]
    return "\n".join([_clock(at), *figures])


def _times(instants: Sequence[datetime]) -> list[str]:
    if not instants:
        return []
    picked = [instants[0], instants[len(instants) // 2], instants[-1]]
    return [_clock(at) for at in picked]


def _clock(at: datetime) -> str:
    return f"{at.astimezone(UTC):%H:%M} UTC"


def _shape(values: Values, top: float, height: float, inset: float = 0) -> Markup:
    """Return the line and the area below it, with gaps for missing values."""
    step = WIDTH / max(1, len(values))
    drawn = Markup("")
    for run in _runs(values):
        points = [
            (step * (index + 0.5), inset + (height - 2 * inset) * (1 - min(1.0, value / top)))
            for index, value in run
        ]
        if len(points) == 1:
            (x, y) = points[0]
            points = [(x - step / 2, y), (x + step / 2, y)]
        line = "L".join(f"{_coordinate(x)} {_coordinate(y)}" for x, y in points)
        drawn += Markup('<path class="area" d="M{} {}L{}L{} {}z"/>').format(
            _coordinate(points[0][0]),
            _coordinate(height),
            line,
            _coordinate(points[-1][0]),
            _coordinate(height),
        )
        drawn += Markup('<path class="line" d="M{}"/>').format(line)
    return drawn


def _runs(values: Values) -> list[list[tuple[int, float]]]:
    runs: list[list[tuple[int, float]]] = [[]]
    for index, value in enumerate(values):
        if value is None:
            runs.append([])
        else:
            runs[-1].append((index, value))
    return [run for run in runs if run]


def _coordinate(value: float) -> str:
    return f"{value:.1f}".rstrip("0").rstrip(".")
