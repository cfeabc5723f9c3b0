"""Read queues with their depth, their outlook and their workers."""

from collections.abc import Callable, Collection, Sequence
from datetime import datetime
from typing import Any, Final, cast

from awa.core.checks import PAGE_DEFAULT_ROWS, check_page, check_queue
from awa.core.db import run
from awa.core.db.reading import Query, bounded, clock_query, run_queries, run_query
from awa.core.db.run import Connection, Row
from awa.core.engine.maintaining import maintenance_tasks
from awa.core.engine.observing import statistics
from awa.core.engine.working import runtimes
from awa.core.paging import BY_NAME
from awa.core.query.finding import count, sample
from awa.core.query.finding.sample import Counts
from awa.core.query.redaction.stored_filters import mask_filters
from awa.core.units.formatting import STATES, ZERO, Bound, Count
from awa.queues import service
from awa.queues.backlog import Backlog, backlog_query, whole_backlog
from awa.queues.outlook import Outlook, Place, of_job, outlooks
from awa.queues.service import QueueSettings

SEARCH_MAX_CHARS: Final = 200
ELSEWHERE_LEAST: Final = 1_000
RUNTIMES_MAX_ROWS: Final = 100
OPERATIONS_MAX_ROWS: Final = 10
OPERATIONS_SCAN_MAX_ROWS: Final = 500


class Queue(QueueSettings, Outlook):
    """A queue with its jobs, rates and workers."""

    depth: Counts
    by_priority: dict[int, Count]
    waiting_for_key: Count
    blocked: Count
    held: Count
    oldest_available_at: datetime | None
    oldest_available_age_s: float | None


class QueueDetail(Queue):
    """A queue with its workers, recent operations and last hour."""

    runtimes: list[Row]
    operations: list[Row]
    unknown_kinds: list[Row]
    series: list[Row]


class QueueStatus(QueueSettings, Outlook):
    """The facts that decide when the jobs of a queue start."""


async def page(
    conn: Connection,
    *,
    limit: int = PAGE_DEFAULT_ROWS,
    cursor: str | None = None,
    search: str | None = None,
    without: Collection[str] = (),
    bytewise: bool = False,
) -> tuple[list[Queue], str | None]:
    """Return queues by name, and the cursor of the next page. `search` is a part of the name, in
    any case.
    """
    check_page(limit)
    async with bounded(conn, "listing queues", "use a smaller limit"):
        after = BY_NAME.decode(cursor)
        names = await _names(
            conn, limit + 1, after=after, search=search, without=without, bytewise=bytewise
        )
        rows, following = BY_NAME.page(names, limit, lambda row: row["queue"])
        return await _filled(conn, rows), following


async def detail(conn: Connection, queue: str) -> QueueDetail:
    """Return a queue. Raises NotFound."""
    check_queue(queue)
    async with bounded(conn, f"reading queue {queue!r}", "try again in a moment"):
        named = await service.existing(conn, queue, await _names(conn, 1, names=[queue]))
        looked = {"looked_max": OPERATIONS_SCAN_MAX_ROWS, "max_rows": OPERATIONS_MAX_ROWS}
        queries: dict[str, Query[Any]] = {
            "operations": Query("queues/queue_operations", {"queue": queue, **looked}, list),
            "noted": statistics.notes("queue", queue),
            "unknown_kinds": maintenance_tasks.unknown_kinds_query(),
            "now": clock_query(),
        }
        (row,) = await _filled(conn, named)
        results = await run_queries(conn, queries)
        serving, _ = await runtimes.page(conn, limit=RUNTIMES_MAX_ROWS, queue=queue)
    series = statistics.series(results["noted"], results["now"])
    unknown = [entry for entry in results["unknown_kinds"] if entry.pop("queue") == queue]
    return {
        **row,
        "runtimes": [
            {**runtime, "slots": runtime["queues"].get(queue, runtime["all_queues_slots"])}
            for runtime in serving
        ],
        "operations": mask_filters(results["operations"]),
        "unknown_kinds": unknown,
        "series": series,
    }


async def status(conn: Connection, queue: str, job_id: int) -> tuple[QueueStatus, Place] | None:
    """Return the status of a queue and the place of one of its jobs, or None if it doesn't exist.

    Raises TooSlow.
    """
    async with bounded(conn, "counting the jobs ahead", "try again in a moment"):
        for row in await _names(conn, 1, names=[queue]):
            lanes = await run_query(conn, backlog_query([queue]))
            waiting = await whole_backlog(conn, [queue], lanes)
            outlook, place = await of_job(conn, queue, waiting.get(queue, Backlog()), job_id)
            return {**row, **outlook}, place
    return None


async def _names(
    conn: Connection,
    max_rows: int,
    *,
    after: str | None = None,
    search: str | None = None,
    bytewise: bool = False,
    names: Sequence[str] | None = None,
    without: Collection[str] = (),
) -> list[QueueSettings]:
    name_part = (search or "").strip().lower()[:SEARCH_MAX_CHARS].replace("\x00", "")
    params = {
        "after": after,
        "bytewise": bytewise,
        "search": name_part or None,
        "names": None if names is None else list(names),
        "without": list(without),
        "max_rows": max_rows,
    }
    return cast("list[QueueSettings]", await run.rows(conn, "queues/queue_names", params))


async def _filled(conn: Connection, rows: list[QueueSettings]) -> list[Queue]:
    """Add all counts to the rows."""
    names = [row["queue"] for row in rows]
    if not names:
        return []
    at_most = max(ELSEWHERE_LEAST, count.AT_MOST_JOBS // len(names))
    queries: dict[str, Query[Any]] = {
        "lanes": backlog_query(names),
        "elsewhere": _counts_outside_lanes(names, at_most),
        "running": _running(),
        "completed": _completed(names),
        "now": clock_query(),
    }
    results = await run_queries(conn, queries)
    waiting = await whole_backlog(conn, names, results["lanes"])
    waiting = {name: waiting.get(name, Backlog()) for name in names}
    outlook = await outlooks(conn, waiting)
    counted: dict[str, Counts] = results["elsewhere"]
    large = sample.in_queues(name for name in names if sample.stopped(counted[name]))
    rest = await count.sample_rest(conn, counted.values(), large, by="queue", at_most=at_most)

    def filled(row: QueueSettings, name: str) -> Queue:
        here = waiting[name]
        depth = rest.estimates(counted[name], name) | {
            "available": here.total,
            "running": results["running"](name),
            "completed": Count(results["completed"].get(name, 0), "about"),
        }
        return {
            **row,
            "depth": {str(state): depth[state] for state in STATES},
            "by_priority": {n: here.by_priority.get(n, ZERO) for n in range(1, 5)},
            "waiting_for_key": here.parked,
            "blocked": here.blocked,
            "held": here.held,
            "oldest_available_at": here.oldest,
            "oldest_available_age_s": here.age_s(results["now"]) if here.oldest else None,
            **outlook[name],
        }

    return list(map(filled, rows, names, strict=True))


def _counts_outside_lanes(names: list[str], at_most: int) -> Query[dict[str, Counts]]:
    def convert(rows: list[Row]) -> dict[str, Counts]:
        return {
            row["queue"]: count.up_to(at_most, row["deferred_looked"], "deferred", row)
            | count.up_to(at_most, row["finished_looked"], "finished", row)
            for row in rows
        }

    return Query("queues/queue_elsewhere", {"queues": names, "looked_max": at_most + 1}, convert)


def _running() -> Query[Callable[[str], Count]]:
    def convert(rows: list[Row]) -> Callable[[str], Count]:
        running: dict[str, int] = {}
        for row in rows:
            running[row["queue"]] = running.get(row["queue"], 0) + row["jobs"]
        looked = rows[0]["looked"] if rows else 0
        bound: Bound = "exact" if looked < runtimes.RUNNING_SCAN_MAX_ROWS else "at_least"
        return lambda name: Count(running.get(name, 0), bound)

    params = {"runtimes": None, "looked_max": runtimes.RUNNING_SCAN_MAX_ROWS}
    return Query("engine/running", params, convert)


def _completed(names: list[str]) -> Query[dict[str, int]]:
    params = {"scope": "queue", "names": names}
    return Query("query/totals", params, lambda rows: {row["name"]: row["jobs"] for row in rows})
