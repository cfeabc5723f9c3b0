"""Find a page of jobs by walking back through their ids, in ranges, within a time limit.

A rare kind behind a million other jobs would make a single statement as slow as the backlog is
long. Each range is longer or shorter than the last, depending on how quick that was. Ranges are
measured in rows, because ids are unevenly distributed, and a job that was moved often has many
rows. If the time is up, the page ends early, and its cursor says where to continue.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from time import monotonic
from typing import Any, Final

from psycopg import sql

from awa.core.checks import JOB_ID_MAX, PAGE_DEFAULT_ROWS, check_page
from awa.core.db import run
from awa.core.db.run import Connection, Params, Row
from awa.core.engine import change as engine
from awa.core.engine.change import check_job_id
from awa.core.job import Job, job_from_row
from awa.core.query.filter import JobFilter
from awa.core.query.sql import Split, compile_filter
from awa.core.states import JobState

# How many claimed jobs a page may read to reach the waiting ones.
PASSED_MAX_JOBS: Final = 60_000
# Up to this number, all waiting jobs are read to find a page. With more, a page is probably among
# the newest.
FEW_WAITING_JOBS: Final = 120_000

EVERYWHERE: Final = ("lanes", "deferred", "finished")
# Where the jobs of each state are. Jobs in other states can be anywhere.
PLACES: Final[Mapping[JobState | None, tuple[str, ...]]] = {
    JobState.AVAILABLE: ("lanes", "deferred"),
    JobState.RUNNING: ("running",),
    JobState.WAITING_EXTERNAL: ("deferred",),
    JobState.COMPLETED: ("lanes", "finished"),
    JobState.SCHEDULED: ("deferred",),
    JobState.RETRYABLE: ("deferred",),
    JobState.FAILED: ("finished",),
    JobState.CANCELLED: ("finished",),
}

TRUE: Final = sql.SQL("true")


async def read_jobs(
    conn: Connection,
    predicate: sql.Composable,
    params: Params,
    *,
    limit: int,
    before_id: int | None = None,
    state: JobState | None = None,
) -> list[Row]:
    """Return a page of jobs, newest first. `predicate` refers to the alias j (see
    `awa.core.query.sql`).

    `state` is the one that the predicate requires, if any. Only the places of such jobs are read.
    """
    if state is JobState.AVAILABLE:
        found = await waiting_page(conn, predicate, params, limit=limit, before_id=before_id)
        if found is not None:
            return found.rows
    where = PLACES.get(state, EVERYWHERE)
    return await jobs_in_range(conn, where, predicate, params, limit=limit, before_id=before_id)


@dataclass(frozen=True, slots=True)
class Found:
    """Jobs found among the waiting ones. All matching jobs from `to_id` on have been examined.

    `waiting` is the number of matching jobs in lanes.
    """

    rows: list[Row]
    to_id: int
    waiting: int


async def waiting_page(
    conn: Connection,
    predicate: sql.Composable,
    params: Params,
    *,
    limit: int,
    before_id: int | None = None,
    queues: list[str] | None = None,
    priority: int | None = None,
) -> Found | None:
    """Return the newest matching jobs in lanes by reading all of them, or None if there are too
    many.

    `queues` and `priority` are the parts of the predicate that limit the lanes.
    """
    statement = _page("query/waiting_page", predicate=predicate)
    more = {
        "before_id": before_id,
        "max_rows": limit,
        "jobs": FEW_WAITING_JOBS,
        "lane_queues": queues,
        "lane_priority": priority,
    }
    rows = await run.rows_of(conn, statement, {**params, **more})
    (looked,) = {row.pop("looked") for row in rows}
    return None if looked > FEW_WAITING_JOBS else _found(rows, 1)


async def page_down_to_waiting(
    conn: Connection,
    predicate: sql.Composable,
    params: Params,
    *,
    places: sql.Composable,
    raw: sql.Composable,
    limit: int,
    before_id: int | None = None,
    reads_args: bool = False,
) -> Found | None:
    """Return the newest matching jobs, down to the oldest waiting one. None if there are too many,
    or none waits.

    `places` is the part of the predicate that depends only on the lane, `raw` the part for rows in
    lanes.
    `params` contains the parameters of all parts.
    """
    statement = _page("query/page_down_to_waiting", predicate=predicate, places=places, raw=raw)
    more = {
        "before_id": before_id,
        "max_rows": limit,
        "jobs": FEW_PARSED_JOBS if reads_args else FEW_WAITING_JOBS,
        "count_first": reads_args,
        "passed_max": PASSED_MAX_JOBS,
    }
    rows = await run.rows_of(conn, statement, {**params, **more})
    (to_id,) = {row.pop("to_id") for row in rows}
    return None if to_id is None else _found(rows, to_id)


def _page(name: str, **parts: sql.Composable) -> sql.Composed:
    return run.statement(name).format(columns=run.statement("query/listed_columns"), **parts)


def _found(rows: list[Row], to_id: int) -> Found:
    (waiting,) = {row.pop("waiting") for row in rows}
    return Found([row for row in rows if row["id"] is not None], to_id, waiting)


async def jobs_in_range(
    conn: Connection,
    where: Sequence[str],
    predicate: sql.Composable,
    params: Params,
    *,
    limit: int,
    before_id: int | None = None,
    from_id: int = 0,
) -> list[Row]:
    """Return the newest jobs of these places with ids from `from_id` to below `before_id`."""
    pages = [run.statement(f"query/places_{name}").format(predicate=predicate) for name in where]
    statement = _page("query/list_jobs", places=sql.SQL("\nUNION ALL\n").join(pages))
    more = {"before_id": before_id, "from_id": from_id, "max_rows": limit}
    return await run.rows_of(conn, statement, {**params, **more})


async def next_range(
    conn: Connection, where: Sequence[str], before_id: int | None, rows: int
) -> tuple[int, int]:
    """Return the highest id below `before_id` in these places, and the id that is `rows` rows
    further down.

    Both are 0 if there is no job. The second is 1 if there are fewer rows.
    """
    params = {name: name in where for name in EVERYWHERE}
    found = await run.row(
        conn, "query/next_stretch", {**params, "before_id": before_id, "rows": rows}
    )
    assert found is not None
    newest = int(found["newest"] or 0)
    return newest, int(found["least"] or min(1, newest))


async def newest_passed(
    conn: Connection, of_lane: sql.Composable = TRUE, params: Params | None = None
) -> int | None:
    """Return an id above which no job is before its lane's cursor, or None if nothing was
    claimed.
    """
    statement = run.statement("query/newest_passed").format(places=of_lane)
    (found,) = await run.rows_of(conn, statement, params or {})
    return None if found["newest"] is None else int(found["newest"])


# The time limit of a page.
WALK_BUDGET_S: Final = 0.1
# Users who continue a search prefer a wait to another empty page.
CONTINUED_FACTOR: Final = 10
RANGE_FIRST_ROWS: Final = 4_000
RANGE_MIN_ROWS: Final = 500
RANGE_MAX_ROWS: Final = 250_000
# A range is at most this many times as long as the last one, and must fit into the remaining time.
RANGE_GROWTH_MAX: Final = 4.0
# Number of the newest jobs that are searched before anything expensive.
NEWEST_FEW_ROWS: Final = 1_000
# Lower, because filters on arguments have to parse them.
FEW_PARSED_JOBS: Final = 20_000
NARROW_HINT: Final = "narrow the filter further, for example by queue, state or priority"


class Walk:
    """A search from the id `below` downwards, until `wanted` jobs are found or the time is up."""

    def __init__(
        self,
        conn: Connection,
        given: JobFilter,
        wanted: int,
        below: int,
    ) -> None:
        self.rows: list[Row] = []
        # All jobs with this id or higher have been examined.
        self.below = below
        # The number of matching jobs in lanes, if it became known.
        self.waiting: int | None = None
        self._conn = conn
        self._given = given
        self._wanted = wanted
        self._budget_s = WALK_BUDGET_S * (1 if below == JOB_ID_MAX else CONTINUED_FACTOR)
        self._split = Split.of(given)
        self._predicate = compile_filter(given)

    async def go(self) -> None:
        """Search the places where such jobs can be."""
        where = PLACES.get(self._given.state, EVERYWHERE)
        if self._given.ids is not None or engine.WHOLE.issuperset(where):
            await self._stretch(where)
        elif self._given.state is JobState.AVAILABLE:
            await self._available(where)
        elif self._given.state is JobState.COMPLETED:
            await self._completed()
        elif self._given.state is None and self._given.given():
            await self._selected()
        else:
            await self._back(where, self._budget_s)

    async def _selected(self) -> None:
        """Search jobs in any state: the newest, then down to the waiting ones, then by id."""
        until_s = monotonic() + self._budget_s
        await self._stretch(EVERYWHERE, await self._next(EVERYWHERE, NEWEST_FEW_ROWS) or 1)
        if len(self.rows) >= self._wanted or self.below == 1:
            return
        found = await page_down_to_waiting(
            self._conn,
            self._predicate.sql,
            {**self._predicate.params, **self._split.params},
            places=self._split.places.sql,
            raw=self._split.raw.sql,
            limit=self._wanted - len(self.rows),
            before_id=self.below,
            reads_args=self._given.reads_args,
        )
        if found is not None:
            self._take(found)
        if found is None or monotonic() < until_s:
            await self._back(EVERYWHERE, until_s - monotonic())

    async def _available(self, where: tuple[str, ...]) -> None:
        """Read all of a small backlog. In a large one, a page is probably among the newest jobs."""
        found = await waiting_page(
            self._conn,
            self._predicate.sql,
            self._predicate.params,
            limit=self._wanted - len(self.rows),
            before_id=self.below,
            queues=self._split.queues,
            priority=self._split.priority,
        )
        if found is None:
            await self._back(where, self._budget_s)
        else:
            self._take(found)

    def _take(self, found: Found) -> None:
        self.rows += found.rows
        self.below = found.to_id
        self.waiting = found.waiting

    async def _completed(self) -> None:
        """Search completed jobs. Jobs ahead of their lane's cursor can't be completed."""
        places = self._split.places
        passed = await newest_passed(self._conn, places.sql, places.params)
        if await self._back(("finished",), self._budget_s / 2, down_to=(passed or 0) + 1):
            await self._back(("lanes", "finished"), self._budget_s)

    async def _back(self, where: tuple[str, ...], budget_s: float, *, down_to: int = 1) -> bool:
        """Search range by range. Returns False if the time was up before the page was full or
        `down_to` was reached.
        """
        rows = RANGE_FIRST_ROWS
        until_s = monotonic() + budget_s
        while len(self.rows) < self._wanted and self.below > down_to:
            began_s = monotonic()
            least = await self._next(where, rows)
            if self.below <= down_to:
                self.below = down_to
                return True
            await self._stretch(where, max(down_to, least))
            now_s = monotonic()
            if now_s > until_s:  # never before the first range, so that each page makes progress
                break
            rows = _next_length(rows, now_s - began_s, until_s - now_s)
        return len(self.rows) >= self._wanted or self.below <= down_to

    async def _next(self, where: tuple[str, ...], rows: int) -> int:
        """Continue at the next existing id. Returns how far down `rows` rows reach, or 0 without
        jobs.
        """
        newest, least = await next_range(self._conn, where, self.below, rows)
        self.below = newest + 1
        return least

    async def _stretch(self, where: tuple[str, ...], from_id: int = 1) -> None:
        """Add the matching jobs with ids from `from_id` to the current position."""
        self.rows += await jobs_in_range(
            self._conn,
            where,
            self._predicate.sql,
            self._predicate.params,
            limit=self._wanted - len(self.rows),
            before_id=self.below,
            from_id=from_id,
        )
        self.below = from_id


def _next_length(rows: int, took_s: float, left_s: float) -> int:
    """Return the length of the next range, based on the last range's speed and the time left."""
    growth = min(RANGE_GROWTH_MAX, left_s / max(took_s, 1e-6))
    return max(min(rows, RANGE_MIN_ROWS), min(RANGE_MAX_ROWS, round(rows * growth)))


async def list_jobs(
    conn: Connection,
    given: JobFilter,
    *,
    limit: int = PAGE_DEFAULT_ROWS,
    before_id: int | None = None,
) -> list[Job[Any]]:
    """Return a page of jobs, newest first. Pass the last id as `before_id` for the next page."""
    predicate = compile_filter(given)
    rows = await read_jobs(
        conn,
        predicate.sql,
        predicate.params,
        limit=check_page(limit),
        before_id=None if before_id is None else check_job_id(before_id, field="before_id"),
        state=given.state,
    )
    return [job_from_row(row) for row in rows]
