"""Show progress: a bar on a terminal, a JSON line per second with --json, and a few lines
otherwise.

The rate is measured over the last few seconds.
"""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final

from rich.progress import BarColumn, Progress, ProgressColumn, Task, TextColumn
from rich.table import Column as TableColumn
from rich.text import Text

from awa.core.units.formatting import duration, format_span, rate
from awa.core.units.rates import Sample, per_second, with_sample
from awa.toolkit.cli.output import Output

JSON_EVERY_S: Final = 1.0
PLAIN_EVERY_S: Final = 5.0
RATE_WINDOW_S: Final = 5.0


class Rate:
    """The rate of the last few seconds. What was done before the first report doesn't count."""

    def __init__(self) -> None:
        self._points: tuple[Sample, ...] = ()
        self._first: Sample | None = None

    def add(self, now: float, done: int) -> None:
        self._points = with_sample(self._points, (now, done), RATE_WINDOW_S)
        self._first = self._first or (now, done)

    def per_second(self) -> float:
        return per_second(*self._points) or 0.0

    def average_per_second(self) -> float:
        return (per_second(self._first, *self._points) or 0.0) if self._first else 0.0

    def left_s(self, done: int, total: int | None) -> float | None:
        rate = self.per_second()
        return (total - done) / rate if total is not None and rate > 0 else None


@contextmanager
def progress(
    out: Output, label: str, total: int | None, unit: str, *, is_transient: bool = False
) -> Iterator[Bar]:
    """Show progress during the block. A transient bar disappears afterwards."""
    if not out.is_terminal:
        yield Bar(out, label, total, unit)
        return
    wrapping = TableColumn(overflow="fold")
    description = TextColumn("  {task.description}", markup=False, table_column=wrapping)
    bar = BarColumn(bar_width=None, table_column=TableColumn(ratio=1))  # which shrinks first
    options: dict[str, Any] = {"console": out.console, "expand": True, "transient": is_transient}
    with Progress(description, bar, _Figures(unit), **options) as drawing:
        drawing.add_task(label, total=total, rate=0.0, left=None)
        yield Bar(out, label, total, unit, drawing)


class Bar:
    """Receives progress reports. They can be frequent, because the display is throttled."""

    def __init__(
        self, out: Output, label: str, total: int | None, unit: str, drawing: Progress | None = None
    ) -> None:
        self._out = out
        self._label = label
        self._total = total
        self._unit = unit
        self._drawing = drawing
        self._every_s = JSON_EVERY_S if out.as_json else PLAIN_EVERY_S
        self._rate = Rate()
        self._next = time.monotonic() + self._every_s

    def at(
        self, done: int, *, total: int | None = None, label: str | None = None, **facts: Any
    ) -> None:
        """Report how much is done, optionally with a new label.

        Facts are added to the JSON line.
        """
        now = time.monotonic()
        self._total = total if total is not None else self._total
        self._rate.add(now, done)
        if self._drawing is not None:
            self._draw(self._drawing, done, label or self._label)
        elif now >= self._next:
            self._next = now + self._every_s
            self._write(done, label or self._label, facts)

    def _draw(self, drawing: Progress, done: int, label: str) -> None:
        ended = done == self._total
        drawing.update(
            drawing.task_ids[0],
            description=label,
            completed=done,
            total=self._total,
            rate=self._rate.average_per_second() if ended else self._rate.per_second(),
            left=self._rate.left_s(done, self._total),
        )

    def _write(self, done: int, label: str, facts: dict[str, Any]) -> None:
        per_s = self._rate.per_second()
        remaining_s = self._rate.left_s(done, self._total)
        if self._out.as_json:
            line = {
                "label": self._label,
                "done": done,
                "total": self._total,
                "unit": self._unit,
                "rate_per_s": round(per_s, 1),
                "left_s": None if remaining_s is None else round(remaining_s),
                **facts,
            }
            self._out.json({"progress": line})
        elif self._total is None and not done:
            self._out.say(f"  {label}")
        else:
            total = "" if self._total is None else f" of {self._total:,}"
            words = f"  {label}: {done:,}{total} {self._unit}, {rate(per_s)}"
            self._out.say(
                words + ("" if remaining_s is None else f", {format_span(remaining_s)} left")
            )


class _Figures(ProgressColumn):
    """Shows done, total, rate and remaining time in columns of fixed width."""

    max_refresh = 0.2

    def __init__(self, unit: str) -> None:
        super().__init__(table_column=TableColumn(no_wrap=True))
        self._unit = unit

    def render(self, task: Task) -> Text:
        if task.total is None and not task.completed:
            return Text("")
        total = "" if task.total is None else f" of {task.total:,.0f}"
        remaining_s: float | None = task.fields["left"]
        if task.finished:
            elapsed = task.finished_time or task.elapsed or 0.0
            tail = f"in {duration(elapsed)}"
        else:
            tail = f"{format_span(remaining_s)} left" if remaining_s is not None else ""
        return Text(
            f"{task.completed:,.0f}{total} {self._unit} {rate(task.fields['rate']):>9} {tail:>14}"
        )
