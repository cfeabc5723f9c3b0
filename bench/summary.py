"""The README's table about speed, and the chart. Both repeat figures of docs/explain/numbers.md."""

import re
from collections.abc import Mapping, Sequence
from html import escape

from bench.published import RELEASE_LINES, Published, PublishedFigure, markdown_table

RANGE = re.compile(r"\((\S+) to (\S+)\)")
# The table shows default options, and includes the worst loss against another queue.
# The lines of a row have the same figure for Awa. Lines that weren't measured are left out.
README_ROWS = {
    "Transactions a second that enqueue a job, 16 connections, commits of 5 ms": (
        "transactions-procrastinate",
        "transactions-pgqueuer",
    ),
    "Backlog of 10 KB jobs, async handlers, server with lz4": ("real-async",),
    "Database CPU per job at 30 jobs/s, 1 worker, a day of history": (
        "traffic-cpu-day-procrastinate",
        "traffic-cpu-day-pgqueuer",
    ),
    "p99 time until a job starts at 30 jobs/s, 4 workers": ("traffic-p99-4-pgqueuer",),
    "Cancel 100,000 jobs (Awa also records an undo)": ("cancel",),
    "Time until a job behind 100,000 cancelled jobs starts": ("flood-cancel-held",),
}
# Each group has a bar for Awa, and one for the reference of each line.
GROUPS = {
    "Throughput, 10 KB jobs, server with lz4": ("real-graphile", "real-pgqueuer"),
    "Throughput, empty jobs": ("drain-graphile", "drain-pgqueuer", "drain-awa-pg"),
}
WIDTH, BARS_X, BARS_WIDTH, LINE_HEIGHT = 640, 140, 420, 26
OWN_COLOUR, OTHER_COLOUR = "#0f766e", "#a8b3bd"


def readme_table(published: Published) -> str:
    """Return a few figures of Awa and of other queues, whichever is better."""
    rows = [
        (what, *_cells(published, measured))
        for what, keys in README_ROWS.items()
        if (measured := [key for key in keys if key in published])
    ]
    return markdown_table(("measurement", "Awa", "other queues"), rows)


def _cells(published: Published, keys: Sequence[str]) -> tuple[str, str]:
    """Return the cell of Awa and the cell of the other queues, for the lines of one row."""
    figure = published[keys[0]]
    unit = figure.amount.split()[1]
    cells = {"": figure.amount} | {
        RELEASE_LINES[key].reference: published[key].reference for key in keys
    }
    best = _clearly_best(cells, is_rate=unit.endswith("/s"))
    first, *others = (
        ("{} **{} {}**" if name == best else "{} {} {}").format(name, cell.split()[0], unit)
        for name, cell in cells.items()
    )
    return first, ", ".join(others)


def _clearly_best(cells: Mapping[str, str], *, is_rate: bool) -> str | None:
    """Return the system whose worst round beats every round of the others, if all have a range."""
    costs = {}
    for name, cell in cells.items():
        if not (ends := RANGE.search(cell)):
            return None
        costs[name] = [-_number(end) if is_rate else _number(end) for end in ends.groups()]
    best, *others = sorted(costs, key=lambda name: min(costs[name]))
    return best if all(max(costs[best]) < min(costs[other]) for other in others) else None


def chart(published: Published) -> str:
    """Return a bar chart of the drains, as SVG.

    It shows percentages of Awa's rate, because the groups differ by an order of magnitude.
    """
    shapes, y = [], 0
    for title, keys in GROUPS.items():
        if not (others := [_compared(key, published[key]) for key in keys if key in published]):
            continue
        bars = [("Awa", 100.0), *others]
        scale = BARS_WIDTH / max(percent for _, percent in bars)
        y += LINE_HEIGHT + 6
        shapes.append(f'<text x="16" y="{y}" font-weight="bold">{escape(title)}</text>')
        for name, percent in bars:
            y += LINE_HEIGHT
            width = round(scale * percent)
            colour = OWN_COLOUR if name == "Awa" else OTHER_COLOUR
            shapes += [
                f'<text x="16" y="{y}">{escape(name)}</text>',
                f'<rect x="{BARS_X}" y="{y - 14}" width="{width}" height="18" fill="{colour}"/>',
                f'<text x="{BARS_X + width + 8}" y="{y}">{percent:.0f} %</text>',
            ]
    start = (
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" viewBox="0 0 {WIDTH} {y + 20}"'
        ' font-family="sans-serif" font-size="14" fill="#1f2933">'
    )
    background = '<rect width="100%" height="100%" rx="6" fill="#fff"/>'
    return "\n".join([start, background, *shapes, "</svg>\n"])


def _compared(key: str, figure: PublishedFigure) -> tuple[str, float]:
    """Return the name of the other queue, and its rate as a percentage of Awa's."""
    return RELEASE_LINES[key].reference, 100 * _number(figure.reference) / _number(figure.amount)


def _number(text: str) -> float:
    """Return the number with which a cell starts."""
    return float(text.partition(" ")[0].replace(",", ""))
