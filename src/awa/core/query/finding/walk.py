"""Find a page of jobs by walking back through their ids, in ranges, within a time limit.

A rare kind behind a million other jobs would make a single statement as slow as the backlog is
long. Each range is as long as the remaining time allows (see `awa.core.support.batch_size`). Ranges
are measured in rows, because ids are unevenly distributed, and a job that was moved often has many
rows. If the time is up, the page ends early, and its cursor says where to continue.

In each range, only the jobs that pass the prefilter are looked up (see `suspects.py`).
"""

import math
from collections.abc import Sequence
from time import monotonic
from typing import Any, Final

from psycopg import sql

from awa.core.checks import JOB_ID_MAX, check_page
from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.engine import change as engine
from awa.core.engine.change import check_job_id
from awa.core.job import Job, job_from_row
from awa.core.query.field import Trait
from awa.core.query.fields import fields_with
from awa.core.query.filter import JobFilter
from awa.core.query.finding import progress, suspects
from awa.core.query.finding.suspects import EVERYWHERE, PLACES
from awa.core.query.prefilter import compile_prefilter
from awa.core.query.redaction import copies
from awa.core.query.sql import LANE_FIELDS, RAW_FIELDS, Predicate, Split, compile_filter
from awa.core.states import JobState
from awa.core.support.batch_size import AdaptiveBatchSize

# How many claimed jobs a page may read to reach the waiting ones.
PASSED_MAX_JOBS: Final = 60_000
# Up to this number, all waiting jobs are read to find a page. With more, a page is probably among
# the newest.
FEW_WAITING_JOBS: Final = 120_000

# The time limit of a page.
WALK_BUDGET_S: Final = 0.1
# Users who continue a search prefer a wait to another empty page.
CONTINUED_FACTOR: Final = 10
# On a distant or overloaded server, the limit grows by the fixed cost of this many ranges, but at
# most by the time of a continued search.
FIXED_COST_RANGES: Final = 4
RANGE_FIRST_ROWS: Final = 4_000
RANGE_MIN_ROWS: Final = 500
RANGE_MAX_ROWS: Final = 250_000
# A range is at most this many times as long as the last one, and must fit into the remaining time.
RANGE_GROWTH_MAX: Final = 4.0
# While suspects fail to match, more of them are looked up at once.
SUSPECTS_GROWTH: Final = 8
SUSPECTS_MAX_ROWS: Final = 20_000
# Number of the newest jobs that are searched before anything expensive.
NEWEST_FEW_ROWS: Final = 1_000
NARROW_HINT: Final = "narrow the filter further, for example by queue, state or priority"
# `down_to_waiting` has no prefilter, so it is only for fields that are cheap without one.
_CHEAP_FIELDS: Final = (RAW_FIELDS | LANE_FIELDS | {"text"}) - fields_with(Trait.ARGS)


def _page(name: str, **parts: sql.Composable) -> sql.Composed:
    return run.statement(name).format(
        columns=run.statement("query/listed_columns"),
        waiting_columns=run.statement("query/waiting_columns"),
        **parts,
    )


def _listing(name: str, where: Sequence[str], predicate: Predicate) -> sql.Composed:
    pages = [
        run.statement("query/places_running" if place == "running" else name).format(
            place=sql.Identifier("awa", f"{place.removesuffix('s')}_places"),
            predicate=predicate.sql,
        )
        for place in where
    ]
    return _page("query/list_jobs", places=sql.SQL("\nUNION ALL\n").join(pages))


async def jobs_in_range(
    conn: Connection,
    where: Sequence[str],
    predicate: Predicate,
    prefilter: Predicate | None,
    *,
    limit: int,
    before_id: int,
    from_id: int,
) -> list[Row]:
    """Return the newest jobs of these places with ids from `from_id` to below `before_id`."""
    if prefilter is None:
        params = predicate.params | {"before_id": before_id, "from_id": from_id, "max_rows": limit}
        return await run.rows_of(conn, _listing("query/places", where, predicate), params)
    statement = _listing("query/places_of_suspects", where, predicate)
    jobs: list[Row] = []
    most = limit
    while len(jobs) < limit:
        ids = await suspects.in_range(conn, prefilter, from_id, before_id, places=where, limit=most)
        if ids:
            params = predicate.params | {"suspects": ids, "max_rows": limit - len(jobs)}
            jobs += await run.rows_of(conn, statement, params)
        if len(ids) < most:
            break
        before_id = ids[-1]
        most = min(most * SUSPECTS_GROWTH, SUSPECTS_MAX_ROWS)
    return jobs


async def next_range(
    conn: Connection, where: Sequence[str], before_id: int | None, rows: int
) -> tuple[int, int]:
    """Return the highest id below `before_id` in these places, and the id that is `rows` rows
    further down.

    Both are 0 if there is no job. The second is 1 if there are fewer rows.
    """
    below = JOB_ID_MAX if before_id is None else before_id
    params = {name: name in where for name in EVERYWHERE} | {"before_id": below, "rows": rows}
    (row,) = await run.rows(conn, "query/next_range", params)
    newest = int(row["newest"] or 0)
    return newest, int(row["least"] or min(1, newest))


async def newest_passed(conn: Connection, lanes: Predicate) -> int:
    """Return an id above which no job is before its lane's cursor, or 0 if nothing was claimed."""
    statement = run.statement("query/newest_passed").format(places=lanes.sql)
    (row,) = await run.rows_of(conn, statement, lanes.params)
    return int(row["newest"] or 0)


class Walk:
    """A search from the id `below` downwards, until `limit` jobs are found or the time is up."""

    def __init__(self, conn: Connection, job_filter: JobFilter, limit: int, below: int) -> None:
        self.rows: list[Row] = []
        # All jobs with this id or higher have been examined.
        self.below = below
        # The number of matching jobs in lanes, if it became known.
        self.waiting: int | None = None
        self._conn = conn
        self._filter = job_filter
        self._limit = limit
        # The jobs of a past period lie behind all later jobs, so a quick first page would be empty.
        goes_far_back = below != JOB_ID_MAX or job_filter.errored_at_lt is not None
        self._budget_s = WALK_BUDGET_S * (CONTINUED_FACTOR if goes_far_back else 1)
        self._split = Split.of(job_filter)
        self._predicate = compile_filter(
            job_filter, whole_rows=True, reads_few=job_filter.ids is None
        )
        self._where = PLACES.get(job_filter.implied_state, EVERYWHERE)
        self._has_few_jobs = job_filter.ids is not None or engine.WHOLE.issuperset(self._where)
        self._is_cheap = job_filter.given().keys() - {"state"} <= _CHEAP_FIELDS
        needs_prefilter = job_filter.given() and not self._has_few_jobs
        self._prefilter = compile_prefilter(job_filter) if needs_prefilter else None

    async def go(self) -> None:
        """Search the places where such jobs can be."""
        if self._has_few_jobs:
            await self._read_range(self._where)
        elif self._filter.state is JobState.COMPLETED:
            await self._completed()
        elif self._filter.state is None and self._prefilter and self._is_cheap:
            await self._in_any_state()
        elif not await self._small_backlog():
            await self._read_ranges(self._where, self._budget_s)

    async def go_to_the_end(self) -> None:
        """As `go`, without a time limit."""
        if await self._small_backlog():
            return
        if self._prefilter is None:
            await self._read_range(self._where)
        else:
            await self._read_ranges(self._where, math.inf)

    async def _in_any_state(self) -> None:
        """Search jobs in any state: the newest, then down to the waiting ones, then by id."""
        until_s = monotonic() + self._budget_s
        await self._read_range(EVERYWHERE, await self._skip_gap(EVERYWHERE, NEWEST_FEW_ROWS) or 1)
        if len(self.rows) >= self._limit or self.below == 1:
            return
        if not await self.down_to_waiting() or monotonic() < until_s:
            await self._read_ranges(EVERYWHERE, until_s - monotonic())

    async def down_to_waiting(self) -> bool:
        """Search down to the oldest waiting job. Returns False if too many wait, or none."""
        rows = await self._read_waiting(
            "query/page_down_to_waiting", jobs=FEW_WAITING_JOBS, passed_max=PASSED_MAX_JOBS
        )
        (to_id,) = {row.pop("to_id") for row in rows}
        if to_id is not None:
            self._take(rows, to_id)
        return to_id is not None

    async def _small_backlog(self) -> bool:
        """Search all jobs in lanes. Returns False if there are too many, or for another state."""
        if self._filter.state is not JobState.AVAILABLE:
            return False
        rows = await self._read_waiting("query/waiting_page", jobs=FEW_WAITING_JOBS)
        (looked,) = {row.pop("looked") for row in rows}
        if looked > FEW_WAITING_JOBS:
            return False
        self._take(rows, 1)
        return True

    async def _read_waiting(self, name: str, **limits: int) -> list[Row]:
        split = self._split
        predicate = compile_filter(self._filter, whole_rows=True)
        statement = _page(name, predicate=predicate.sql, places=split.places.sql, raw=split.raw.sql)
        page = {"before_id": self.below, "max_rows": self._limit - len(self.rows), **limits}
        return await run.rows_of(self._conn, statement, predicate.params | split.params | page)

    def _take(self, rows: list[Row], to_id: int) -> None:
        (self.waiting,) = {row.pop("waiting") for row in rows}
        self.rows += [row for row in rows if row["id"] is not None]
        self.below = to_id

    async def _completed(self) -> None:
        """Search completed jobs. Jobs ahead of their lane's cursor can't be completed."""
        passed = await newest_passed(self._conn, self._split.places)
        if await self._read_ranges(("finished",), self._budget_s / 2, down_to=passed + 1):
            await self._read_ranges(("lanes", "finished"), self._budget_s)

    async def _read_ranges(
        self, where: tuple[str, ...], budget_s: float, *, down_to: int = 1
    ) -> bool:
        """Search range by range. Returns False if the time was up before the page was full or
        `down_to` was reached.
        """
        pace = AdaptiveBatchSize(
            budget_s, RANGE_FIRST_ROWS, RANGE_MIN_ROWS, RANGE_MAX_ROWS, RANGE_GROWTH_MAX
        )
        until_s = monotonic() + budget_s
        while len(self.rows) < self._limit and self.below > down_to:
            began_s = monotonic()
            rows = pace.next_rows()
            least = await self._skip_gap(where, rows)
            if self.below <= down_to:
                self.below = down_to
                return True
            await self._read_range(where, max(down_to, least))
            progress.advance(rows)
            now_s = monotonic()
            pace.target_s = max(until_s - now_s, budget_s / RANGE_GROWTH_MAX)
            pace.took(rows, now_s - began_s)
            extra_s = math.inf if pace.wants_first_probe else FIXED_COST_RANGES * pace.fixed_s
            if now_s > until_s + min(extra_s, CONTINUED_FACTOR * WALK_BUDGET_S):
                break  # never before the first range, so that each page makes progress
        return len(self.rows) >= self._limit or self.below <= down_to

    async def _skip_gap(self, where: tuple[str, ...], rows: int) -> int:
        """Continue at the next existing id. Returns how far down `rows` rows reach, or 0 without
        jobs.
        """
        newest, least = await next_range(self._conn, where, self.below, rows)
        self.below = newest + 1
        return least

    async def _read_range(self, where: tuple[str, ...], from_id: int = 1) -> None:
        """Add the matching jobs with ids from `from_id` to the current position."""
        self.rows += await jobs_in_range(
            self._conn,
            where,
            self._predicate,
            self._prefilter,
            limit=self._limit - len(self.rows),
            before_id=self.below,
            from_id=from_id,
        )
        self.below = from_id


async def read_jobs(
    conn: Connection, job_filter: JobFilter, limit: int, before_id: int | None
) -> list[Row]:
    """Return a page of jobs, newest first. Pass the last id as `before_id` for the next page."""
    below = JOB_ID_MAX if before_id is None else check_job_id(before_id, field="before_id")
    walk = Walk(conn, await suspects.with_ids(conn, job_filter), check_page(limit), below)
    await walk.go_to_the_end()
    return walk.rows


async def list_jobs(
    conn: Connection, job_filter: JobFilter, *, limit: int, before_id: int | None = None
) -> list[Job[Any]]:
    """As `read_jobs`, with a `Job` for each row."""
    rows = await read_jobs(conn, job_filter, limit, before_id)
    await copies.hide_omitted(conn, rows)
    return [job_from_row(row) for row in rows]
