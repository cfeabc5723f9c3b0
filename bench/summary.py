"""The README's table about speed, and the chart. Both repeat figures of docs/explain/numbers.md."""

import re
from collections.abc import Mapping
from html import escape

from bench.published import Published, Shown, markdown_table

RANGE = re.compile(r"\((\S+) to (\S+)\)")
README_OPENING = "The [benchmarks](docs/explain/numbers.md)"
README_INTRODUCTION = (
    f"{README_OPENING} run on two cores. A lead is bold only if the rounds' ranges don't overlap.\n"
    "Awa's enqueues and completions wait for the disk, but its claims and chunks of bulk changes don't."
)
# The lines of a row have the same figure for Awa. Those that weren't measured are left out.
README_ROWS = {
    **{
        f"30 jobs/s, {what}": (f"steady-{key}-procrastinate", f"steady-{key}-pgqueuer")
        for key, what in (
            ("cpu-1", "1 worker: database CPU per job"),
            ("cpu-16", "16 workers: database CPU per job"),
            ("p50-4", "4 workers: time until a job starts"),
        )
    },
    "Backlog of 10 KB jobs, async functions, default settings": ("real-async-pglz",),
    "Backlog of 10 KB jobs, tuned, server without lz4": ("real-graphile-pglz",),
    "Cancel 100,000 jobs (Awa records an undo)": ("cancel",),
}
# Each group has a bar for Awa, and one for the reference of each line.
GROUPS = {
    "Throughput, real payloads, with lz4": ("real-graphile-lz4", "real-pgqueuer-lz4"),
    "Throughput, real payloads, without lz4": ("real-graphile-pglz", "real-pgqueuer-pglz"),
    "Throughput, empty jobs": ("drain-graphile", "drain-pgqueuer", "drain-awa-pg"),
}
WIDTH, BARS_X, BARS_WIDTH, LINE_HEIGHT = 640, 140, 420, 26
OWN_COLOUR, OTHER_COLOUR = "#0f766e", "#a8b3bd"


def readme_table(published: Published) -> str:
    """Return a few figures of Awa and of other queues, whichever is better."""
    rows = []
    for what, keys in README_ROWS.items():
        if lines := [published.lines[key] for key in keys if key in published.lines]:
            unit = lines[0].amount.split()[1]
            cells = {"": lines[0].amount} | dict(line.reference.rsplit(": ", 1) for line in lines)
            best = _clearly_best(cells, is_rate=unit.endswith("/s"))
            first, *others = (
                ("{} **{} {}**" if name == best else "{} {} {}").format(name, cell.split()[0], unit)
                for name, cell in cells.items()
            )
            rows.append((what, first, ", ".join(others)))
    return f"{README_INTRODUCTION}\n\n{markdown_table(('measurement', 'Awa', 'others'), rows)}"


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
        if not (lines := [published.lines[key] for key in keys if key in published.lines]):
            continue
        bars = [("Awa", 100.0), *map(_compared, lines)]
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


def _compared(line: Shown) -> tuple[str, float]:
    """Return the name of the other queue, and its rate as a percentage of Awa's."""
    name, _, rate = line.reference.rpartition(": ")
    return name, 100 * _number(rate) / _number(line.amount)


def _number(text: str) -> float:
    """Return the number with which a cell starts."""
    return float(text.partition(" ")[0].replace(",", ""))
