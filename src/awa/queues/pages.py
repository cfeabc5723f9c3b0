"""The console pages of queues."""

from collections.abc import Mapping
from typing import Any, Final

from fastapi import APIRouter, Request, Response

from awa import batch, rules, timeline
from awa.core.checks import check_queue
from awa.core.db.reading import clock
from awa.core.db.run import Connection
from awa.core.errors import Conflict, ValidationError
from awa.core.options import check_run_at
from awa.core.query.filter import JobFilter
from awa.core.query.finding import count as query
from awa.core.states import WAITING_STATES
from awa.core.units import formatting
from awa.core.units.formatting import Count, limit_words, rate_words, total
from awa.core.units.numbers import whole_number
from awa.core.units.rates import read_rate
from awa.core.warning_codes import Code, without
from awa.queues import fleet, read, service
from awa.queues.api import drain as drain_queue
from awa.queues.composition import composition
from awa.queues.service import queue_limits
from awa.queues.unused import unused_queues
from awa.toolkit.console import failures
from awa.toolkit.console.context import operation_url, queue_url, url_for
from awa.toolkit.console.history_card import history_card
from awa.toolkit.console.pages import PageRoute, go_back, go_to, is_confirmed, must_be_typed
from awa.toolkit.console.render import render
from awa.toolkit.console.shown import as_texts, edited, refuse_another_pause, refuse_overwriting
from awa.toolkit.console.sorting import page_rows
from awa.toolkit.http.access import Right, needs
from awa.toolkit.http.context import actor_of, changing, reading, served
from awa.toolkit.http.fleet import target_of
from awa.toolkit.http.forms import Form, read_form
from awa.toolkit.http.shares import Use
from awa.toolkit.pauses import dropped_pause

# If the number of jobs grew by more than this share since the page was shown, the page asks
# again.
DRIFT_SHARE: Final = 0.1
DRIFT_LEAST_JOBS: Final = 100
LIMIT_LABELS: Final = {"max_running": "Running jobs", "rate": "Start rate"}

router = APIRouter(route_class=PageRoute, include_in_schema=False)


@router.get("/queue/drain")
@needs(Right.CHANGE)
async def drain_page(request: Request, name: str) -> Response:
    """Ask before draining a queue."""
    return await _drain_page(request, name)


@router.post("/queue/pause")
@needs(Right.CHANGE)
async def pause(request: Request) -> Response:
    """Pause the queue."""
    form = await read_form(request)
    name = check_queue(form.required("queue"))
    target = target_of(request, Use.URGENT)
    actor = actor_of(request).name
    queue = await service.pause(target, name, actor, form.get("reason"))
    notice = f"The queue {name} is paused. Running jobs finish."
    if dropped_pause(queue, actor, form.get("reason")):
        notice = ""
    return _return_to_page(request, name, "\n".join([notice, *_for_notice(queue)]))


@router.post("/queue/resume")
@needs(Right.CHANGE)
async def resume(request: Request) -> Response:
    """Resume the queue."""
    form = await read_form(request)
    name = form.required("queue")

    async def check(conn: Connection) -> None:
        refuse_another_pause(form, await service.locked(conn, name))

    await service.resume(target_of(request, Use.CHANGE, check), name, hint=None)
    return _return_to_page(request, name, f"The queue {name} is resumed.")


@router.post("/queue/drain")
@needs(Right.CHANGE)
async def drain(request: Request) -> Response:
    """Cancel the jobs that the user confirmed, unless their number has grown too much."""
    form = await read_form(request)
    name = check_queue(form.required("queue"))
    reason = form.get("reason").strip()
    confirmed_jobs = whole_number(form.required("seen")) or 0
    before = check_run_at(form.get("before"), field="before") if form.get("before") else None
    fields: dict[str, Any] = {"queue": name, "states": sorted(WAITING_STATES)}
    fields |= {"created_at_lt": before} if before else {}
    async with reading(request) as conn:
        now = (await query.count(conn, JobFilter.parse(fields))).jobs
    if now - confirmed_jobs > max(DRIFT_LEAST_JOBS, DRIFT_SHARE * confirmed_jobs):
        changed = (
            f"The queue now has {formatting.quantity(now)} instead of {confirmed_jobs:,}. "
            "Nothing was changed. Check the new number."
        )
        return await _drain_page(request, name, reason, status=409, refusal=changed)
    if not is_confirmed(form, confirmed_jobs):
        return await _drain_page(
            request, name, reason, status=422, problem=f"Type {confirmed_jobs:,} to continue"
        )
    result = await drain_queue(request, name, reason or None, before)
    if result.more:
        return go_to(request, operation_url(request, result.operation["id"]))
    were = "was" if result.changed == 1 else "were"
    jobs = f"{formatting.quantity(result.changed)} of the queue {name} {were}"
    newer = " Jobs that arrived after the confirmation prompt were left out." if before else ""
    return _return_to_page(
        request, name, f"{jobs} cancelled.{newer} You can undo this under Bulk operations."
    )


@router.get("/queue")  # for a name that can't be part of a path
@router.get("/queues/{name}")
@needs(Right.READ)
async def queue_page(request: Request, name: str) -> Response:
    """Show a queue."""
    async with reading(request) as conn:
        queue = await read.detail(conn, name)
        in_force = await rules.in_force(conn, queue=name)
        shares = await composition(conn, name, queue)
        breaker_fits = await rules.breaker_fits(conn, name)
        taken_jobs = await service.taken_jobs(conn, queue)
    history = await history_card(request, timeline.marks, queue=name)
    return render(
        request,
        "queues/queue.html",
        rules=in_force,
        breaker_fits=breaker_fits,
        taken_jobs=taken_jobs,
        composition=shares,
        queue=queue,
        depth=queue["depth"],
        waiting=_waiting(queue),
        status=history.status,
        history=history,
        headline=batch.headline,
        causes=await failures.recent_causes(request, queue=name),
        deepest=max((count.jobs for count in queue["by_priority"].values()), default=0),
    )


async def _drain_page(
    request: Request,
    name: str,
    reason: str = "",
    *,
    status: int = 200,
    problem: str | None = None,
    refusal: str | None = None,
) -> Response:
    async with reading(request) as conn:
        before = await clock(conn)
        queue = await read.detail(conn, name)
        taken_jobs = await batch.jobs_taken_from_queue(conn, name, "cancellation")
    return render(
        request,
        "queues/queue_drain.html",
        before=before.isoformat(),
        reason=reason,
        taken_jobs=taken_jobs,
        status=status,
        queue=queue,
        depth=queue["depth"],
        waiting=_waiting(queue),
        typed=must_be_typed(_waiting(queue).jobs),
        problem=problem,
        refusal=refusal,
    )


def _waiting(queue: read.Queue) -> Count:
    return total(queue["depth"][state] for state in WAITING_STATES)


def _for_notice(settings: service.QueueSettings) -> list[str]:
    """Return the warnings that the queue's page doesn't show by itself."""
    return without(settings.get("warnings", ()), Code.JOBS_TAKEN, Code.OVERLAP)


def _return_to_page(request: Request, name: str, notice: str) -> Response:
    """Return to the page of the button, or else to the queue. A fleet has only the list."""
    link = url_for(request, "/queues") if served(request).members else queue_url(request, name)
    return go_back(request, link, notice=notice)


@router.get("/queue/limits")
@needs(Right.CHANGE)
async def limits_page(request: Request, name: str) -> Response:
    """Show the form for the limits."""
    return await _page(request, name)


@router.post("/queue/limits")
@needs(Right.CHANGE)
async def set_limits(request: Request) -> Response:
    """Set the limits that were edited. An empty field removes one."""
    form = await read_form(request)
    name = check_queue(form.required("queue"))
    try:
        async with changing(request) as conn:
            current = _limit_texts(await service.locked(conn, name))
            refuse_overwriting(form, current, LIMIT_LABELS)
            if not (texts := edited(form, current)):
                return go_to(request, queue_url(request, name), notice="Nothing was changed.")
            limits = await service.set_limits(conn, name, _read(texts))
    except Conflict as refused:
        return await _page(request, name, status=409, form=form, refusal=refused.message)
    except ValidationError as refused:
        problems = {
            problem.field if problem.field == "max_running" else "rate": problem.message
            for problem in refused.fields
        }
        return await _page(request, name, status=422, form=form, problems=problems)
    lines = [f"The queue {name} {limit_words(limits)}.", *_for_notice(limits)]
    return go_to(request, queue_url(request, name), notice="\n".join(lines))


def _limit_texts(limits: Mapping[str, Any]) -> dict[str, str]:
    rate = limits["rate_limit"] and rate_words(limits["rate_limit"], limits["rate_period_s"])
    return as_texts({"max_running": limits["max_running"], "rate": rate})


def _read(texts: Mapping[str, str]) -> dict[str, Any]:
    limits: dict[str, Any] = {}
    if (most := texts.get("max_running")) is not None:
        number = whole_number(most)
        limits["max_running"] = (most or None) if number is None else number
    if (rate := texts.get("rate")) is not None:
        jobs, period_s = read_rate(rate) if rate else (None, None)
        limits |= {"rate_limit": jobs, "rate_period_seconds": period_s}
    return queue_limits(**limits)


async def _page(
    request: Request,
    name: str,
    *,
    status: int = 200,
    form: Form | None = None,
    problems: Mapping[str, str] | None = None,
    refusal: str | None = None,
) -> Response:
    async with reading(request) as conn:
        queue = await read.detail(conn, name)
        share = await service.share_words(conn, name)
    current = _limit_texts(queue)
    return render(
        request,
        "queues/queue_limits.html",
        status=status,
        queue=queue,
        shown=current,
        texts=current | (edited(form, current) if form else {}),
        refusal=refusal,
        problems=problems or {},
        share=share,
    )


@router.get("/queues")
@needs(Right.READ)
async def queues_page(
    request: Request, search: str = "", cursor: str | None = None, unused: str = ""
) -> Response:
    """Show the list. `search` is a part of the name. Unused queues are folded unless asked for."""
    search = search.strip()
    target = target_of(request)
    folded = set() if search or unused else await unused_queues(target)
    rows, next_cursor = await fleet.page(
        target, limit=page_rows(request), cursor=cursor, search=search or None, without=folded
    )
    return render(
        request,
        "queues/queues.html",
        rows=rows,
        next_cursor=next_cursor,
        cursor=cursor,
        search_text=search,
        unused=unused or None,
        folded=len(folded),
    )
