"""The HTTP API for health, metrics, kinds, runtimes and statistics."""

from contextlib import suppress
from functools import partial
from typing import Annotated, Any

from fastapi import APIRouter, Query, Request, Response
from prometheus_client import CONTENT_TYPE_LATEST, generate_latest
from pydantic import BaseModel, Field

from awa.core.checks import PAGE_DEFAULT_ROWS
from awa.core.db import catalog, disk, run
from awa.core.db.errors import DISK_FULL_HINT
from awa.core.db.migrate import check_schema
from awa.core.engine.working import runtimes
from awa.core.errors import AwaError, DatabaseError
from awa.core.telemetry.metrics import metrics_text, read_metrics, registry
from awa.monitoring import fleet, service
from awa.monitoring.figures import kinds
from awa.monitoring.figures.finished import FinishedCounts
from awa.toolkit.http.access import Right, needs
from awa.toolkit.http.context import ServerContext, reading, served, with_etag
from awa.toolkit.http.fleet import databases_of, problems_of, target_of
from awa.toolkit.http.openapi import (
    AUTHORIZED,
    COUNT,
    as_text,
    example,
    like,
    page_of,
    problems,
    shown,
)
from awa.toolkit.http.route import Cursor, GuardedRoute, Limit, NameCursor, Search, api_router
from awa.toolkit.http.shares import Use
from awa.toolkit.http.sse import MEDIA_TYPE, Event, EventStream
from awa.toolkit.http.watch import Topic

router = APIRouter(route_class=GuardedRoute, tags=["health"])
alive = APIRouter(route_class=GuardedRoute, tags=["health"])

_HINTS = {
    disk.FULL: DISK_FULL_HINT,
    disk.READ_ONLY: "awa doctor shows the cause",
}
_READY = {
    "status": "ready",
    "checks": {"database": "ok", "schema": "ok", "leader": "ok"},
    "schema_version": "0002_features",
}


@alive.get("/healthz", summary="Alive", responses=problems(422) | example({"status": "ok"}))
@needs(Right.OPEN)
async def healthz() -> dict[str, str]:
    """Return that the process responds, whatever the state of the database."""
    return {"status": "ok"}


@router.get("/readyz", summary="Ready", responses=problems(422, 503) | example(_READY))
@needs(Right.OPEN)
async def readyz(request: Request) -> dict[str, Any]:
    """Return whether the server can answer requests, and whether there is a maintenance leader.

    Returns 503 if the database is down or can't be written, or its schema doesn't fit. Without a
    leader, the server is ready. The server of a fleet is ready while any of its databases is.
    """
    context = served(request)
    if context.members:
        return await _fleet_ready(context)

    async def has_leader() -> bool:
        async with context.reading(Use.URGENT) as conn:
            await check_schema(conn)
            return await runtimes.leader(conn) is not None

    # Concurrent requests share one query, so they never take more than one connection.
    leader = await context.recent.get("ready", 0, has_leader)
    if cause := await _why_unwritable(context):
        raise DatabaseError(cause, hint=_HINTS[cause])
    checks = {"database": "ok", "schema": "ok", "leader": "ok" if leader else "none"}
    return {"status": "ready", "checks": checks, "schema_version": catalog.migrations()[-1][0]}


async def _why_unwritable(context: ServerContext) -> str | None:
    pool = await context.pool()
    borrow = partial(context.reading, Use.URGENT)

    async def check() -> str | None:
        async with borrow() as conn:
            only_reads = context.access.read_only or await run.value(conn, "db/is_reader")
        return await disk.why_unwritable(pool, borrow, only_reads=only_reads)

    return await context.recent.get("writable", 0, check)


async def _fleet_ready(context: ServerContext) -> dict[str, Any]:
    problems = await problems_of(context, _why_unwritable)
    if all(problems):
        raise DatabaseError("no database of the fleet is available")
    checks = {"databases": f"{problems.count(None)} of {len(problems)}"}
    return {"status": "ready", "checks": checks, "schema_version": catalog.migrations()[-1][0]}


kinds_router = api_router("/api/kinds", "kinds")

_KIND: dict[str, Any] = {
    "kind": "send_email",
    "counts": {"available": COUNT},
    "queues": ["email"],
    "ended_last_hour": 120000,
    "failed_last_hour": 240,
    "failure_share": 0.002,
    "pickup_p50_ms": 4.2,
    "pickup_p95_ms": 11.0,
    "run_p50_ms": 35.0,
    "run_p95_ms": 210.0,
}


@kinds_router.get("", summary="List", response_model=page_of("KindPage", _KIND, "Kinds, by name."))
@needs(Right.READ)
async def list_kinds(
    request: Request,
    limit: Limit = PAGE_DEFAULT_ROWS,
    cursor: NameCursor = None,
    search: Search = None,
) -> Response:
    """List kinds by name, with their jobs by state, failure rate and durations."""
    async with reading(request) as conn:
        items, next_cursor, *_ = await kinds.listing(
            conn, limit=limit, cursor=cursor, search=search
        )
    return with_etag(request, {"items": items, "next_cursor": next_cursor})


_EXAMPLE = """\
# HELP awa_batch_operations_active Operations that have not ended, by state
# TYPE awa_batch_operations_active gauge
awa_batch_operations_active{state="running"} 1.0
"""


@router.get(
    "/metrics",
    summary="Prometheus metrics",
    response_class=Response,
    responses=AUTHORIZED | as_text("text/plain", _EXAMPLE, "Prometheus's text format"),
)
@needs(Right.READ)
async def metrics(request: Request) -> Response:
    """Return the metrics of this process in Prometheus' text format."""
    if served(request).members:
        families = [*read_metrics(), *await fleet.read_gauges(target_of(request))]
        return Response(metrics_text(families), media_type=CONTENT_TYPE_LATEST)
    # Without the database, the counters of this process are still useful.
    with suppress(AwaError):
        async with reading(request) as conn:
            await service.update_gauges(conn)
    return Response(generate_latest(registry), media_type=CONTENT_TYPE_LATEST)


runtime_router = api_router("/api/runtime", "runtimes")

_ID = "6a1c7f5e-7a0e-4a35-8ad0-1c0b7a1f3f2b"
_RUNTIME: dict[str, Any] = {
    "id": _ID,
    "state": "alive",
    "host": "worker-3",
    "pid": 812,
    "version": "0.11.0",
    "release": "1.5.0",
    "roles": ["maintenance", "worker"],
    "queues": {"email": 50},
    "all_queues_slots": None,
    "except_queues": [],
    "started_at": "2026-06-01T08:00:00Z",
    "heartbeat_at": "2026-06-01T09:30:00Z",
    "heartbeat_age_s": 1.2,
    "ended_at": None,
    "lost_slots": 0,
    "lost_kinds": [],
    "blocked_s": 0.0,
    "blocked_by": None,
    "is_leader": True,
    "stale": False,
    "holds": 50,
    "holds_exact": True,
}
_LEADER: dict[str, Any] = {
    "id": _ID,
    "host": "worker-3",
    "pid": 812,
    "acquired_at": "2026-06-01T08:00:00Z",
    "fence": 7,
    "lease_left_s": 11.3,
}


class RuntimePage(BaseModel):
    """Worker and maintenance processes, newest first, and the maintenance leader."""

    model_config = shown({"items": [_RUNTIME], "next_cursor": None, "leader": _LEADER})

    items: list[dict[str, Any]]
    next_cursor: str | None
    leader: dict[str, Any] | None = Field(description="null if no maintenance leader is running")


@runtime_router.get("", summary="List", response_model=RuntimePage)
@needs(Right.READ)
async def list_runtimes(
    request: Request,
    *,
    include_ended: Annotated[bool, Query(description="include stopped and dead runtimes")] = False,
    limit: Limit = PAGE_DEFAULT_ROWS,
    cursor: Cursor = None,
) -> Response:
    """List workers and maintenance processes, newest first."""
    stale_after_s = served(request).settings.stale_after_s
    async with reading(request) as conn:
        items, next_cursor = await runtimes.page(
            conn,
            limit=limit,
            cursor=cursor,
            include_ended=include_ended,
            stale_after_s=stale_after_s,
        )
        leader = await runtimes.leader(conn)
    return with_etag(request, {"items": items, "next_cursor": next_cursor, "leader": leader})


# All pages and clients share one query per second.

CACHE_MAX_AGE_S = 1.0


async def overview(context: ServerContext) -> dict[str, Any]:
    """Return the live overview. Callers must not change it.

    It is at most `CACHE_MAX_AGE_S` old, except for large counts of finished jobs.
    """
    read = partial(_read_overview, context, context.finished_counts)
    return await context.recent.get("overview", CACHE_MAX_AGE_S, read)


async def _read_overview(
    context: ServerContext, finished: dict[str, FinishedCounts]
) -> dict[str, Any]:
    left_out: dict[str, str] = {}
    databases = databases_of(context, ServerContext.reading, left_out)
    stale_after_s = context.settings.stale_after_s
    return await fleet.overview(
        databases, context.name, left_out, stale_after_s=stale_after_s, finished=finished
    )


stats_router = api_router("/api/stats", "statistics")

_STATS_EXAMPLE: dict[str, Any] = {
    "at": "2026-06-01T09:30:00Z",
    "throughput": {
        "enqueued_per_s": 120.0,
        "started_per_s": 312.0,
        "completed_per_s": 310.0,
        "failed_per_s": 0.5,
        "retried_per_s": 1.5,
    },
    "statistics_age_s": 4.1,
    "series": [],
    "backlog": [{"queue": "email", "available": COUNT, "oldest_age_s": 12.5, "paused": False}],
    "totals": {"available": COUNT},
    "outlook": {"empty_in_s": 244.8, "growing": [], "stalled": ["reports"], "failing": []},
    "oldest_waiting": {"queue": "email", "age_s": 12.5, "at": "2026-06-01T09:29:47Z"},
    "pickup": {"p50_ms": 4.2, "p95_ms": 11.0, "p99_ms": 19.0, "jobs": 270000},
    "operations": [],
    "operations_held": None,
    "runtimes": {"alive": 3, "stale": 0, "workers": 3, "maintenance": 2},
    "leader": None,
    "ring": {},
    "diagnosis": {"severity": "ok", "summary": "No problems found", "findings": []},
}


@stats_router.get("", summary="Overview", **like(_STATS_EXAMPLE))
@needs(Right.READ)
async def show_overview(request: Request) -> Response:
    """Return throughput, backlog, latency, operations, processes, storage, and the diagnosis."""
    context = served(request)
    # Scripts check the effect of a change here, so they don't get kept counts.
    read = partial(_read_overview, context, finished={})
    return with_etag(request, await context.recent.get("stats", CACHE_MAX_AGE_S, read))


POLL_INTERVAL_S = 2.0
_EVENTS_EXAMPLE = """retry: 2000

event: overview
data: {"at":"2026-06-01T09:30:00Z","throughput":{"started_per_s":812.0}}
"""


@stats_router.get(
    "/events",
    summary="Live overview",
    response_class=Response,
    responses=problems(429)
    | as_text(MEDIA_TYPE, _EVENTS_EXAMPLE, "an endless stream of server-sent events"),
)
@needs(Right.READ)
async def watch_stats(request: Request) -> Response:
    """Send the overview as `overview` events, every two seconds."""
    context = served(request)
    topic: Topic[dict[str, Any]] = Topic("stats", lambda _: overview(context), POLL_INTERVAL_S)
    return EventStream(request, topic, lambda stats: [Event("overview", stats)])


ROUTERS = (router, kinds_router, runtime_router, stats_router)
