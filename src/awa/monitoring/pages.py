"""The console pages of the overview, kinds and runtimes."""

from collections import Counter
from collections.abc import Sequence
from difflib import get_close_matches
from typing import Any

from fastapi import APIRouter, Request, Response
from markupsafe import Markup

from awa import batch, rules, timeline
from awa.core.db import run
from awa.core.engine.working import runtimes
from awa.core.units import formatting
from awa.monitoring.api import overview
from awa.monitoring.diagnosing import crash_findings
from awa.monitoring.diagnosing.failure_findings import FAILURE_SHARE
from awa.monitoring.figures import kinds
from awa.monitoring.findings import in_numbers, report
from awa.monitoring.fleet import joined
from awa.toolkit.console import charts, failures
from awa.toolkit.console.history_card import history_card, range_of
from awa.toolkit.console.pages import PageRoute
from awa.toolkit.console.render import render
from awa.toolkit.console.sorting import page_rows
from awa.toolkit.http.access import Right, needs
from awa.toolkit.http.context import reading, served

router = APIRouter(route_class=PageRoute, include_in_schema=False)


@router.get("/kinds")
@needs(Right.READ)
async def kinds_page(request: Request, search: str = "", cursor: str | None = None) -> Response:
    """Show the kinds. `search` is a part of the name."""
    search = search.strip()
    span = range_of(request)
    async with reading(request) as conn:
        listing = await kinds.listing(
            conn, limit=page_rows(request), cursor=cursor, search=search or None, span=span
        )
        breaker_fits = await rules.breaker_fits(conn)
    return render(
        request,
        "monitoring/kinds.html",
        rows=[{**row, "totals": listing.totals[row["kind"]]} for row in listing.rows],
        span=span,
        run_s=listing.run_s,
        next_cursor=listing.next_cursor,
        sampled=listing.sampled,
        cursor=cursor,
        search_text=search,
        breaker_fits=breaker_fits,
        high_failure_share=FAILURE_SHARE,
    )


@router.get("/kind")
@needs(Right.READ)
async def kind_page(request: Request, name: str) -> Response:
    """Show a kind."""
    async with reading(request, search=True) as conn:
        kind = await kinds.detail(conn, name)
        in_force = await rules.in_force(conn, kind=name)
        breaker_fits = await rules.breaker_fits(conn)
    history = await history_card(request, timeline.marks, kind=name)
    return render(
        request,
        "monitoring/kind.html",
        kind=kind,
        rules=in_force,
        breaker_fits=breaker_fits,
        status=history.status,
        history=history,
        causes=await failures.recent_causes(request, kind=name),
        high_failure_share=FAILURE_SHARE,
    )


@router.get("/")
@needs(Right.READ)
async def overview_page(request: Request) -> Response:
    """Show the overview. Its parts are updated when the figures change."""
    stats = await overview(served(request))
    series = charts.since_known(stats["series"], "started_per_s", least=5)
    history = await history_card(request, timeline.marks)
    if served(request).members:
        return render(
            request,
            "monitoring/fleet.html",
            seen=stats | {"diagnosis": report(joined(stats["diagnosis"]["findings"]))},
            in_numbers=in_numbers,
            status=history.status,
            history=history,
            failed_attempts=failures.failed_attempts,
        )
    async with reading(request) as conn:
        breaker_fits = await rules.breaker_fits(conn)
        crashes = await crash_findings.count(conn)
        stale = {"stale_s": served(request).settings.stale_after_s}
        (workers,) = await run.rows(conn, "monitoring/runtime_counts", stale)
    # Grouping the failures counts the finished jobs too, so it follows the pace of that count.
    causes_keep_s = max(counts.keep_s for counts in served(request).finished_counts.values())
    return render(
        request,
        "monitoring/overview.html",
        seen=stats,
        in_numbers=in_numbers,
        breaker_fits=breaker_fits,
        crashes=crashes,
        similar_queues=lambda name: get_close_matches(name, workers["served"]),
        severity_of={finding.code: finding.severity for finding in stats["diagnosis"]["findings"]},
        operation_headline=batch.headline,
        waiting=stats["totals"]["available"],
        fullest=max((row["available"].jobs for row in stats["backlog"]), default=0),
        sparks={name: _spark(series, name) for name in ("started", "completed", "failed")},
        status=history.status,
        history=history,
        failing_per_s=failures.failed_attempts(stats["throughput"]),
        causes=await failures.recent_causes(request, keep_s=causes_keep_s),
    )


def _spark(series: Sequence[charts.Row], name: str) -> Markup:
    values = [minute[f"{name}_per_s"] for minute in series]
    if name == "failed":
        values = [failures.failed_attempts(minute) for minute in series]
    known = [value for value in values if value is not None]
    most = formatting.rate(max(known)) if known else "unknown"
    return charts.sparkline(
        values,
        label=f"{name} per second over the last {len(series)} minutes, at most {most}",
        colour="cbad" if name == "failed" else "c1",
    )


@router.get("/runtimes")
@needs(Right.READ)
async def runtimes_page(
    request: Request, ended: str | None = None, cursor: str | None = None
) -> Response:
    """Show the runtimes. `ended` includes those that have ended."""
    async with reading(request) as conn:
        rows, next_cursor = await runtimes.page(
            conn,
            limit=page_rows(request),
            cursor=cursor,
            include_ended=bool(ended),
            stale_after_s=served(request).settings.stale_after_s,
        )
        dead = await run.row(conn, "monitoring/dead_runtimes")
        paused = await run.rows(
            conn, "releases/paused", {"stale_s": served(request).settings.stale_after_s}
        )
    findings = (await overview(served(request)))["diagnosis"]["findings"]
    return render(
        request,
        "monitoring/runtimes.html",
        dead=dead,
        paused_releases={row["release"] for row in paused},
        rows=rows,
        next_cursor=next_cursor,
        cursor=cursor,
        ended=bool(ended),
        problems=[finding for finding in findings if finding.page == "runtimes"],
        versions=_versions(rows),
    )


def _versions(rows: list[dict[str, Any]]) -> list[tuple[str, int]]:
    """Return the versions of active runtimes, the most frequent first."""
    return Counter(
        row["version"] or "unknown" for row in rows if row["state"] == "alive"
    ).most_common()
