"""Write the jobs of a filter as JSON lines or CSV, oldest first.

Each page is read in its own transaction, because a snapshot that lasts for a whole export would
prevent the truncation of old ring slots. Every job that exists and matches throughout is written
once, as it was when its page was read. Jobs that are enqueued later are left out.
"""

import asyncio
from bisect import bisect_right
from collections.abc import AsyncIterator, Sequence
from contextlib import nullcontext
from dataclasses import dataclass, field
from math import ceil
from os import PathLike, fspath
from time import monotonic
from typing import IO, Any, Final, Self

import orjson
from psycopg import sql
from psycopg.rows import dict_row

from awa.core.db import run
from awa.core.db.errors import mapped_errors
from awa.core.db.loaders import load_json
from awa.core.db.reading import bounded
from awa.core.db.run import Connection, Row
from awa.core.errors import AwaError, invalid_field
from awa.core.fleet.gather import Databases, gather, named_errors
from awa.core.formats.files import written
from awa.core.formats.tables import CSV, NDJSON, Format, with_stored_digits
from awa.core.json import with_long_integers
from awa.core.query import operations
from awa.core.query.advising import listed_jobs, near_matches, remarks
from awa.core.query.filter import JobFilter
from awa.core.query.finding import suspects
from awa.core.query.finding.walk import NARROW_HINT
from awa.core.query.prefilter import compile_prefilter
from awa.core.query.redaction.masking import MASKED, Mask, hidden_in_output
from awa.core.query.redaction.shown import KEYS, shown
from awa.core.query.sql import Predicate, compile_filter
from awa.core.support.batch_size import AdaptiveBatchSize
from awa.toolkit import selection

COLUMNS: Final = (
    *("id", "kind", "queue", "state", "priority", "attempt", "max_attempts", "args", "tags"),
    *("metadata", "errors", "run_at", "created_at", "attempted_at", "finalized_at"),
    *("ordering_key", "unique_opts", "concurrency_key", "concurrency_limit"),
)
FORMATS: Final = {form.suffix: form for form in (NDJSON, CSV)}
PAGE_MAX_BYTES: Final = 16 * 1024 * 1024
PAGE_MAX_MS: Final = 30_000
PAGE_TARGET_S: Final = 0.25
RANGE_FIRST_ROWS: Final = 4_000
RANGE_MIN_ROWS: Final = 500
RANGE_MAX_ROWS: Final = 100_000
RANGE_GROWTH_MAX: Final = 4.0
# If more rows of a range pass the prefilter, reading all is faster than looking up each.
SUSPECTS_MAX_SHARE: Final = 0.1
INCOMPLETE: Final = b"\r\nThe export failed here, so this file is incomplete.\r\n"
# The end of a line that is held back until more is known. JSON without it is invalid.
_END_BYTES: Final = 2
_DEEP_MIN_BYTES: Final = 500  # orjson writes over 250 levels, and each has two brackets
_IN_RANGE: Final = "job_id > %(after)s AND job_id <= %(upto)s"
_AMONG_IDS: Final = "job_id = ANY (%(f_ids)s::bigint[])"


async def export_to(
    databases: Databases, file: str | PathLike[str] | IO[bytes], filter: Any, format: str
) -> int:
    """Write the jobs of a filter or a search to a path or a binary file. Return their number."""
    job_filter = await selection.for_reading(databases, filter)
    export = await Export.begin(databases, job_filter, format_named(format))
    remarks.log(export.warnings)
    with (
        written(fspath(file), "file")
        if isinstance(file, str | PathLike)
        else nullcontext(file) as stream
    ):
        async for block in export.blocks():
            await asyncio.to_thread(stream.write, block)
    if isinstance(filter, str):
        remarks.log(await about_export(export, job_filter))
    return export.jobs


async def about_export(export: Export, job_filter: JobFilter) -> list[str]:
    """Return remarks about the search of a finished export."""
    if export.jobs and not (job_filter.reads_args or job_filter.tags_none or job_filter.exclude):
        return remarks.about_spelling(job_filter)
    return await remarks.about(export.databases, export.job_filter)


def format_named(name: str) -> Format:
    """Return a format. Raises ValidationError."""
    if name not in FORMATS:
        raise invalid_field("format", f"expected {' or '.join(FORMATS)}, got {name!r}")
    return FORMATS[name]


@dataclass(slots=True)
class Export:
    """An export that has been checked. `jobs` counts those that were read so far."""

    databases: Databases
    job_filter: JobFilter
    last_ids: dict[str, int]
    form: Format
    mask: Mask
    warnings: list[str]
    """Remarks about the filter's list, such as the values without a job."""
    missing: list[str]
    jobs: int = field(default=0, init=False)
    _edited: frozenset[int] = field(default=frozenset(), init=False)
    """The jobs of the current page whose keys may be made of a secret that an edit has removed."""

    @classmethod
    async def begin(
        cls,
        databases: Databases,
        job_filter: JobFilter,
        form: Format = NDJSON,
        mask: Mask | None = None,
    ) -> Self:
        """Check the filter, and that every database is there. Raises AwaError."""

        async def last_id(_: str, conn: Connection) -> int:
            await listed_jobs.check_list(conn, job_filter)
            for predicate in job_filter.predicates:
                await run.value(conn, "awa.json_predicate", {"text": predicate})
            return int(await run.value(conn, "jobs/export_last"))

        last_ids = await gather(databases, last_id)
        last_ids.check_all("nothing was exported; try again, or export each database by itself")
        settled = await near_matches.for_export(databases, job_filter)
        mask = mask or hidden_in_output.get()
        return cls(
            databases,
            settled.filter,
            last_ids.results,
            form,
            mask,
            settled.remarks,
            settled.missing,
        )

    async def blocks(self) -> AsyncIterator[bytes]:
        """Yield the file in parts. Only the last one ends with a whole line."""
        columns = [*COLUMNS, *(["database"] if any(self.last_ids) else [])]
        pending = self.form.head(columns)
        try:
            for name in self.last_ids:
                async for lines in self._pages(name):
                    block = lines
                    if self.form is not NDJSON or self.mask.names:
                        block = await asyncio.to_thread(self._converted, lines, columns)
                    yield pending + memoryview(block)[:-_END_BYTES]
                    pending = block[-_END_BYTES:]
        except AwaError:
            yield INCOMPLETE
            raise
        yield pending

    async def _pages(self, name: str) -> AsyncIterator[bytes]:
        """Yield the JSON lines of one database, without holding a connection."""
        ids = await self._ids(name)
        pace = AdaptiveBatchSize(
            PAGE_TARGET_S, RANGE_FIRST_ROWS, RANGE_MIN_ROWS, RANGE_MAX_ROWS, RANGE_GROWTH_MAX
        )
        after = 0
        while after < self.last_ids[name]:
            began_s = monotonic()
            rows = pace.next_rows()
            with named_errors(name):
                async with (
                    self.databases[name]() as conn,
                    bounded(conn, "a page of this export", NARROW_HINT, max_ms=PAGE_MAX_MS),
                ):
                    page = await self._page(conn, ids, after, rows, self.last_ids[name])
                    await operations.check_kept(conn, self.job_filter)
            after = page["after"]
            pace.took(rows, monotonic() - began_s)
            pace.cap(_fitting_rows(rows, page))
            if page["jobs"]:
                self.jobs += page["jobs"]
                end = b',"database":%b}\x1e' % orjson.dumps(name)
                lines = page["lines"].replace(b"}\x1e", end) if name else page["lines"]
                yield lines.replace(b"\n", b" ").replace(b"\r", b" ").replace(b"\x1e", b"\n")

    async def _ids(self, name: str) -> list[int] | None:
        """Return the only jobs of a database that can match, in order, or None if any can."""
        job_filter = self.job_filter
        if job_filter.operation_id is not None:
            with named_errors(name):
                async with self.databases[name]() as conn:
                    job_filter = await suspects.with_ids(conn, job_filter, any_number=True)
        return None if job_filter.ids is None else sorted(set(job_filter.ids))

    async def _page(
        self, conn: Connection, ids: list[int] | None, after: int, rows: int, last_id: int
    ) -> Row:
        places = suspects.tables_of(self.job_filter)
        params = {"after": after, "rows": rows, **{at: at in places for at in suspects.EVERYWHERE}}
        if ids is None:
            upto = min(await run.value(conn, "jobs/export_range", params) or last_id, last_id)
            ids = await self._suspects(conn, after, upto, ceil(rows * SUSPECTS_MAX_SHARE))
        else:
            first = bisect_right(ids, after)
            upto = min(ids[first + rows - 1], last_id) if first + rows < len(ids) else last_id
            ids = ids[first : first + rows]
        if ids == []:
            return {"jobs": 0, "lines": None, "is_whole": True, "after": upto}
        within = _IN_RANGE if ids is None else _AMONG_IDS
        predicate = compile_filter(self.job_filter.model_copy(update={"ids": ids}), reads_few=True)
        page = await _read(conn, predicate, within, {**params, "upto": upto})
        if self.mask.names:
            edited = await run.value(conn, "jobs/export_edited", {"after": after, "upto": upto})
            self._edited = frozenset(edited)
        return page | {"after": upto if page["is_whole"] else page["last_id"]}

    async def _suspects(
        self, conn: Connection, after: int, upto: int, most: int
    ) -> list[int] | None:
        """Return the jobs of a range that may match, or None if there are more than `most`."""
        prefilter = compile_prefilter(self.job_filter)
        places = suspects.tables_of(self.job_filter)
        ids = await suspects.in_range(
            conn, prefilter, after + 1, upto + 1, places=places, limit=most + 1
        )
        return ids if len(ids) <= most else None

    def _converted(self, lines: bytes, columns: Sequence[str]) -> bytes:
        texts = lines.split(b"\n")[:-1]
        jobs = [_parsed(text, self.mask) for text in texts]
        masked = [
            job | {name: job[name] and MASKED for name in KEYS}
            if job["id"] in self._edited
            else job
            for job in shown(jobs, self.mask)
        ]
        if self.form is not NDJSON:
            return self.form.rows(masked, columns)
        # Jobs without secrets stay as they are stored, with all digits of their numbers.
        return b"".join(
            (text if masked_job == job else orjson.dumps(with_long_integers(masked_job))) + b"\n"
            for text, job, masked_job in zip(texts, jobs, masked, strict=True)
        )


async def _read(conn: Connection, predicate: Predicate, within: str, params: Row) -> Row:
    statement = run.statement("jobs/export_page").format(
        filter=predicate.sql, range=sql.SQL(within)
    )
    params = {**predicate.params, **params, "max_bytes": PAGE_MAX_BYTES}
    with mapped_errors():
        async with run.new_cursor(conn, statement, dict_row, binary=True) as cursor:
            # A prepared statement would be planned without the size of the range.
            await cursor.execute(statement, params, prepare=False)
            page: Row
            (page,) = await cursor.fetchall()
    return page


def _fitting_rows(rows: int, page: Row) -> float:
    """Return how long the next range may be, so that its page isn't cut off."""
    if not page["is_whole"]:
        return rows / RANGE_GROWTH_MAX
    return rows * PAGE_MAX_BYTES / (2 * len(page["lines"] or b" "))


def _parsed(text: bytes, mask: Mask) -> Row:
    """Parse a line. Arguments that are too deep to be written again stay as they are stored, or
    are hidden as a whole if they can't be searched for secrets.
    """
    job = load_json(text)
    if isinstance(job, dict) and (mask.names or len(text) < _DEEP_MIN_BYTES or _is_writable(job)):
        exact: Row = with_stored_digits(text, job)
        return exact
    # Only the arguments are `json`. The other fields have a space after each comma.
    head, _, rest = text.partition(b',"args":')
    args, _, tail = rest.rpartition(b',"tags":')
    if not isinstance(job := load_json(line := b'%b,"tags":%b' % (head, tail)), dict):
        job_id, _, _ = text.removeprefix(b'{"id":').partition(b",")  # the first field of each line
        raise AwaError(
            f"job {job_id.decode()} is nested too deeply for this export",
            hint="export it as JSON lines with the command line",
        )
    exact = with_stored_digits(line, job)
    stored = args.decode(errors="replace").strip() if mask.names else orjson.Fragment(args)
    return {**dict.fromkeys(COLUMNS), **exact, "args": stored}


def _is_writable(job: Row) -> bool:
    try:
        orjson.dumps(with_long_integers(job))
    except orjson.JSONEncodeError:
        return False
    return True
