"""Runtimes: register them, record their heartbeats, and list them."""

import os
import socket
from collections.abc import Mapping, Sequence
from datetime import datetime
from functools import cache
from importlib.metadata import PackageNotFoundError, version
from typing import Any, Final, NamedTuple
from uuid import UUID

from psycopg.types.json import Jsonb

from awa.core.checks import PAGE_DEFAULT_ROWS, check_page
from awa.core.db import run
from awa.core.db.migrate import SCHEMA_VERSION
from awa.core.db.reading import Query, bounded, first, only, run_query
from awa.core.db.run import Connection, Row
from awa.core.engine.working.documents import documents
from awa.core.paging import BY_TIME

RUNNING_SCAN_MAX_ROWS: Final = 50_000
# A runtime is shown as stale after this time. By default, the leader declares it dead after twice
# as long.
STALE_AFTER_S: Final = 15.0
BLOCKED_WINDOW_S: Final = 300
STALLED_LOG: Final = "a log that nobody reads"


class WorkerProblems(NamedTuple):
    """The reasons that keep a runtime from running jobs."""

    lost_slots: int = 0
    """The number of handlers that are still running although their attempt has ended."""
    lost_kinds: tuple[str, ...] = ()
    """Their kinds."""
    blocked_s: float = 0.0
    """For how many of the last `BLOCKED_WINDOW_S` seconds the event loop was blocked."""
    blocked_by: str | None = None
    """The kind and the line that blocked it for longest, or `STALLED_LOG`."""
    abandoned_threads: int = 0
    """The number of calls in threads that outlive their attempts, and take up no slot."""
    abandoned_by: tuple[str, ...] = ()
    """A job and its line for each of their kinds."""
    is_retiring: bool = False
    """Its supervisor is replacing it, so it claims no more jobs and finishes the running ones."""
    replacement_waits: str | None = None
    """The reason why its supervisor can't replace it yet."""


async def page(
    conn: Connection,
    *,
    limit: int = PAGE_DEFAULT_ROWS,
    cursor: str | None = None,
    include_ended: bool = False,
    queue: str | None = None,
    stale_after_s: float = STALE_AFTER_S,
) -> tuple[list[Row], str | None]:
    """Return runtimes, newest first, and the cursor of the next page. `include_ended` adds ended
    ones.
    """
    check_page(limit)
    before_at, before_id = BY_TIME.decode(cursor) or (None, None)
    params = {
        "before_at": before_at,
        "before_id": before_id,
        "with_ended": include_ended,
        "queue": queue,
        "max_rows": limit + 1,
    }
    async with bounded(conn, "listing processes", "try again in a moment"):
        rows = await run.rows(conn, "engine/runtimes", params)
        runtimes, next_cursor = BY_TIME.page(
            rows, limit, lambda row: (row["started_at"], row["id"])
        )
        running, exact = await _running_jobs(conn, [row["id"] for row in runtimes], queue)
    for row in runtimes:
        row["stale"] = row["state"] == "alive" and row["heartbeat_age_s"] > stale_after_s
        row["holds"] = running.get(row["id"], 0)
        row["holds_exact"] = exact
    return runtimes, next_cursor


async def leader(conn: Connection) -> dict[str, Any] | None:
    """Return the maintenance leader, or None."""
    return await run_query(conn, leader_query())


def leader_query() -> Query[Row | None]:
    """Return the query for the maintenance leader."""
    return Query("engine/leader", {}, first)


def counts_query(stale_after_s: float) -> Query[Row]:
    """Return the query for the number of runtimes by role, and the queues that they serve."""
    return Query("monitoring/runtime_counts", {"stale_s": stale_after_s}, only)


async def _running_jobs(
    conn: Connection, ids: list[UUID], queue: str | None
) -> tuple[dict[UUID, int], bool]:
    params = {"runtimes": ids, "looked_max": RUNNING_SCAN_MAX_ROWS}
    running: dict[UUID, int] = {}
    scanned = 0
    for row in await run.rows(conn, "engine/running", params):
        if queue in (None, row["queue"]):
            running[row["runtime_id"]] = running.get(row["runtime_id"], 0) + row["jobs"]
        scanned = row["looked"]
    return running, scanned < RUNNING_SCAN_MAX_ROWS


class HeartbeatResult(NamedTuple):
    """The result of a heartbeat. If `alive` is false, drop everything. `lost` are positions owned
    by others now.
    """

    alive: bool
    db_now: datetime
    lost: list[int]


async def register(
    conn: Connection,
    runtime_id: UUID,
    roles: Sequence[str],
    queues: Mapping[str, int],
    version: str = "",
    *,
    app: str | None = None,
    schedules: Sequence[str] | None = None,
    on_failed: Sequence[str] | None = None,
    kinds: Sequence[str] | None = None,
    isolates: bool = False,
    release: str | None = None,
    releases_turns: bool = False,
    max_workers: int | None = None,
) -> datetime:
    """Register a runtime, and return the database's time.

    `schedules` are the names of the schedules that its program `app` declares, or None. `kinds`
    lists the kinds that it can run, and `on_failed` the kinds with such a hook. If it `isolates`
    the jobs that may kill it, its crash doesn't count as an attempt. If it `releases_turns`,
    concurrency keys and workflows wait for its handlers to stop. `max_workers` is the number of
    slots that its queues share.
    """
    db_now = await run.value(
        conn,
        "engine/register_runtime",
        {
            "id": runtime_id,
            "host": socket.gethostname(),
            "pid": os.getpid(),
            "version": version,
            "roles": sorted(roles),
            "queues": Jsonb(dict(queues)),
            "app": app,
            "schedules": None if schedules is None else list(schedules),
            "on_failed": None if on_failed is None else list(on_failed),
            "kinds": None if kinds is None else list(kinds),
            "isolates": isolates,
            "release": release,
            "releases_turns": releases_turns,
            "schema_version": SCHEMA_VERSION,
            "max_workers": max_workers,
        },
    )
    assert isinstance(db_now, datetime)
    return db_now


async def set_roles(conn: Connection, runtime_id: UUID, roles: Sequence[str]) -> None:
    """Change the roles of a registered runtime."""
    await run.count(conn, "engine/set_roles", {"id": runtime_id, "roles": sorted(roles)})


@cache
def installed_version() -> str:
    """Return the installed version, or "" for a source tree that isn't installed."""
    try:
        return version("awa-jobs")
    except PackageNotFoundError:
        return ""


async def heartbeat(
    conn: Connection,
    runtime_id: UUID,
    open_since: datetime | None,
    attempts: Sequence[tuple[int, int, int]] = (),
    *,
    progress: Sequence[dict[str, Any] | None] | None = None,
    metadata: Sequence[dict[str, Any] | None] | None = None,
    holds_no_others: bool = False,
    lock_ms: int | None = None,
) -> HeartbeatResult:
    """Record that a runtime is alive. `attempts` are (lane_id, claim_no, lane_seq) of its older
    open attempts.

    Everything that the runtime claimed before `open_since` must be closed, or be among the attempts
    given now or before. None keeps the old value. `progress` and changes of `metadata`, one per
    attempt, are stored with the jobs, however the attempts end. With `holds_no_others`, attempts
    that were only given before count as stranded. `lock_ms` limits each wait for a lock.
    """
    row = await run.row(
        conn,
        "awa.heartbeat" if lock_ms is None else "working/heartbeat_unless_locked",
        {
            "lock_ms": lock_ms,
            "runtime": runtime_id,
            "open_since": open_since,
            "lanes": [a[0] for a in attempts],
            "claim_nos": [a[1] for a in attempts],
            "seqs": [a[2] for a in attempts],
            "progress": documents(progress or ()),
            "metadata": documents(metadata or ()),
            "holds_no_others": holds_no_others,
        },
    )
    assert row is not None
    return HeartbeatResult(row["alive"], row["db_now"], row["lost"])


async def report_trouble(conn: Connection, runtime_id: UUID, trouble: WorkerProblems) -> None:
    """Record what keeps a runtime from running jobs."""
    arrays = {"lost_kinds": list(trouble.lost_kinds), "abandoned_by": list(trouble.abandoned_by)}
    await run.rows(conn, "engine/report_trouble", {"id": runtime_id, **trouble._asdict(), **arrays})


async def stop(conn: Connection, runtime_id: UUID) -> None:
    """Record that a runtime has ended."""
    await run.rows(conn, "engine/stop_runtime", {"id": runtime_id})
