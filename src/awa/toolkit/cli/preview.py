"""Show the jobs of a preview on the command line."""

from collections.abc import Mapping
from typing import Any, Final

from rich.console import RenderableType
from rich.padding import Padding
from rich.table import Table
from rich.text import Text

from awa.toolkit.cli.fleet import DATABASE_COLUMN
from awa.toolkit.cli.output import Column, rows_table

BREAKDOWN_VALUES: Final = 5
SAMPLE_ROWS: Final = 5
SAMPLE_COLUMNS: Final = (
    Column("id", "ID", right=True, plain=True),
    Column("kind", "KIND", elastic=True),
    Column("queue", "QUEUE", elastic=True),
    Column("state", "STATE"),
    Column("priority", "PRIO", right=True),
)


def breakdown_lines(breakdown: Mapping[str, Any]) -> list[RenderableType]:
    """Show the numbers of jobs by queue, kind and so on."""
    table = Table(box=None, pad_edge=False, show_header=False)
    table.add_column(style="bold", no_wrap=True)
    table.add_column(overflow="fold")
    for dimension, values in breakdown.items():
        if not values:
            continue
        pairs = sorted(values.items(), key=lambda pair: (-pair[1], pair[0]))
        most = len(pairs) if dimension == "database" else BREAKDOWN_VALUES
        shown = [f"{value}: {count:,}" for value, count in pairs[:most]]
        if len(pairs) > most:
            shown.append(f"and {len(pairs) - BREAKDOWN_VALUES} more")
        table.add_row(f"by {dimension}", Text(", ".join(shown)))
    return [table] if table.row_count else []


def sample_lines(preview: Mapping[str, Any]) -> list[RenderableType]:
    """Show the first jobs."""
    rows = preview["sample"][:SAMPLE_ROWS]
    if not rows:
        return []
    columns = (DATABASE_COLUMN, *SAMPLE_COLUMNS) if "database" in rows[0] else SAMPLE_COLUMNS
    return [Text("First jobs:"), Padding(rows_table(rows, columns), (0, 0, 0, 2), expand=False)]
