"""The figures of docs/explain/numbers.md, its chart, and the README's paragraph about speed.

All of them are taken from the published results of the headline rows.
"""

import textwrap
from html import escape

from bench.published import Published, Shown, markdown_table

FIGURES = {
    "real-graphile-lz4": "Run real payloads, tuned, with lz4",
    "real-graphile-pglz": "Run real payloads, tuned, without lz4",
    "real-async-lz4": "Run real payloads in `async def` tasks, defaults, with lz4",
    "real-async-pglz": "Run real payloads in `async def` tasks, defaults, without lz4",
    "real-plain-lz4": "Run real payloads in plain `def` tasks, defaults, with lz4",
    "real-plain-pglz": "Run real payloads in plain `def` tasks, defaults, without lz4",
    "real-enqueue-lz4": "Enqueue real payloads in bulk, with lz4",
    "real-enqueue-pglz": "Enqueue real payloads in bulk, without lz4",
    "drain-graphile": "Run empty jobs, tuned",
    "defaults-async": "Run empty `async def` tasks, defaults",
    "defaults-plain": "Run empty plain `def` tasks, defaults",
    "bulk-pgqueuer": "Enqueue empty jobs in bulk",
    "cancel": "Cancel 100,000 jobs, with a record and an undo for each",
    "why": "Explain the failures among a million jobs with `awa why`",
}
README_OPENING = "The [benchmarks](docs/explain/numbers.md) use one worker on two cores."
# A sentence is left out if one of its lines wasn't measured.
README_SENTENCES = (
    "Tuned, Awa runs real payloads {real-graphile-pglz} times as fast as Graphile Worker.",
    "On a server with lz4, the ratio is {real-graphile-lz4}.",
    "For empty jobs, it is {drain-graphile}.",
    "With defaults, async tasks run real payloads {real-async-pglz} times as fast as in PgQueuer.",
    "Cancelling takes {cancel} times as long as in Oban, because Awa records each job.",
)
# Each group has a bar for Awa, and one for the reference of each line.
GROUPS = {
    "Throughput, real payloads, with lz4": ("real-graphile-lz4", "real-pgqueuer-lz4"),
    "Throughput, real payloads, without lz4": ("real-graphile-pglz", "real-pgqueuer-pglz"),
    "Throughput, empty jobs": ("drain-graphile", "drain-pgqueuer", "drain-awa-pg"),
}
WIDTH, BARS_X, BARS_WIDTH, LINE_HEIGHT = 640, 140, 420, 26
OWN_COLOUR, OTHER_COLOUR = "#0f766e", "#a8b3bd"
COLUMNS = 100


def figures(published: Published) -> str:
    """Return the table of the figures that users ask for."""
    rows = [
        (what, shown.amount, shown.reference, shown.ratio)
        for key, what in FIGURES.items()
        if (shown := published.lines.get(key))
    ]
    table = markdown_table(("measurement", "Awa", "compared with", "ratio"), rows)
    parts = (table, published.headline_run, f"Measured with {published.machine}")
    return "\n\n".join(filter(None, parts))


def readme_paragraph(published: Published) -> str:
    """Return the ratios to other queues as prose."""
    lines = published.lines.items()
    ratios = {key: f"{_number(shown.ratio):.1f}" for key, shown in lines if shown.ratio}
    sentences = [
        sentence.format_map(ratios)
        for sentence in README_SENTENCES
        if sentence.partition("{")[2].partition("}")[0] in ratios
    ]
    return textwrap.fill(" ".join([README_OPENING, *sentences]), COLUMNS)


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
