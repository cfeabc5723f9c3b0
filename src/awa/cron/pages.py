"""The console pages of schedules."""

from typing import Any, Final, cast, get_args

from fastapi import APIRouter, Request, Response

from awa import batch, timeline
from awa.core.errors import Conflict, ValidationError, invalid_field
from awa.core.query.searching.search_words import instant
from awa.cron import api, backfill, bulk_changes, history, service, waiting_jobs, wording
from awa.cron.bulk_changes import Action, Change
from awa.cron.times import local_time, pause_time
from awa.toolkit.console.context import url_for
from awa.toolkit.console.pages import PageRoute, go, go_back
from awa.toolkit.console.render import render, sentence
from awa.toolkit.console.shown import refuse_another_pause, shown
from awa.toolkit.console.sorting import page_rows
from awa.toolkit.http.access import Right, needs
from awa.toolkit.http.context import actor_of, changing, reading, shown_to
from awa.toolkit.http.fleet import target_of
from awa.toolkit.http.forms import read_form

router = APIRouter(route_class=PageRoute, include_in_schema=False)

PAGE_TICKS: Final = 20
# The parameters of the list, which the pages that are opened from it pass on.
VIEW_PARAMETERS: Final = ("search", "kind", "retired", "sort", "cursor")
CHANGE_FIELDS: Final = ("action", "kind", "search", "to_kind", "to_queue", "paused_since")


@router.get("/cron")
@needs(Right.READ)
async def schedules(
    request: Request, cursor: str | None = None, retired: str = "", search: str = "", kind: str = ""
) -> Response:
    """Show the list. `retired` includes schedules that no program declares any more."""
    async with reading(request) as conn:
        rows, next_cursor = await service.page(
            conn,
            limit=page_rows(request),
            cursor=cursor,
            retired=bool(retired),
            search=search.strip(),
            kind=kind.strip() or None,
        )
    return render(
        request,
        "cron/cron.html",
        rows=rows,
        search_text=search.strip(),
        kind=kind.strip(),
        has_ended=wording.has_ended,
        cursor=cursor,
        next_cursor=next_cursor,
        retired="1" if retired else "",
        place=_place(request),
        is_overdue=service.is_overdue,
        warnings=wording.warnings_of(rows),
    )


@router.get("/cron/change")
@needs(Right.READ)
async def preview_change(
    request: Request,
    *,
    action: str = "pause",
    kind: str = "",
    search: str = "",
    to_kind: str = "",
    to_queue: str = "",
    paused_since: str = "",
    reason: str = "",
) -> Response:
    """Show the form for many schedules, and the preview once some are selected."""
    values = action, kind, search, to_kind, to_queue, paused_since
    fields = dict(zip(CHANGE_FIELDS, values, strict=True))
    context: dict[str, Any] = {"fields": fields, "problems": {}, "plan": None, "reason": reason}
    # A finding links here without a target, so a missing target isn't shown as an error.
    is_filled = action != "change" or {"to_kind", "to_queue"} & request.query_params.keys()
    try:
        change = _read_change(fields) if is_filled and (kind or search or paused_since) else None
    except ValidationError as error:
        context["problems"] = {problem.field: problem.message for problem in error.fields}
        return render(request, "cron/change.html", status=422, **context)
    if change:
        return await _preview(request, fields, change, reason)
    return render(request, "cron/change.html", **context)


async def _preview(
    request: Request,
    fields: dict[str, str],
    change: Change,
    reason: str,
    *,
    has_drifted: bool = False,
) -> Response:
    plan = await bulk_changes.apply(target_of(request), change, preview=True)
    if change.paused_since:  # an age would be a later time at the confirmation
        fields = fields | {"paused_since": instant(change.paused_since)}
    return render(
        request,
        "cron/change.html",
        status=409 if has_drifted else 200,
        fields=fields,
        problems={},
        plan=plan,
        reason=reason,
        has_drifted=has_drifted,
        words=wording.selected_words(change, plan),
        advice=None if change.action == "resume" else waiting_jobs.search_advice(change.kind),
        button=wording.change_words(change, plan["count"]),
    )


@router.post("/cron/change")
@needs(Right.CHANGE)
async def confirm_change(request: Request) -> Response:
    """Change the schedules of the selection that was previewed."""
    form = await read_form(request)
    fields = {field: form.get(field) for field in CHANGE_FIELDS}
    change = _read_change(fields)
    token = form.get("plan_token") or None
    try:
        result = await api.apply_change(request, change, form.get("reason") or None, token)
    except batch.PlanDrifted:
        return await _preview(request, fields, change, form.get("reason"), has_drifted=True)
    notice = wording.changed_words(change, result)
    if missing := result.get("unreachable"):
        notice += f" Nothing was changed in {', '.join(missing)}, which can't be reached."
    kind = change.to_kind or change.kind
    path = "/cron"
    query = _place(request) | {"search": change.search, "kind": kind}
    if "paused_since" in result:
        notice += (
            " To resume them, and any matching schedules that are paused later, keep the address"
            " of this page."
        )
        path = "/cron/change"
        query |= {"action": "resume", "paused_since": instant(result["paused_since"])}
    return go(request, path, notice="\n".join([notice, *result.get("warnings", ())]), **query)


def _read_change(fields: dict[str, str]) -> Change:
    action, kind, search, to_kind, to_queue, since = (
        fields[field].strip() or None for field in CHANGE_FIELDS
    )
    if action not in get_args(Action):
        raise invalid_field("action", f"expected one of {', '.join(get_args(Action))}")
    return Change(cast("Action", action), kind, search, to_kind, to_queue, pause_time(since))


@router.get("/cron/schedule")
@needs(Right.READ)
async def schedule(request: Request, name: str, cursor: str | None = None) -> Response:
    """Show a schedule with its next runs and its ticks."""
    async with reading(request) as conn:
        row = await history.get(conn, name, ticks=PAGE_TICKS, before=cursor or None)
    return render(
        request,
        "cron/schedule.html",
        row=row,
        cursor=cursor,
        pause_reason=await _pause_reason(request, row),
        missed=wording.missed_words(row),
        local_time=local_time,
        has_ended=wording.has_ended,
        is_overdue=service.is_overdue,
        tick_note=wording.tick_note,
    )


async def _pause_reason(request: Request, row: service.CronJob) -> str | None:
    """Return why a schedule is paused, which only the timeline records."""
    if row["paused_at"] is None:
        return None
    pause = timeline.EventFilter(row["paused_at"], action="schedule.paused", subject=row["name"])
    events, _ = await timeline.page(target_of(request), pause, limit=1, with_jobs=False)
    return events[0]["reason"] if events else None


@router.get("/cron/backfill")
@needs(Right.READ)
async def preview_backfill(
    request: Request, name: str, since: str = "", until: str = "", reason: str = ""
) -> Response:
    """Show the missed ticks of a range, which begins at the first missed one by default."""
    plan = None
    problems = {}
    async with reading(request) as conn:
        row = await history.get(conn, name, ticks=1)
        if not since and row["first_missed_at"] is not None:
            since = local_time(row["first_missed_at"], row["timezone"])
        try:
            plan = await backfill.preview(conn, name, since, until or None) if since else None
        except ValidationError as error:
            if not {problem.field for problem in error.fields} <= {"since", "until"}:
                raise
            problems = {
                problem.field: f"{problem.message}; {error.hint or 'correct it'}."
                for problem in error.fields
            }
    return render(
        request,
        "cron/backfill.html",
        status=422 if problems else 200,
        name=name,
        timezone=row["timezone"],
        since=since,
        until=until,
        reason=reason,
        problems=problems,
        plan=plan,
        words=plan and wording.preview_words(plan),
        lines=plan and wording.preview_lines(plan),
    )


@router.post("/cron/backfill")
@needs(Right.CHANGE)
async def confirm_backfill(request: Request) -> Response:
    """Enqueue the missed ticks of the range that was previewed."""
    form = await read_form(request)
    name, since, until = (form.required(field) for field in ("name", "since", "until"))
    async with changing(request) as conn:
        result = await backfill.backfill(conn, name, since, until, reason=form.get("reason"))
    return go(request, "/cron/schedule", name=name, notice=wording.backfill_words(result))


@router.post("/cron/trigger")
@needs(Right.CHANGE)
async def trigger(request: Request) -> Response:
    """Enqueue a schedule's job now."""
    name = (await read_form(request)).required("name")
    async with changing(request) as conn:
        job = await service.trigger(conn, name)
    notices = {
        "ignored": f"This job holds the unique key, so the schedule {name} enqueued no new job.",
        "replaced": f"This job holds the unique key and was updated from the schedule {name}.",
    }
    notice = notices.get(str(job.insertion), f"The schedule {name} was triggered manually.")
    return go(request, "/jobs/{}", job.id, notice=notice)


@router.post("/cron/pause")
@needs(Right.CHANGE)
async def pause(request: Request) -> Response:
    """Pause a schedule."""
    form = await read_form(request)
    name = form.required("name")
    async with changing(request) as conn:
        row = await service.pause(conn, name, actor_of(request).name, reason=form.get("reason"))
    if warnings := row.get("warnings"):  # it was paused already
        return _return_to_page(request, "\n".join(["", *warnings]))
    advice = waiting_jobs.search_advice(row["kind"])
    return _return_to_page(request, f"The schedule {name} is paused. {advice}")


@router.get("/cron/remove")
@needs(Right.CHANGE)
async def remove_page(request: Request, name: str) -> Response:
    """Ask before removing a schedule."""
    return await _remove_page(request, name)


async def _remove_page(
    request: Request, name: str, refusal: str = "", reason: str = ""
) -> Response:
    async with reading(request) as conn:
        row = await service.get(conn, name)
    return render(
        request,
        "cron/remove.html",
        status=409 if refusal else 200,
        row=row,
        shown={"version": _version(row)},
        place=_place(request),
        refusal=refusal,
        reason=reason,
    )


def _version(row: service.CronJob) -> str:
    """Return a text that changes with the definition. A change of many keeps `declared_at`."""
    return f"{row['declared_at'].timestamp()} {row['kind']} {row['queue']}"


@router.post("/cron/remove")
@needs(Right.CHANGE)
async def remove(request: Request) -> Response:
    """Delete a dynamic or retired schedule, unless it has changed since the question."""
    form = await read_form(request)
    name = form.required("name")
    try:
        async with changing(request) as conn:
            await service.record_job_on_removal(
                conn, shown_to(request, await service.get(conn, name))
            )
            row = await api.remove_one(request, conn, name, form.get("reason"))
            if shown(form, "version") not in (None, _version(row)):  # this rolls the removal back
                raise Conflict("nothing was removed, because the schedule has changed meanwhile")
    except Conflict as refused:
        return await _remove_page(request, name, sentence(refused.message), form.get("reason"))
    advice = waiting_jobs.search_advice(row["kind"])
    return _return_to_page(request, f"The schedule {name} was removed. {advice}")


@router.post("/cron/resume")
@needs(Right.CHANGE)
async def resume(request: Request) -> Response:
    """Resume a schedule."""
    form = await read_form(request)
    name = form.required("name")
    async with changing(request) as conn:
        refuse_another_pause(form, await service.locked(conn, name))
        _, row = await history.resume(conn, name)
    if row["missed_ticks"]:  # its page offers the backfill
        return go(request, "/cron/schedule", name=name, notice=f"The schedule {name} is resumed.")
    return _return_to_page(request, f"The schedule {name} is resumed.")


def _return_to_page(request: Request, notice: str) -> Response:
    """Return to the page of the button, or to the list from which its form was opened."""
    return go_back(request, url_for(request, "/cron", **_place(request)), notice=notice)


def _place(request: Request) -> dict[str, Any]:
    return {name: request.query_params.get(name) for name in VIEW_PARAMETERS}
