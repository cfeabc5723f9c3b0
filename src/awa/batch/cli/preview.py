"""Show the preview of an operation on the command line."""

from collections.abc import Sequence

from rich.console import Group, RenderableType
from rich.table import Table
from rich.text import Text

from awa.batch import wording
from awa.batch.previewing.outline import Note, Outline, outline, with_dead_letters_named
from awa.batch.rows import Estimate, Preview
from awa.core.units.formatting import format_span, quantity, rate
from awa.toolkit.cli.preview import breakdown_lines, sample_lines


def preview_page(preview: Preview) -> RenderableType:
    """Show the preview of an operation or an undo."""
    lead, preview = outline(preview), with_dead_letters_named(preview)
    result = wording.prediction(preview["op_kind"], preview["spec"])
    parts: list[RenderableType] = [Text(f"{quantity(lead.jobs)} would be {result}.", style="bold")]
    parts += outline_lines(lead)
    by_database = {name: row["total_matched"] for name, row in preview.get("databases", {}).items()}
    parts += breakdown_lines({"database": by_database, **preview["breakdown"]})
    if lead.jobs:
        parts.append(_duration(preview["estimate"]))
    parts += [
        Text(f"Filter by {cost['field']}: {cost['note']}.", style="dim")
        for cost in preview["costs"]
        if cost["cost"] == "scan"
    ]
    return Group(*parts, *sample_lines(preview))


def outline_lines(lead: Outline) -> list[RenderableType]:
    """Show the warnings and what is left out, each with its search term."""
    return [
        *_notes("Warnings:", lead.warnings, "To leave these jobs out", "yellow"),
        *_notes("Left out:", lead.left_out, "To change only these jobs", ""),
    ]


def _notes(title: str, notes: Sequence[Note], offer: str, style: str) -> list[RenderableType]:
    if not notes:
        return []
    table = Table.grid()
    table.add_column(no_wrap=True, style=style)
    table.add_column(overflow="fold")
    for note in notes:
        table.add_row("  - ", Text(note.text, style))
        if note.term:
            table.add_row("", Text.assemble(f"{offer}, add to the search: ", (note.term, "bold")))
    return [Text(title, style), table]


def _duration(estimate: Estimate) -> Text:
    """Describe the expected duration."""
    known = (
        "measured with the last such operation"
        if estimate["measured"]
        else "assumed, because no large one has run recently"
    )
    takes = format_span(estimate["duration_s"])
    return Text(f"It takes {takes} ({rate(estimate['rate_per_s'])}, {known}).", style="dim")
