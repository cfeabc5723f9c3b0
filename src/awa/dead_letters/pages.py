"""The console pages of dead letters."""

from collections.abc import Mapping
from dataclasses import replace

from fastapi import APIRouter, Request, Response

from awa.core.options import check_run_at
from awa.core.query.advising import remarks, reruns
from awa.core.query.filter import JobFilter
from awa.core.query.finding.count import count as count_jobs
from awa.core.query.finding.variants import in_words
from awa.core.units import formatting
from awa.core.units.numbers import whole_number
from awa.dead_letters import service
from awa.dead_letters.api import bulk_of
from awa.dead_letters.service import DeadLetterFilter
from awa.toolkit.console.context import url_for
from awa.toolkit.console.pages import PageRoute, go, is_typed
from awa.toolkit.console.render import render
from awa.toolkit.console.sorting import page_rows, sort_of
from awa.toolkit.http.access import Right, needs
from awa.toolkit.http.context import actor_of, changing, reading
from awa.toolkit.http.forms import read_form

router = APIRouter(route_class=PageRoute, include_in_schema=False)

PATH = "/dead-letters"
NAMES = ("queue", "kind", "fingerprint")


@router.get(PATH)
@needs(Right.READ)
async def groups(request: Request, queue: str = "") -> Response:
    """Show the groups, the largest first, and the queues that keep dead letters."""
    failed_jobs = JobFilter.parse({"state": "failed"} | ({"queue": queue} if queue else {}))
    async with reading(request) as conn:
        queues = await service.depth(conn)
        causes = await service.groups(conn, queue=queue or None)
        failed = None if causes else await count_jobs(conn, failed_jobs)
    total = sum(row["depth"] for row in queues if queue in ("", row["queue"]))
    return render(
        request,
        "dead_letters/dead_letters.html",
        queues=queues,
        groups=causes,
        omitted=service.about_omitted(causes, total),
        failed=failed,
        queue=queue,
        total=total,
    )


@router.get(PATH + "/list")
@needs(Right.READ)
async def letters(request: Request, cursor: str | None = None) -> Response:
    """Show the dead letters of a group, newest first."""
    chosen = _chosen(request.query_params)
    async with reading(request) as conn:
        rows, next_cursor = await service.page(
            conn, chosen, limit=page_rows(request), cursor=cursor
        )
        total = await service.count(conn, chosen)
        warnings = [] if total else await remarks.about(conn, chosen.for_jobs())
    return render(
        request,
        "dead_letters/dead_letters_list.html",
        rows=rows,
        chosen=chosen,
        total=total,
        warnings=warnings,
        cursor=cursor,
        next_cursor=next_cursor,
    )


@router.get(PATH + "/purge/confirm")
@needs(Right.ADMIN)
async def ask_purge(request: Request) -> Response:
    """Ask before purging a group."""
    return await _ask(request, _chosen(request.query_params))


@router.post(PATH + "/retry/one")
@needs(Right.CHANGE)
async def retry_one(request: Request) -> Response:
    """Retry one dead letter, or ask first if a rerun has copied it."""
    form = await read_form(request)
    job_id = whole_number(form.required("id")) or 0
    async with changing(request) as conn:
        if not form.get("confirmed") and (warning := await reruns.retry_warning(conn, job_id)):
            action = url_for(request, PATH + "/retry/one")
            return render(
                request, "confirm_retry.html", job_id=job_id, warning=warning, action=action
            )
        job = await service.retry_one(conn, job_id, actor=actor_of(request).name)
    return go(request, "/jobs/{}", job.id, notice="The job runs again, with all its attempts.")


@router.post(PATH + "/keep")
@needs(Right.CHANGE)
async def keep(request: Request) -> Response:
    """Set whether a queue keeps dead letters."""
    form = await read_form(request)
    queue = form.required("queue")
    on = form.required("on") == "1"
    async with changing(request) as conn:
        row = await service.enable(conn, queue, on)
    become = "become" if on else "no longer become"
    notice = f"Jobs of the queue {queue} that fail from now on {become} dead letters."
    return go(request, PATH, notice="\n".join([notice, *row.get("warnings", ())]))


@router.post(PATH + "/purge")
@needs(Right.ADMIN)
async def purge(request: Request) -> Response:
    """Purge the letters that were shown, if they still exist and the confirmation is right."""
    form = await read_form(request)
    chosen = _chosen({name: form.get(name) for name in NAMES}, form.get("before"))
    seen = whole_number(form.required("seen"))
    previewed = -1 if seen is None else seen
    async with reading(request, search=True) as conn:
        current = await service.count_to_change(conn, chosen)
    if current > previewed:
        changed = (
            f"There are now {formatting.quantity(current, 'dead letter')}, not {previewed:,}. "
            "Nothing was changed. Check the new number."
        )
        return await _ask(request, chosen, status=409, refusal=changed)
    if not is_typed(form, previewed):
        return await _ask(request, chosen, status=422, problem=f"Type {previewed:,} to continue")
    async with bulk_of(request) as bulk:
        result = await bulk.run("purge_dlq", chosen.for_jobs(), {})
    if result.more:
        return go(request, "/operations/{}", result.operation["id"])
    deleted = formatting.quantity(result.changed, "dead letter")
    was = "was" if result.changed == 1 else "were"
    notice = f"{deleted} {was} permanently deleted."
    return go(request, PATH, notice=notice, queue=chosen.queue, sort=sort_of(request))


async def _ask(
    request: Request,
    chosen: DeadLetterFilter,
    *,
    status: int = 200,
    refusal: str | None = None,
    problem: str | None = None,
) -> Response:
    # Only letters that existed when the page was shown are changed.
    async with reading(request, search=True) as conn:
        chosen = await service.frozen(conn, replace(chosen, before=None))
        group = await service.as_group(conn, chosen) if chosen.fingerprint else None
        count = await service.count_to_change(conn, chosen)
    cause = f"errors like “{group['error']}”" if group and group["error"] else "no error recorded"
    if group and group["variants"]:
        cause = in_words(group["variants"])
    return render(
        request,
        "dead_letters/dead_letters_confirm.html",
        status=status,
        chosen=chosen,
        count=count,
        cause=cause if chosen.fingerprint else "any",
        refusal=refusal,
        problem=problem,
    )


def _chosen(fields: Mapping[str, str], before: str = "") -> DeadLetterFilter:
    moment = check_run_at(before, field="before") if before else None
    return DeadLetterFilter(**{name: fields.get(name) or None for name in NAMES}, before=moment)
