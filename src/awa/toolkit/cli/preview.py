"""Show the jobs of a preview on the command line."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final

from rich.console import Console, ConsoleOptions, RenderableType, RenderResult
from rich.padding import Padding
from rich.table import Table
from rich.text import Text

from awa.core.django_calls import is_beside_arguments
from awa.core.units.formatting import brief
from awa.toolkit.cli.fleet import DATABASE_COLUMN
from awa.toolkit.cli.output import Column, StoredText, rows_table, short_time

BREAKDOWN_VALUES: Final = 5
SAMPLE_ROWS: Final = 5
INDENT: Final = 2
SAMPLE_COLUMNS: Final = (
    Column("id", "ID", right=True, plain=True),
    Column("kind", "KIND", elastic=True),
    Column("queue", "QUEUE", elastic=True),
    Column("state", "STATE"),
    Column("priority", "PRIO", right=True),
)
_FATE_COLUMN: Final = Column("fate", "")
_COMPARED_COLUMNS: Final = (Column("due", "DUE"), Column("tags", "TAGS", elastic=True))
_IF_DIFFERENT: Final = frozenset({"state", "priority", "due", "tags"})


def breakdown_lines(breakdown: Mapping[str, Any], listed_max: int) -> list[RenderableType]:
    """Show the numbers of jobs by queue, kind and so on. Longer lists were cut at `listed_max`."""
    table = Table(box=None, pad_edge=False, show_header=False)
    table.add_column(style="bold", no_wrap=True)
    table.add_column(overflow="fold")
    for dimension, values in breakdown.items():
        if not values:
            continue
        pairs = sorted(values.items(), key=lambda pair: (-pair[1], pair[0]))
        most = len(pairs) if dimension == "database" else BREAKDOWN_VALUES
        labels = [f"{value}: {count:,}" for value, count in pairs[:most]]
        if len(pairs) > most:
            least = "at least " if len(pairs) >= listed_max else ""
            labels.append(f"and {least}{len(pairs) - most} more")
        table.add_row(f"by {dimension}", Text(", ".join(labels)))
    return [table] if table.row_count else []


def sample_lines(sample: Sequence[dict[str, Any]]) -> list[RenderableType]:
    """Show the first jobs."""
    rows = sample[:SAMPLE_ROWS]
    if not rows:
        return []
    columns: Sequence[Column] = SAMPLE_COLUMNS
    if "database" in rows[0]:
        columns = (DATABASE_COLUMN, *columns)
    if all(row.get("kept") for row in rows):
        rows, columns = _beside_kept(rows, columns)
    else:
        rows, columns = _old_and_new(rows, columns)
    changes = _change_lines(rows)
    if "args" in rows[0]:
        columns = (*columns, Column("args", "ARGS", elastic=True))
        rows = [row | {"args": brief(row["args"])} for row in rows]
    table = _Sample(rows, columns)
    return [Text("First jobs:"), table, *([Text("Their changes:"), *changes] if changes else [])]


def _old_and_new(
    jobs: Sequence[dict[str, Any]], columns: Sequence[Column]
) -> tuple[list[dict[str, Any]], tuple[Column, ...]]:
    """Show both values in each column that changes, and add such columns if they are missing."""
    column_keys = {column.key for column in columns}
    added = dict.fromkeys(
        (name for job in jobs for name in job["changed"] if name not in column_keys), ""
    )
    rows = [
        job | added | {name: " -> ".join(values) for name, values in job["changed"].items()}
        for job in jobs
    ]
    return rows, (*columns, *(Column(name, name.upper(), elastic=True) for name in added))


def _beside_kept(
    duplicates: Sequence[dict[str, Any]], columns: Sequence[Column]
) -> tuple[list[dict[str, Any]], tuple[Column, ...]]:
    """Put the job that is kept below each duplicate. Most values appear only if they differ."""
    pairs = [(_compared(job, "cancel"), _compared(job | job["kept"], "keep")) for job in duplicates]
    differing = {key for job, kept in pairs for key in _IF_DIFFERENT if job[key] != kept[key]}
    visible = [
        column
        for column in (_FATE_COLUMN, *columns, *_COMPARED_COLUMNS)
        if column.key not in _IF_DIFFERENT - differing
    ]
    return [job for pair in pairs for job in pair], tuple(visible)


def _compared(job: dict[str, Any], fate: str) -> dict[str, Any]:
    due = short_time(job["run_at"]) if job["state"] != "available" else "now"
    return job | {"fate": fate, "tags": ", ".join(job["tags"]), "due": due}


@dataclass(frozen=True, slots=True)
class _Sample:
    """An indented table of jobs. To fit, it drops unchanged columns before it shortens names."""

    rows: Sequence[Mapping[str, Any]]
    columns: Sequence[Column]

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> RenderResult:
        width = options.max_width - INDENT
        rigid = [replace(column, elastic=column.key == "args") for column in self.columns]
        changed = {name for row in self.rows for name in row["changed"]}
        minor = () if "fate" in self.rows[0] else {"queue", "state", "priority"} - changed
        fewer = [column for column in rigid if column.key not in minor]
        shortened = [column for column in self.columns if column.key not in minor]
        table = rows_table(self.rows, rigid, width=width)
        for columns in (fewer, shortened):
            if (table.width or 0) > width:
                table = rows_table(self.rows, columns, width=width)
        uncropped = options.update_width((table.width or 0) + INDENT)
        yield from console.render(Padding(table, (0, 0, 0, INDENT)), uncropped)


def _change_lines(jobs: Sequence[Mapping[str, Any]]) -> list[StoredText]:
    """Show each change once, after the IDs of its jobs."""
    ids_by_change: dict[str, list[str]] = {}
    for job in jobs:
        for change in _changes(job):
            ids_by_change.setdefault(change, []).append(str(job["id"]))
    return [StoredText(f"  {', '.join(ids)}: {change}") for change, ids in ids_by_change.items()]


def _changes(job: Mapping[str, Any]) -> Iterator[str]:
    """Yield what an edit does to the arguments of a job."""
    if job.get("new_args", {}) is None:
        yield "these arguments can't be edited this way"
    for change in job.get("changes", ()):
        text = " -> ".join(
            brief({change["path"]: change[side]}) if side in change else missing
            for side, missing in (("before", "(missing)"), ("after", "(removed)"))
        )
        if "after" in change and is_beside_arguments(change["path"], job.get("args")):
            text += " (outside kwargs, so the task won't receive it)"
        yield text
