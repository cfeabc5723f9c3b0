"""Show the preview of an operation on the command line."""

from collections.abc import Sequence
from dataclasses import replace
from io import StringIO
from itertools import chain

from rich.console import Group, RenderableType
from rich.table import Table
from rich.text import Text

from awa.batch.kinds.move_queue import MoveQueue
from awa.batch.preview.counting.estimate import is_founded
from awa.batch.preview.facts import Fact
from awa.batch.preview.outline import Note, Outline, outline
from awa.batch.request import wording
from awa.batch.rows import Estimate, Preview
from awa.core.units.formatting import format_span, quantity
from awa.toolkit.cli.output import Output
from awa.toolkit.cli.preview import breakdown_lines, sample_lines
from awa.toolkit.hints import mentions_command


def preview_page(preview: Preview, max_jobs: int | None = None) -> RenderableType:
    """Show the preview of an operation or an undo. Its summary is the last line."""
    return Group(*chain(*_sections(preview, max_jobs)))


def preview_text(preview: Preview) -> str:
    """Return the preview for a log or a message. No question follows, so the summary leads."""
    return Output(file=StringIO()).as_text(Group(*chain(*reversed(_sections(preview)))))


def outline_lines(lead: Outline) -> list[RenderableType]:
    """Show everything above the summary of a preview."""
    return list(chain(*_outline_sections(lead)))


def _sections(preview: Preview, max_jobs: int | None = None) -> list[list[RenderableType]]:
    """Return the parts of a preview, with the most important one last."""
    lead = outline(preview)
    more_remarks = map(Note, _duration(preview["estimate"]))
    lead = replace(lead, remarks=[*lead.remarks, *more_remarks])
    result = wording.prediction(preview["op_kind"], preview["spec"])
    if preview["op_kind"] == "move_queue" and [m["jobs"] for m in preview["moves"]] == [lead.jobs]:
        route, *facts = lead.facts
        result = MoveQueue.parse(preview["spec"]).result_from(route.now)
        lead = replace(lead, facts=facts)
    share = f"{max_jobs:,} of " if max_jobs and max_jobs < lead.jobs else ""
    summary = Text(f"{share}{quantity(lead.jobs)} would be {result}.", style="bold")
    return [*_outline_sections(lead), [summary]]


def _outline_sections(lead: Outline) -> list[list[RenderableType]]:
    return [
        sample_lines(lead.sample),
        breakdown_lines(lead.breakdown, lead.listed_max),
        _comparison(lead.facts),
        [Text(remark.text) for remark in lead.remarks],
        _notes("Left out:", lead.left_out, "To change these jobs anyway", ""),
        _notes("Warnings:", lead.warnings, "To leave these jobs out", "yellow"),
    ]


def _comparison(facts: Sequence[Fact]) -> list[RenderableType]:
    has_changes = any(fact.after for fact in facts)
    table = Table(box=None, padding=(0, 0, 0, 2), show_header=has_changes, header_style="dim")
    table.add_column(style="bold", no_wrap=True)
    table.add_column("now", overflow="fold")
    table.add_column("afterwards", overflow="fold")
    for fact in facts:
        after = Text(fact.after or "", "yellow" if fact.is_warning else "")
        table.add_row(fact.label, Text(fact.now), after)
    return [table] if facts else []


def _notes(title: str, notes: Sequence[Note], offer: str, style: str) -> list[RenderableType]:
    if not notes:
        return []
    lines: list[RenderableType] = [Text(title, style)]
    for note in notes:
        lines.append(_item("  - ", Text(note.sentence, style)))
        if note.command:  # on a line of its own, because it must not be wrapped
            lines.append(Text(f"    {note.command}", style))
        if note.term:
            term = Text.assemble(f"{offer}, add to the search: ", (note.term, "bold"))
            lines.append(_item("    ", term))
    return lines


def _item(bullet: str, text: Text) -> RenderableType:
    """Show a text with a hanging indent, or as a plain line if it has a command to complete."""
    if mentions_command(text.plain):
        return Text(bullet + text.plain, text.style)
    table = Table.grid()
    table.add_column(no_wrap=True, style=text.style)
    table.add_column(overflow="fold")
    table.add_row(bullet, text)
    return table


def _duration(estimate: Estimate) -> list[str]:
    """Mention the duration if it is noticeable, and isn't a guess."""
    if not is_founded(estimate) or estimate["duration_s"] < 1:
        return []
    return [f"It takes about {format_span(estimate['duration_s'])}."]
