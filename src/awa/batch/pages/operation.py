"""The console pages of one operation, and of the list."""

import re
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import Any, Final
from uuid import UUID

from fastapi import APIRouter, Request, Response

from awa.batch import service
from awa.batch.api.models import OperationChange
from awa.batch.api.operations import (
    approve_operation,
    change_operation,
    check_may_continue,
    hold_operations,
    reject_operation,
)
from awa.batch.kinds.base import KINDS, Kind
from awa.batch.operation import operation_changes
from awa.batch.pages.check import Snippet, continuation_commands, submit_commands, undo_commands
from awa.batch.pages.form import read_pace
from awa.batch.pages.next_steps import (
    after_operation,
    form_fields,
    rule_for_arrivals,
    why_not_continue,
)
from awa.batch.report import repairs, statuses, taken, undo_period, unmatched_values
from awa.batch.report.progress import OperationStatus
from awa.batch.request import approval, trial, wording
from awa.batch.request.options import PACE_LABELS
from awa.batch.request.records import arrivals, chains, held_jobs, read
from awa.batch.request.records.parts import as_known
from awa.batch.rows import Hold, Item, Operation
from awa.batch.submit.control import Author
from awa.batch.submit.undo import why_not_undoable
from awa.core.checks import check_reason
from awa.core.db.run import Connection
from awa.core.errors import NotFound, TooSlow, ValidationError
from awa.core.query.filter import JobFilter
from awa.core.query.listed import with_named_ids
from awa.core.query.searching import search_text
from awa.toolkit.console.failures import example_error
from awa.toolkit.console.pages import PageRoute, go
from awa.toolkit.console.render import render
from awa.toolkit.console.shown import as_texts, edited, refuse_another_pause, refuse_overwriting
from awa.toolkit.console.sorting import page_rows
from awa.toolkit.fleet import Target
from awa.toolkit.http.access import Right, needs
from awa.toolkit.http.context import actor_of, served
from awa.toolkit.http.fleet import target_of
from awa.toolkit.http.forms import read_form
from awa.toolkit.http.openapi import ReasonBody
from awa.toolkit.http.shares import Use

PAGE_ROWS: Final = 25
# Operations in progress come first, those that haven't started last.
_ACTIVE_ORDER: Final = ("running", "scanning", "cancelling", "paused", "pending")
_ENDED: Final = ("completed", "cancelled", "failed")

router = APIRouter(route_class=PageRoute, include_in_schema=False)


@router.get("/operations")
@needs(Right.READ)
async def operations(
    request: Request, state: str | None = None, cursor: str | None = None
) -> Response:
    """Show the active operations and the history."""
    async with target_of(request) as target:
        hold = await service.present_hold(target)
        active = await active_operations(request, target, hold)
        rows, next_cursor = await service.operations_page(
            target, state=state or None, limit=page_rows(request, PAGE_ROWS), cursor=cursor
        )
    active_ids = {row["id"] for row, _ in active}
    functions: dict[str, Any] = wording.TEMPLATE_FUNCTIONS | {
        "headline": approval.title,
        "about_hold": held_jobs.of_hold,
    }
    return render(
        request,
        "batch/operations.html",
        **functions,
        active=active,
        hold=hold,
        history=[as_known(row) for row in rows if row["id"] not in active_ids],
        next_cursor=next_cursor,
        cursor=cursor,
        state=state or None,
        states=_ENDED,
    )


async def active_operations(
    request: Request, target: Target, hold: Hold
) -> list[tuple[Operation, OperationStatus]]:
    """Return the active operations with their status, those in progress first."""
    active = await statuses.in_states(target, _ACTIVE_ORDER)
    detailed = [await service.get(target, row["id"]) for row in active[: statuses.ACTIVE_MAX_ROWS]]
    their_statuses = await statuses.read(target, detailed, hold, served(request).settings)
    return list(zip(detailed, their_statuses, strict=True))


ITEMS_PAGE_ROWS: Final = 25
# An operation without items takes the label of its cause from a large sample of failures.
_CAUSE_MAX_AGE_S: Final = 30.0
_RUNTIME: Final = re.compile("runtime [0-9a-f-]{36}")


@router.get("/operations/{operation_id}")
@needs(Right.READ)
async def operation(
    request: Request,
    operation_id: str,
    outcome: str | None = None,
    reason: str | None = None,
    cursor: str | None = None,
) -> Response:
    """Show an operation, or with `part` the section that changes."""
    async with target_of(request) as target:
        context = await _live(request, target, operation_id)
        part = request.query_params.get("part")
        if part in (None, "since") and service.is_followed(context["operation"]):
            context |= await _since(target, context["operation"])
            if part:
                return render(request, "batch/operation/since.html", **context)
        context |= await _follow_ups(target, context["operation"])
        items, next_cursor = await service.items_page(
            target,
            operation_id,
            outcome=outcome or None,
            reason=reason or None,
            limit=page_rows(request, ITEMS_PAGE_ROWS),
            cursor=cursor,
        )
        context["items"] = await service.with_calls(target, items)
    context |= {
        "next_cursor": next_cursor,
        "cursor": cursor,
        "outcome": outcome or None,
        "item_reason": reason or None,
        **wording.TEMPLATE_FUNCTIONS,
    }
    context |= await _description(request, context["operation"], items)
    context["commands"] = _commands(request, context["operation"])
    template = "batch/operation.html" if part is None else "batch/operation/parts.html"
    return render(request, template, **context)


async def _live(request: Request, target: Target, operation_id: str) -> dict[str, Any]:
    """Return the data that changes."""
    operation = as_known(await service.get(target, operation_id))
    freeze = await service.present_hold(target)
    (status,) = await statuses.read(target, [operation], freeze, served(request).settings)
    events = await service.events(target, operation)
    chain = await chains.of(target, operation)
    arrived = await arrivals.for_report(target, operation)
    return {
        "operation": operation,
        "about_hold": held_jobs.of_hold,
        "can_start": held_jobs.can_start(operation),
        "before_stop": held_jobs.before_stop(operation),
        "stop": chain.stop_of(operation["id"]),
        "arrived": arrived,
        "rule_step": rule_for_arrivals(request, operation) if arrived else None,
        "hold": freeze,
        "pace_labels": PACE_LABELS,
        "pace": _pace_texts(operation),
        "op_status": status,
        "events": events,
        "runtimes": sorted({row["actor"] for row in events if _RUNTIME.fullmatch(row["actor"])}),
        "title": approval.title(operation),
        "approval_words": approval.in_words(operation["approval"]),
        "new_values": approval.new_values,
        "change_warnings": approval.warnings,
        "missed": await unmatched_values.sentences(target, operation),
        "remaining": after_operation(request, chain, operation),
        "cannot_continue": why_not_continue(request, operation),
        "follow_up": chain.offer(operation),
        "chain": chain,
        "missed_title": unmatched_values.TITLE,
        "trial_words": trial.of_operation(operation),
        "definition": KINDS.get(operation["op_kind"], Kind),
        "why_not_undoable": why_not_undoable(operation, operation["undos"]),
        "redone": {undo["id"]: await _redone(target, undo["id"]) for undo in operation["undos"]},
    }


def _pace_texts(operation: Mapping[str, Any]) -> dict[str, str]:
    return as_texts({name: operation[name] for name in PACE_LABELS})


async def _follow_ups(target: Target, operation: Operation) -> dict[str, Any]:
    """Return what can follow an ended operation."""
    return {
        "taken": await taken.of(target, operation),
        "repaired": await repairs.to_retry(target, operation),
        "form_fields": form_fields,
        "undo_period": await undo_period.in_words(target, operation),
    }


async def _redone(target: Target, undo_id: UUID | str) -> int:
    """Return for how many jobs an undo was itself undone."""
    return sum(undo["processed"] for undo in (await service.get(target, undo_id))["undos"])


async def _since(target: Target, operation: Operation) -> dict[str, Any]:
    try:
        fates = await service.fates(target, operation, repairs.unretried_fate(operation))
    except TooSlow as error:
        return {"since": None, "since_slow": error}
    pauses = await service.pauses(target, fates.paused)
    return {"since": fates, "since_slow": None, "pauses": pauses}


def _commands(request: Request, operation: Operation) -> list[Snippet]:
    """Return the equivalent commands."""
    shown_filter = with_named_ids(operation["filter"])
    if operation["undo_of"] is not None:
        also_ran = "also_ran" in operation["spec"]
        return undo_commands(request, operation["undo_of"], shown_filter, also_ran, like=operation)
    if operation["continues"] is not None:
        return continuation_commands(request, operation["continues"], like=operation)
    return submit_commands(request, operation | {"filter": shown_filter})


async def _description(request: Request, operation: Operation, items: list[Item]) -> dict[str, Any]:
    """Return the filter and spec in words, or unchanged if this version can't parse them."""
    shown_filter = with_named_ids(operation["filter"])
    try:
        job_filter = JobFilter.parse(shown_filter)
    except ValidationError:
        return {
            "filter_shown": shown_filter,
            "filter_words": None,
            "filter_text": None,
            "result": "",
        }

    async def read_error() -> str | None:
        async with target_of(request) as target:
            job_ids = [item["job_id"] for item in items[:ITEMS_PAGE_ROWS]]
            return await example_error(target, job_filter, job_ids)

    error = None
    if job_filter.error_fingerprint:
        key = ("cause of operation", operation["id"], bool(items))
        error = await served(request).recent.get(key, _CAUSE_MAX_AGE_S, read_error)
    return {
        "filter_shown": shown_filter,
        "filter_words": search_text.sentence(job_filter, error),
        "filter_text": search_text.write(job_filter),
        "result": wording.result(operation["op_kind"], operation["spec"]),
    }


_RESUMED: Final = {
    "pending": "The operation is resumed and waits for its turn.",
    "scanning": "The operation is resumed and continues the scan.",
    "running": "The operation is resumed.",
}


@router.post("/operations/hold")
@needs(Right.CHANGE)
async def hold(request: Request) -> Response:
    """Hold all operations."""
    await hold_operations(request, ReasonBody(reason=await _reason(request)))
    return go(request, "/operations", notice="All operations are frozen.")


@router.post("/operations/release")
@needs(Right.CHANGE)
async def release(request: Request) -> Response:
    """Release all operations."""
    form = await read_form(request)
    async with target_of(request, Use.URGENT) as target:
        held = await service.present_hold(target)
        pause = {"paused_at": held["held_at"], "paused_by": held["held_by"]}
        refuse_another_pause(form, pause | {"paused_reason": held["reason"]})
        await service.release_all(target, **await _author(request))
    return go(request, "/operations", notice="Operations are no longer frozen.")


@router.post("/operations/{operation_id}/pause")
@needs(Right.CHANGE)
async def pause(request: Request, operation_id: str) -> Response:
    """Pause the operation after its current chunk."""
    after = await _change(request, operation_id, state="paused")
    notice = f"The operation is paused.\n{held_jobs.can_start(after)}"
    return go(request, "/operations/{}", operation_id, notice=notice)


@router.post("/operations/{operation_id}/resume")
@needs(Right.CHANGE)
async def resume(request: Request, operation_id: str) -> Response:
    """Resume a paused operation."""
    check = partial(refuse_another_pause, await read_form(request))
    async with _continuing(request, operation_id, check) as target:
        after = await service.resume(target, operation_id, **await _author(request))
    return go(request, "/operations/{}", operation_id, notice=_RESUMED[after["state"]])


@router.post("/operations/{operation_id}/answer")
@needs(Right.CHANGE)
async def answer(request: Request, operation_id: str) -> Response:
    """Approve or reject a request."""
    approves = (await read_form(request)).get("answer") == "approve"
    action, state = (approve_operation, "approved") if approves else (reject_operation, "rejected")
    await action(request, operation_id, ReasonBody(reason=await _reason(request)))
    return go(request, "/operations/{}", operation_id, notice=f"The operation is {state}.")


@router.post("/operations/{operation_id}/pace")
@needs(Right.CHANGE)
async def pace(request: Request, operation_id: str) -> Response:
    """Change the rate (empty: no limit) and the priority."""
    form = await read_form(request)
    edits = edited(form, PACE_LABELS)
    changes = {name: value for name, value in read_pace(form).items() if name in edits}
    if not changes:
        return go(request, "/operations/{}", operation_id, notice="Nothing was changed.")

    def check(stored: Operation) -> None:
        refuse_overwriting(form, _pace_texts(stored), PACE_LABELS)

    async with _continuing(request, operation_id, check) as target:
        author = await _author(request)
        after = await service.change(target, operation_id, operation_changes(**changes), **author)
    notice = f"Changed: {wording.pace(after)}."
    return go(request, "/operations/{}", operation_id, notice=notice)


@router.post("/operations/{operation_id}/cancel")
@needs(Right.CHANGE)
async def cancel(request: Request, operation_id: str) -> Response:
    """Cancel the operation after its current chunk."""
    after = await _change(request, operation_id, state="cancelling")
    at_once = after["state"] == "cancelled"
    end = "was stopped" if at_once else "will end after its current chunk"
    notice = f"The operation {end}.\n{held_jobs.can_start(after)}"
    return go(request, "/operations/{}", operation_id, notice=notice)


async def _change(request: Request, operation_id: str, **changes: Any) -> Operation:
    body = OperationChange(**changes, reason=await _reason(request))
    return await change_operation(request, operation_id, body)


@asynccontextmanager
async def _continuing(
    request: Request, operation_id: str, check: Callable[[Operation], None]
) -> AsyncIterator[Target]:
    """Yield the target of a change. Its transactions first lock the operation and check it."""
    async with target_of(request, Use.URGENT) as target:
        await check_may_continue(request, target, operation_id)
        full_id = (await service.get(target, operation_id))["id"]

    async def check_part(conn: Connection) -> None:
        with suppress(NotFound):  # a database of a fleet may have no part
            check(await read.hold(conn, full_id))

    async with target_of(request, Use.URGENT, check_part) as target:
        yield target


async def _author(request: Request) -> Author:
    return {"actor": actor_of(request).name, "reason": await _reason(request)}


async def _reason(request: Request) -> str | None:
    return check_reason((await read_form(request)).get("reason") or None)
