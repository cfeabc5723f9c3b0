"""Charts as SVG, without scripts and style attributes.

Charts are stretched to the available width, so they contain no text. The scale is next to them.
"""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from markupsafe import Markup

from awa.core.engine.observing.statistics import UNITS_MS, percentile_words
from awa.core.units.formatting import number

WIDTH: Final = 600
HEIGHT: Final = 100
_GRID: Final = Markup("".join(f'<path class="grid-line" d="M0 {y}H600"/>' for y in (0, 50, 100)))
_STEPS: Final = (1, 1.2, 1.6, 2, 2.4, 3, 4, 5, 6, 8, 10)
_NUMBER_UNITS: Final = {"M": 1_000_000, "k": 1000, "": 1}

Values = Sequence[float | None]
Row = Mapping[str, Any]


@dataclass(frozen=True, slots=True)
class Series:
    """A line of a chart: its label, its values (None if unknown), and its CSS class."""

    name: str
    values: Values
    colour: str = "c1"

    @property
    def peak(self) -> float:
        """The highest value, or 0 if none is known."""
        return max(filter(None, self.values), default=0)

    def scaled(self, factor: float) -> Series:
        """Return the line in another unit."""
        values = [None if value is None else value * factor for value in self.values]
        return Series(self.name, values, self.colour)


@dataclass(frozen=True, slots=True)
class Chart:
    """Lines with filled areas on a scale from zero. Durations are percentiles in ms."""

    title: str
    unit: str
    lines: Sequence[Series]
    is_duration: bool = False

    def draw(self) -> Markup:
        """Return the scale and the plot."""
        top, labels = self._scale()
        lines = Markup("").join(
            Markup('<g class="{}">{}</g>').format(line.colour, _shape(line.values, top, HEIGHT))
            for line in self.lines
        )
        return Markup(
            '<div class="chart-y" aria-hidden="true">{}</div>'
            '<svg class="plot" viewBox="0 0 600 100" preserveAspectRatio="none" role="img" '
            'aria-label="{}">{}</svg>'
        ).format(_spans(labels), self._description(), _GRID + lines)

    def _scale(self) -> tuple[float, list[str]]:
        """Return the top of the scale, which is round in its unit, and the labels from the top."""
        peak = max(2, *(line.peak for line in self.lines))
        units = UNITS_MS if self.is_duration else _NUMBER_UNITS
        unit, size = next(
            (unit, size) for unit, size in units.items() if axis_top(peak / size) >= 1
        )
        top = axis_top(peak / size)
        suffix = f" {unit}" if self.is_duration else unit
        return top * size, [number(top) + suffix, number(top / 2) + suffix, "0"]

    def _description(self) -> str:
        format_value = percentile_words if self.is_duration else number
        peaks = ", ".join(f"{line.name} up to {format_value(line.peak)}" for line in self.lines)
        return f"{self.title}, {self.unit}: {peaks}"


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


def axis_top(highest: float) -> float:
    """Return a round number at or above the highest value, so that half of it is round too."""
    if not highest > 0 or not math.isfinite(highest):
        return 1
    size = math.pow(10, math.floor(math.log10(highest)))
    return next(step * size for step in (*_STEPS, 20) if step * size >= highest * (1 - 1e-9))


def _spans(texts: Sequence[str]) -> Markup:
    return Markup("").join(Markup("<span>{}</span>").format(text) for text in texts)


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
