"""Write what an operation did to each job, as CSV or NDJSON.

Each page is read in its own transaction, because a snapshot that lasts for a whole download would
prevent the truncation of old ring slots. Items of an ended operation don't change, so the pages are
consistent.
"""

import csv
import io
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Final
from uuid import UUID

import orjson

from awa.batch.arguments import shown_items
from awa.batch.read import as_uuid, checked_outcome, get
from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.json import with_long_integers

PAGE_ROWS: Final = 1_000
COLUMNS: Final = ("job_id", "state", "reason", "error", "processed_at", "before")
JOB_COLUMNS: Final = ("job_state", "job_queue", "job_priority", "job_attempt", "job_finalized_at")
# Spreadsheets interpret cells that begin with these characters as formulas.
_FORMULA: Final = ("=", "+", "-", "@", "\t", "\r")


def columns(*, with_jobs: bool) -> tuple[str, ...]:
    """Return the columns. `with_jobs` adds the current state of the jobs."""
    return COLUMNS + JOB_COLUMNS if with_jobs else COLUMNS


async def page(
    conn: Connection,
    operation_id: UUID | str,
    *,
    outcome: str | None = None,
    reason: str | None = None,
    with_jobs: bool = False,
    after: int = 0,
) -> list[Row]:
    """Return up to `PAGE_ROWS` items after a job id. Empty at the end. Raises `NotFound`.

    `with_jobs` looks up each job, which takes twenty times as long.
    """
    wanted = as_uuid(operation_id)
    params = {
        "id": wanted,
        "outcome": checked_outcome(outcome),
        "reason": reason,
        "after": after,
        "limit": PAGE_ROWS,
    }
    items = run.statement("batch/item_page")
    statement = run.statement("batch/item_page_with_jobs").format(page=items)
    found = shown_items(await run.rows_of(conn, statement if with_jobs else items, params))
    if not found and not after:
        await get(conn, wanted)
    return found


@dataclass(frozen=True, slots=True)
class Format:
    """A format: the start of the file, and a function for its pages."""

    suffix: str
    media_type: str
    head: Callable[[Sequence[str]], bytes]
    rows: Callable[[Sequence[Row], Sequence[str]], bytes]


def _csv_head(names: Sequence[str]) -> bytes:
    return _csv([list(names)])


def _csv_rows(rows: Sequence[Row], names: Sequence[str]) -> bytes:
    return _csv([[_cell(row[name]) for name in names] for row in rows])


def _ndjson_head(_names: Sequence[str]) -> bytes:
    return b""


def _ndjson_rows(rows: Sequence[Row], names: Sequence[str]) -> bytes:
    lines = [_json({name: row[name] for name in names}) for row in rows]
    return b"".join(line + b"\n" for line in lines)


def _json(value: object) -> bytes:
    return orjson.dumps(with_long_integers(value))


def _csv(lines: list[list[Any]]) -> bytes:
    text = io.StringIO(newline="")
    csv.writer(text).writerows(lines)
    return text.getvalue().encode()


def _cell(value: object) -> object:
    match value:
        case None:
            return ""
        case datetime():
            return value.isoformat()
        case dict() | list():
            return _json(value).decode()
        case str():
            return f"'{value}" if value.startswith(_FORMULA) else value
    return value


CSV: Final = Format("csv", "text/csv; charset=utf-8", _csv_head, _csv_rows)
"""RFC 4180 with a header. No cell is a formula."""
NDJSON: Final = Format("ndjson", "application/x-ndjson", _ndjson_head, _ndjson_rows)
"""One JSON object per line."""
