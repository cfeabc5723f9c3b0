"""Scan the backlog once, in pages, and store the matching jobs as the operation's items.

The start of the scan fixes what it can see: the highest job id (`scan_bound`), and a snapshot
(`seen`). After a crash, it continues from the stored cursor. A job that is found twice is stored
once. If the operation has confirmed jobs, other matching jobs are only counted.

A scan is a series of *phases*, which the kind's `JobSource` chooses for the filter. The cursor has
the current phase and a position in it. A page *walks* rows, and *lists* the matching jobs as items.

Jobs may move during the scan. A waiting job may be in `deferred_jobs` (`deferred`), and then passes
through three places of its lane: not yet reached by claims (`window`), late (`late`), and pending
(`owed`). The scan visits them in this order, so no job escapes. `window` also lists the jobs that
are pending already, such as a held flood. So if it meets no late job, the other two are skipped.
Jobs that enter a lane during the scan belong to transactions that `seen` doesn't show; the next
phase, `since`, finds them.

A rule may take a job out of its lane after the deferred jobs were listed. If one was in force, the
phase `ruled` looks up the jobs that rules have held.

Some operations also list ended jobs (`ended`), or running ones (`running`). A job that fails and
retries goes round in a circle, which no order of phases covers. So the phase `started` looks up all
jobs that have moved during the scan.

A filter with ids or an operation needs only the phase `ids`, which looks up these jobs. A few
confirmed jobs in a large backlog are looked up too: see `scan_confirmed`.

An undo has a single phase, `undone`, which lists the items that the other operation has
changed. Kinds that select completed jobs read all places at once, by job id (`stored`). An
erasure has two more phases: see `traces`. A kind that compares the matching jobs with each other
has to see all of them at once, and lists them in one statement (`compared`).

If the filter has a list of values, the phase `unmatched` reports the values without an item. A
cancellation and its undo end with the phase `cancelled_again`.
"""

from bisect import bisect_right
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, replace
from typing import Any, Final

from psycopg import sql

from awa.batch.operation import BatchOperation
from awa.batch.request import unchecked
from awa.batch.request.candidates import matching, unless_skipped
from awa.batch.request.consequences.change import Change
from awa.batch.request.plan import ParsedOperation
from awa.batch.run import cancelled_again, erase_traces, scan_confirmed, sequential_order, unmatched
from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.query.fields import FIELDS
from awa.core.query.filter import JobFilter, is_by_id
from awa.core.query.finding import suspects
from awa.core.query.prefilter import compile_prefilter
from awa.core.query.sql import Predicate, compile_filter
from awa.core.states import JobState

IDS_PAGE_ROWS: Final = 1_000
UNSTEADY_WALK_ROWS: Final = 20_000
PAGE_LANES: Final = 500
COMPARE_MAX_MS: Final = 60_000
SORTED_LANE_ROWS_MAX: Final = 100_000
PLACES: Final = {
    "deferred": sql.Identifier("awa", "deferred_places"),
    "running": sql.Identifier("awa", "running_jobs"),
    "ended": sql.Identifier("awa", "finished_places"),
}
# These phases see jobs again that an earlier one has counted.
REPEATING_PHASES: Final = frozenset({"owed", "since", "ruled", "started"})
# A job can leave older copies of its row in lanes, which a prefilter can't tell from the job. That
# makes no difference to these fields, which read neither the state nor the attempt.
_SAME_FOR_COPIES: Final = {
    name for name, field in FIELDS.items() if {"state", "attempt"}.isdisjoint(field.columns)
}

# The keys of the phases in this file. A missing position means the start of the phase.
#   phase, seen      the current phase, and the snapshot from the start of the scan
#   id               the last job id, in phases that walk by id
#   lane, seq, txid  the position, in phases that walk lanes
#   until            the snapshot from the start of `since`, which bounds that phase
#   whole_to         the position up to which `window` has missed no job, as a list
#   is_whole         `window` has missed no job
#   by_lanes         see `Scan._stored`
#   confirmed_id     see `scan_confirmed`
Cursor = dict[str, Any]


@dataclass(frozen=True, slots=True)
class ScannedPage:
    """The result of one page: rows read, items added, and the next position (None: the phase is
    over).
    """

    rows: int
    listed: int
    cursor: Cursor | None
    is_whole: bool = False
    """The phase `window` has ended, and has missed no job."""


def _search(
    operation: BatchOperation, parsed: ParsedOperation
) -> tuple[tuple[str, ...], Predicate]:
    """Return the phases and the condition of a scan.

    With `hold_jobs`, a job that was scheduled or retryable at the submission is found although it
    has become available.
    """
    job_filter = parsed.filter
    phases = parsed.spec.jobs.phases
    states = {job_filter.state} if job_filter.state else set(job_filter.states or ())
    omits_available = JobState.AVAILABLE in parsed.spec.states and JobState.AVAILABLE not in states
    names_deferred = JobState.SCHEDULED in states or JobState.RETRYABLE in states
    if not (operation.hold_jobs and omits_available and names_deferred):
        reads_few = parsed.spec.jobs.has_history or job_filter.operation_id is not None
        return phases(job_filter), compile_filter(job_filter, ids=False, reads_few=reads_few)
    # `recheck` lets available jobs match, and `was_deferred` drops those that already were so.
    wide = compile_filter(job_filter, recheck=True, ids=False)
    narrowed = sql.SQL(" AND ").join([wide.sql, run.statement("run/was_deferred")])
    predicate = replace(wide, sql=narrowed, params={**wide.params, "were": sorted(states)})
    return phases(job_filter.model_copy(update={"state": None})), predicate


def _prefilter(job_filter: JobFilter, *, with_copies: bool) -> Predicate:
    """Return the prefilter of the phase `stored`. An erasure also needs the older copies."""
    if with_copies:
        job_filter = job_filter.only(_SAME_FOR_COPIES).model_copy(
            update={"state": job_filter.state, "states": job_filter.states}
        )
    return compile_prefilter(job_filter, with_unchecked=True)


class Scan:
    """One transaction of a scan. The caller has locked the operation, and stores the cursor."""

    def __init__(
        self, conn: Connection, operation: BatchOperation, parsed: ParsedOperation
    ) -> None:
        self._conn = conn
        self._operation = operation
        self._filter = parsed.filter
        self._spec = parsed.spec
        self._sorted_ids = sorted(set(self._filter.ids or ()))
        self._listed = 0
        self._unconfirmed_in_page = 0  # set by `_list`
        self.later = 0
        """The matching jobs that were left out, because they aren't confirmed."""
        self.is_lookup = scan_confirmed.POSITION in operation.cursor
        """True if only the confirmed jobs are read."""
        self._phases, self._predicate = _search(operation, parsed)
        if not self.is_lookup:
            self._predicate = unchecked.noting(self._predicate, self._filter, self._spec.states)

    @property
    def left(self) -> int | None:
        """The number of jobs that may still be added, or None."""
        most = self._operation.max_jobs
        return None if most is None else most - (self._operation.total_matched or 0) - self._listed

    async def page(self, cursor: Cursor, rows: int) -> ScannedPage:
        """Read up to `rows` rows from the cursor on. Returns a cursor of None at the end, or after
        `max_jobs` jobs.
        """
        if cursor["phase"] == cancelled_again.PHASE:
            last = await cancelled_again.page(self._conn, self._operation, self._filter, cursor)
            return ScannedPage(0, 0, last)
        page = await self._listing_page(cursor, rows)
        if page.cursor is None:
            first = await cancelled_again.begin(self._conn, self._operation, self._spec)
            return replace(page, cursor=first and cursor | first)
        return page

    async def _listing_page(self, cursor: Cursor, rows: int) -> ScannedPage:
        if cursor["phase"] == unmatched.PHASE:
            next_cursor = await unmatched.page(
                self._conn, self._operation, self._filter, cursor, rows
            )
            has_walked = next_cursor and next_cursor["id"] != cursor["id"]
            return ScannedPage(rows if has_walked else 0, 0, next_cursor)
        if self.is_lookup:
            return await self._confirmed(cursor, min(rows, IDS_PAGE_ROWS))
        self._unconfirmed_in_page = 0
        walked = await self._walk(cursor, rows)
        if cursor["phase"] not in REPEATING_PHASES:
            self.later += self._unconfirmed_in_page
        self._listed += walked.listed
        if self.left == 0:
            # The limit may have left out the first job of a sequential key, but not later ones.
            await sequential_order.for_limit(self._conn, self._operation, self._spec, self._filter)
            following = None
        else:
            following = walked.cursor or await self._next_phase(cursor, walked)
        if following is None:  # all items are listed
            await unchecked.store_total(self._conn, self._operation.id, self._filter)
            following = await unmatched.begin(self._conn, self._operation, self._filter)
        return ScannedPage(walked.rows, walked.listed, following)

    async def _confirmed(self, cursor: Cursor, rows: int) -> ScannedPage:
        """Look up the next confirmed jobs, wherever they are now."""
        after = cursor[scan_confirmed.POSITION]
        params = {"id": self._operation.id, "after": after, "rows": rows}
        ids: list[int] = await run.value(self._conn, "run/confirmed_page", params)
        listed = await self._list_ids(ids) if ids else 0
        self._listed += listed
        position = {scan_confirmed.POSITION: max(ids, default=after)}
        if len(ids) == rows:
            return ScannedPage(rows, listed, cursor | position)
        following = await unmatched.begin(self._conn, self._operation, self._filter)
        if following is not None:
            following |= position | unmatched.ITEMS_FIRST
        return ScannedPage(len(ids), listed, following)

    async def _walk(self, cursor: Cursor, rows: int) -> ScannedPage:
        match cursor["phase"]:
            case "ids":
                return await self._given_ids(cursor, self._list_ids)
            case "ruled" | "started":
                return await self._moved(cursor)
            case "stored":
                return await self._stored(cursor, rows)
            case "compared":
                return await self._compared()
            case "mentions":
                await run.row(self._conn, "awa.erase_mentions", {"operation": self._operation.id})
                return ScannedPage(0, 0, None)
            case "edits":
                erasure = self._operation.id
                next_cursor = await erase_traces.erase_edits(
                    self._conn, erasure, self._filter, cursor, rows
                )
                is_full_page = next_cursor and next_cursor["after"]
                return ScannedPage(rows if is_full_page else 0, 0, next_cursor)
            case "deferred" | "running" | "ended" | "undone":
                return await self._in_id_order(cursor, rows)
            case "late" | "owed" if cursor.get("is_whole"):
                return ScannedPage(0, 0, None)
            case _:  # window, late, owed and since
                return await self._lanes(cursor, rows)

    async def _next_phase(self, cursor: Cursor, last_page: ScannedPage) -> Cursor | None:
        """Return the first cursor of the next phase, or None after the last phase."""
        phases = (*self._phases, "ruled") if "since" in self._phases else self._phases
        # A stored cursor can have a phase that this scan lacks. All phases then follow it.
        done = phases.index(cursor["phase"]) + 1 if cursor["phase"] in phases else 0
        following = phases[done:]
        if not following or (following[0] == "ruled" and not await self._held_ids(0)):
            return None
        begun = {"phase": following[0], "seen": cursor["seen"]}
        if last_page.is_whole or cursor.get("is_whole"):
            begun["is_whole"] = True
        if following[0] == "since":
            begun["until"] = await run.value(self._conn, "run/snapshot")
        return begun

    async def _next_ids(self, after: int) -> tuple[list[int], int | None]:
        """Return a page of the filter's ids or of its operation's jobs, and the next position."""
        if self._filter.ids is None:
            params = {"operation": self._filter.operation_id, "after": after, "rows": IDS_PAGE_ROWS}
            (row,) = await run.rows(self._conn, "run/operation_page", params)
            return row["ids"], row["last_id"]
        first = bisect_right(self._sorted_ids, after)
        page = self._sorted_ids[first : first + IDS_PAGE_ROWS]
        return page, max(page, default=None)

    async def _given_ids(
        self, cursor: Cursor, add: Callable[[list[int]], Awaitable[int]]
    ) -> ScannedPage:
        page, position = await self._next_ids(cursor.get("id", 0))
        if position is None:
            return ScannedPage(0, 0, None)
        listed = await add(page) if page else 0
        if listed < len(page) and self._filter.ids is not None:
            await unmatched.note_ids(self._conn, self._operation, self._filter, page)
        return ScannedPage(len(page), listed, cursor | {"id": position})

    async def _list_ids(self, ids: list[int]) -> int:
        return int((await self._list("run/scan_ids", {"ids": ids}))["listed"])

    async def _stored(self, cursor: Cursor, rows: int) -> ScannedPage:
        """List a page of jobs in any state, in the order of their ids.

        If the filter's queues have few rows in their lanes (`by_lanes`), the statement returns the
        page's ids. Otherwise it returns the end of a range, in which a prefilter finds candidates.
        """
        job_filter = self._filter
        after = cursor.get("id", 0)
        if is_by_id(job_filter):
            return await self._given_ids(cursor, self._list_stored)
        params = {
            "lane_rows_max": SORTED_LANE_ROWS_MAX if cursor.get("by_lanes", True) else 0,
            "after": after,
            "bound": self._operation.scan_bound,
            "rows": rows,
            "queues": job_filter.queues if job_filter.queue is None else [job_filter.queue],
        }
        (page,) = await run.rows(self._conn, "run/stored_page", params)
        ids = page["ids"]
        if page["walked"] and not page["by_lanes"]:
            prefilter = _prefilter(job_filter, with_copies=self._spec.erases_records)
            ids = await suspects.in_range(self._conn, prefilter, after + 1, page["last_id"] + 1)
        listed = await self._list_stored(ids) if ids else 0
        following = cursor | {"id": page["last_id"], "by_lanes": page["by_lanes"]}
        return ScannedPage(page["walked"], listed, following if page["walked"] == rows else None)

    async def _list_stored(self, ids: list[int]) -> int:
        """List the matching jobs among these, and return their number."""
        params = {"ids": ids, "states": sorted(self._spec.states)}
        scanned = await self._list("run/scan_stored", params)
        if "mentions" in self._phases:
            # An erasure also covers jobs that get no item: those of which only an older copy
            # matches (`leftovers`), and deleted jobs that the filter names by id alone.
            only_ids = erase_traces.conditions(self._filter) == {"ids"}
            unlisted = ids if only_ids and scanned["listed"] < len(ids) else scanned["leftovers"]
            await erase_traces.erase_copies(self._conn, self._operation.id, unlisted)
        return int(scanned["listed"])

    async def _compared(self) -> ScannedPage:
        """List the jobs that the comparison of the kind selects. Raises `TooSlow`."""
        ids = self._filter.ids
        jobs = matching(self._spec, self._filter)
        where = run.statement("run/in_scan").format(filter=self._predicate.sql)
        selected = self._spec.jobs.compared(
            jobs.jobs, unless_skipped(Change(self._spec, self._filter), where)
        )
        if ids is None:  # this reads the whole backlog, so allow sequential scans again
            await run.row(self._conn, "run/by_any_plan")
        async with jobs.reading(self._conn, COMPARE_MAX_MS, "nothing was changed"):
            params = {**self._spec.params(), "ids": ids}
            scanned = await self._list("run/scan_compared", params, places=selected)
        if ids is not None:
            await unmatched.note_ids(self._conn, self._operation, self._filter, self._sorted_ids)
        return ScannedPage(0, scanned["listed"], None)

    async def _moved(self, cursor: Cursor) -> ScannedPage:
        """Look up jobs that may have evaded the earlier phases, wherever they are now."""
        after = cursor.get("id", 0)
        if cursor["phase"] == "ruled":
            page = await self._held_ids(after)
            last_id = max(page, default=None)
        else:
            page, last_id = await self._unsteady_ids(after, cursor)
        listed = await self._list_ids(page) if page else 0
        return ScannedPage(len(page), listed, None if last_id is None else cursor | {"id": last_id})

    async def _unsteady_ids(self, after: int, cursor: Cursor) -> tuple[list[int], int | None]:
        """Return the next jobs that run, or are newly deferred or in a lane, and the position."""
        params = {
            "after": after,
            "bound": self._operation.scan_bound,
            "queue": self._filter.queue,
            "seen": cursor["seen"],
            "rows": IDS_PAGE_ROWS,
            "walk": UNSTEADY_WALK_ROWS,
        }
        (row,) = await run.rows(self._conn, "run/unsteady_ids", params)
        ids = row["ids"]
        return ids, ids[-1] if len(ids) == IDS_PAGE_ROWS else row["last_id"]

    async def _held_ids(self, after: int) -> list[int]:
        params = {"id": self._operation.id, "after": after, "rows": IDS_PAGE_ROWS}
        ids: list[int] = await run.value(self._conn, "run/held_ids", params)
        return ids

    async def _in_id_order(self, cursor: Cursor, rows: int) -> ScannedPage:
        """Walk by job id. A page with fewer than `rows` rows ends the phase."""
        is_deferred = cursor["phase"] == "deferred"
        params = {
            "after": cursor.get("id", 0),
            "queue": self._filter.queue,
            "rows": rows,
            "states": sorted(self._spec.states),
            "letters": None if is_deferred else self._spec.jobs.letters,
            # Available jobs can be parked, for example to wait for a concurrency key.
            "parked_only": is_deferred and self._filter.state is JobState.AVAILABLE,
            "undo_of": self._operation.undo_of,
        }
        if cursor["phase"] == "undone":
            scanned = await self._list("run/scan_undone", params)
        else:
            scanned = await self._list("run/scan_places", params, places=PLACES[cursor["phase"]])
        following = None if scanned["walked"] < rows else cursor | {"id": scanned["last_id"]}
        return ScannedPage(scanned["walked"], scanned["listed"], following)

    async def _lanes(self, cursor: Cursor, rows: int) -> ScannedPage:
        job_filter = self._filter
        params = {
            "queues": job_filter.queues if job_filter.queue is None else [job_filter.queue],
            "priority": job_filter.priority,
            "phase": cursor["phase"],
            "lanes": PAGE_LANES,
            "lane": cursor.get("lane", 0),
            "after": cursor.get("seq", 0),
            "upto": self._operation.scan_bound,
            "rows": rows,
            "after_txid": cursor.get("txid", "0"),
            "seen": cursor["seen"],
            "until": cursor.get("until", cursor["seen"]),
        }
        is_window = cursor["phase"] == "window"
        by_position = is_window or cursor["phase"] == "owed"
        scanned = await self._list(
            "run/scan_lanes",
            params,
            walk=run.statement("run/walk_positions" if by_position else "run/walk_transactions"),
            may_have_late=run.statement("run/may_have_late") if is_window else sql.SQL("NULL"),
        )
        position = scanned["position"]
        following = cursor | position if position else None
        is_whole = (
            is_window
            and cursor.get("whole_to", [0, 0]) == [params["lane"], params["after"]]
            and not scanned["may_have_late"]
        )
        if is_whole and following is not None:
            following["whole_to"] = [position["lane"], position["seq"]]
        return ScannedPage(scanned["walked"], scanned["listed"], following, is_whole)

    async def _list(
        self, name: str, params: Mapping[str, Any], **holes: sql.Composable
    ) -> dict[str, Any]:
        """Run a statement that adds the matching jobs. `holes` has the SQL for its own names."""
        takes_all = self._operation.confirmed is None
        confirmed = sql.SQL("true") if takes_all else run.statement("run/confirmed")
        statement = run.statement(name).format(
            filter=self._predicate.sql,
            jobs=self._spec.jobs.by_id,
            lane_rows=run.statement("run/lane_rows"),
            listing=run.statement("run/listing").format(confirmed=confirmed),
            **holes,
        )
        common = {
            "id": self._operation.id,
            "bound": self._operation.scan_bound,
            "left": self.left,
        }
        rows = await run.rows_of(
            self._conn, statement, {**common, **params, **self._predicate.params}
        )
        self._unconfirmed_in_page = rows[0]["later"]
        return rows[0]
