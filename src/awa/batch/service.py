"""Read and control submitted operations, in one database or in a fleet. See `parts.py`."""

import heapq
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import asdict, replace
from datetime import datetime
from functools import partial
from typing import Annotated, Any, Concatenate, Final, Unpack, cast
from uuid import UUID

from pydantic import Field

from awa.batch.preview import lists
from awa.batch.preview.advice.general import with_limit
from awa.batch.preview.counting import list_reports
from awa.batch.preview.preview import preview_jobs
from awa.batch.request import options as operation_options
from awa.batch.request import plan
from awa.batch.request.options import Options
from awa.batch.request.plan import Count, ParsedOperation, Plan, PlanSubject
from awa.batch.request.records import held_jobs, parts, read
from awa.batch.request.records.arguments import shown_sample
from awa.batch.request.records.later_outcomes import Since, since
from awa.batch.request.records.parts import (
    operation_of,
    outage_hint,
    parts_of,
    read_part,
    total,
    whole,
)
from awa.batch.request.records.short_ids import by_short_id
from awa.batch.request.trial import KINDS_WITHOUT_RUNS
from awa.batch.rows import Event, Hold, Item, Operation, Preview, Unmatched
from awa.batch.submit import approval_decisions, control, delays
from awa.batch.submit.continuation import Continuation
from awa.batch.submit.submission import submission_of
from awa.batch.submit.submit import FleetSubmission
from awa.batch.submit.undo import preview_restored, search_of, undo_submission
from awa.core.checks import JOB_ID_MAX, PAGE_DEFAULT_ROWS
from awa.core.db import run
from awa.core.db.reading import grouped
from awa.core.db.run import Connection, Row
from awa.core.engine.working import runtimes
from awa.core.errors import Conflict, DatabaseError, NotFound
from awa.core.fleet.gather import Databases, as_databases, gather, is_fleet, is_member, only, sole
from awa.core.paging import BY_JOB, BY_TIME, Cursor
from awa.core.query.advising import near_matches, remarks
from awa.core.query.redaction.stored_filters import has_hidden_values, mask_filters
from awa.core.units import formatting
from awa.toolkit import merge
from awa.toolkit.fleet import Target, each

_MAY_RUN: Final = (None, "not_needed", "approved")
_BY_JOB_AND_DATABASE: Final = Cursor[tuple[int, str]](
    tuple[Annotated[int, Field(ge=1, le=JOB_ID_MAX)], str]
)


def _for_each_part[**P](
    action: Callable[Concatenate[Connection, UUID, P], Awaitable[Operation]],
) -> Callable[Concatenate[Target, UUID | str, P], Awaitable[Operation]]:
    """Return a service that applies an action to each part. It raises Conflict if all refuse."""

    async def call(
        databases: Databases, operation_id: UUID, /, *args: P.args, **options: P.kwargs
    ) -> Operation:
        refusals: dict[str, Conflict] = {}

        async def apply(name: str, conn: Connection) -> Row | None:
            if not is_member(name):
                return dict(await action(conn, operation_id, *args, **options))
            try:
                await action(conn, operation_id, *args, **options)
            except NotFound:
                return None
            except Conflict as refusal:
                refusals[name] = refusal
            return await read_part(operation_id, name, conn)

        gathered = await gather(databases, apply)
        operation = whole(gathered, operation_id)
        rows = parts_of(operation)
        if refusals.keys() >= rows.keys():
            if operation["unreachable"].keys() - operation["missing"]:
                gathered.check_all("the other parts needed no change; try again when it is back")
            raise refusals[min(rows, key=lambda name: parts.STATE_ORDER.index(rows[name]["state"]))]
        return operation

    return by_short_id(call)


def _with_release[**P](
    stop: Callable[P, Awaitable[Operation]],
) -> Callable[P, Awaitable[Operation]]:
    """Return a service that ends an operation, and warns about the jobs that this releases."""

    async def call(*args: P.args, **options: P.kwargs) -> Operation:
        operation = await stop(*args, **options)
        release = held_jobs.of_hold(operation)
        return remarks.added(operation, [release] if release else [])

    return call


get: Final = by_short_id(parts.get)
pause: Final = _for_each_part(control.pause)
cancel: Final = _with_release(_for_each_part(control.cancel))
change: Final = _for_each_part(control.change)
reject: Final = _with_release(_for_each_part(approval_decisions.reject))
counted: Final = _for_each_part(approval_decisions.counted)


async def resume(
    target: Target, id_or_prefix: UUID | str, **author: Unpack[control.Author]
) -> Operation:
    """Resume a paused operation, and warn if it still has to wait."""
    resumed = await _for_each_part(control.resume)(target, id_or_prefix, **author)
    return await delays.added_to(target, resumed)


@by_short_id
async def approve(
    databases: Databases, operation_id: UUID, **author: Unpack[control.Author]
) -> Operation:
    """Approve all waiting parts. If one of them refuses or can't be reached, none is approved."""
    approve_part = partial(approval_decisions.approve, operation_id=operation_id, **author)
    if not is_fleet(databases):
        async with sole(databases) as conn:
            return await delays.added_to(conn, await approve_part(conn))
    operation = await get(databases, operation_id)
    if unknown := sorted(operation["unreachable"].keys() - operation["missing"]):
        raise DatabaseError(
            f"{', '.join(unknown)} can't be reached, so nothing was approved",
            hint="try again when all parts of the operation are reachable",
        )
    rows = operation["databases"]
    # Parts that were approved earlier stay so. A rejection of one part counts for all.
    unapproved = [
        name for name, part in rows.items() if (part["approval"] or {}).get("state") not in _MAY_RUN
    ]
    waiting = only(databases, unapproved or rows)

    async def rehearse(_: str, conn: Connection) -> None:
        async with conn.transaction(force_rollback=True):
            await approve_part(conn)

    (await gather(waiting, rehearse)).check_all("nothing was approved; try again")
    approved = await gather(waiting, lambda _, conn: approve_part(conn))
    approved.check_all("the other parts are approved; repeat the approval")
    return await delays.added_to(databases, await get(databases, operation_id))


async def operations_page(
    target: Target,
    *,
    state: str | None = None,
    limit: int = PAGE_DEFAULT_ROWS,
    cursor: str | None = None,
) -> tuple[list[Operation], str | None]:
    """Return operations, newest first. With `state`, a fleet's page may be short.

    All parts of an operation have the same `submitted_at`, so one cursor fits all databases.
    """
    page_of = partial(read.operations_page, state=state, limit=limit, cursor=cursor)
    if not is_fleet(databases := as_databases(target)):
        async with sole(databases) as conn:
            return await page_of(conn)
    listed = await gather(databases, lambda _, conn: page_of(conn))
    pages = listed.check().results
    keys = {(row["submitted_at"], row["id"]) for rows, _ in pages.values() for row in rows}
    page_keys = sorted(keys, reverse=True)[:limit]
    by_id: dict[UUID, dict[str, Row]] = {operation_id: {} for _, operation_id in page_keys}
    gathered = await gather(
        only(databases, pages),
        lambda _, conn: run.rows(conn, "records/parts", {"ids": list(by_id)}),
    )
    for name, rows in gathered.check().results.items():
        for row in mask_filters(rows):
            del row["chunks"]
            by_id[row["id"]][name] = row
    unreachable = listed.unreachable | gathered.unreachable
    operations = [
        operation_of(by_name, unreachable, set(databases)) for by_name in by_id.values() if by_name
    ]
    has_more = len(keys) > limit or any(more for _, more in pages.values())
    return (
        merge.Listed([row for row in operations if state in (None, row["state"])], unreachable),
        BY_TIME.encode(page_keys[-1]) if has_more else None,
    )


@by_short_id
async def items_page(
    databases: Databases,
    operation_id: UUID,
    *,
    outcome: str | None = None,
    reason: str | None = None,
    limit: int = PAGE_DEFAULT_ROWS,
    cursor: str | None = None,
) -> tuple[list[Item], str | None]:
    """Return the items by job id. In a fleet, each has its `database`, as does the cursor."""
    items_of = partial(read.items_page, operation_id=operation_id, outcome=outcome, reason=reason)
    if not is_fleet(databases):
        async with sole(databases) as conn:
            return await items_of(conn, limit=limit, cursor=cursor)
    last_id, last_name = _BY_JOB_AND_DATABASE.decode(cursor) or (0, "")

    async def page(name: str, conn: Connection) -> tuple[list[Item], str | None]:
        # Ids from before the databases joined the fleet can repeat.
        after = last_id - 1 if name > last_name else last_id
        return await items_of(conn, limit=limit, cursor=BY_JOB.encode(after) if after > 0 else None)

    gathered = (await gather(databases, page)).check(NotFound, outage_hint(operation_id))
    items, more = merge.page(_BY_JOB_AND_DATABASE, "job_id", "database")(gathered, limit)
    return cast("list[Item]", items), more


async def with_calls(target: Target, items: Sequence[Item]) -> list[Row]:
    """Return items with the current `kind` and `args` of their jobs, or None for deleted jobs."""

    async def read_calls(name: str, conn: Connection) -> list[Row]:
        ids = [item["job_id"] for item in items if item.get("database", name) == name]
        jobs = await run.rows(conn, "records/calls", {"ids": ids})
        return await shown_sample(conn, jobs, None, id_field="job_id")

    databases = as_databases(target)
    names = [item.get("database", next(iter(databases))) for item in items]
    by_database = (await gather(only(databases, set(names)), read_calls)).check().results
    calls = {(name, job["job_id"]): job for name, jobs in by_database.items() for job in jobs}
    return [
        {**item, "kind": None, "args": None, **calls.get((name, item["job_id"]), {})}
        for name, item in zip(names, items, strict=True)
    ]


def is_followed(operation: Operation) -> bool:
    """Return whether the jobs can run after the operation, so that their results are shown."""
    return operation["op_kind"] not in KINDS_WITHOUT_RUNS or operation["still_running"] > 0


async def fates(target: Target, operation: Operation, unretried: str = "failed") -> Since:
    """Return what became of the jobs that an operation changed. Raises `TooSlow`."""
    databases = only(as_databases(target), parts_of(operation))
    results = list(
        (await each(databases, lambda conn: since(conn, operation["id"], unretried))).values()
    )
    by_fingerprint = grouped((cause for part in results for cause in part.causes), "fingerprint")
    causes = [
        same[0]
        | {"jobs": formatting.total(cause["jobs"] for cause in same)}
        | {"messages": [message for cause in same for message in cause["messages"]]}
        for same in by_fingerprint.values()
    ]
    return Since(
        formatting.totals_by_key(part.jobs for part in results),
        sorted(causes, key=lambda cause: -cause["jobs"].jobs),
        sorted({queue for part in results for queue in part.paused}),
    )


async def pauses(target: Target, queues: list[str]) -> list[Row]:
    """Return when each database has paused these queues."""
    found = await each(target, lambda conn: run.rows(conn, "records/pauses", {"queues": queues}))
    return [row for rows in found.values() for row in rows]


async def events(target: Target, operation: Operation) -> list[Event]:
    """Return the events of an operation, oldest first."""
    databases = only(as_databases(target), parts_of(operation))
    by_database = await each(databases, lambda conn: read.events(conn, operation["id"]))
    labelled = (merge.labelled({name: rows}) for name, rows in by_database.items())
    return cast("list[Event]", list(heapq.merge(*labelled, key=lambda event: event["at"])))


@by_short_id
async def unmatched(databases: Databases, operation_id: UUID) -> Unmatched:
    """Return the values of an operation's list that select a job in none of its databases."""
    report_of = partial(list_reports.of_operation, operation_id=operation_id)
    if not is_fleet(databases):
        async with sole(databases) as conn:
            return await report_of(conn)
    operation = await get(databases, operation_id)
    reports = await each(only(databases, operation["databases"]), report_of)
    report = list_reports.merge_reports(
        list(reports.values()), is_complete=len(reports) == len(databases)
    )
    return report | {"unreachable": operation["unreachable"]}


async def present_hold(target: Target) -> Hold:
    """Return the hold of the first database that has one."""
    gathered = (await gather(target, lambda _, conn: control.present_hold(conn))).check()
    holds = {name: row for name, row in gathered.results.items() if row["held"]}
    of_fleet = next(iter(holds.values()), control.RELEASED) | {
        "only_in": list(holds) if len(holds) < len(as_databases(target)) else [],
        "unreachable": gathered.unreachable,
    }
    return gathered.merged(lambda _: of_fleet)


async def _switch(action: Callable[..., Awaitable[Hold]], target: Target, **author: Any) -> Hold:
    if not is_fleet(target):
        async with sole(target) as conn:
            return await action(conn, **author)
    # A Conflict means that a database has the requested state already.
    gathered = (await gather(target, lambda _, conn: action(conn, **author))).check(Conflict)
    return {**await present_hold(target), "unreachable": gathered.unreachable}


hold_all: Final = partial(_switch, control.hold_all)
release_all: Final = partial(_switch, control.release_all)


async def leaders(target: Target) -> dict[str, bool]:
    """Return for each database whether it has a maintenance leader."""
    return {
        name: leader is not None for name, leader in (await each(target, runtimes.leader)).items()
    }


async def unsealed(target: Target, token: str, subject: PlanSubject) -> tuple[Plan, datetime]:
    """Return the plan of a token with the total counts, and the current time."""
    databases = as_databases(target)
    tokens = plan.tokens_in(token, databases)
    subject = replace(subject, filter=(await near_matches.settle(target, subject.filter)).filter)
    gathered = await gather(
        {name: databases[name] for name in tokens},
        lambda name, conn: plan.unsealed(conn, tokens[name], subject),
    )
    plans = list(gathered.check().results.values())
    first, now = plans[0]
    counts = [asdict(planned.count) for planned, _ in plans]
    return replace(first, count=Count(**{name: total(counts, name) for name in counts[0]})), now


async def preview_missing(
    target: Target, operation_id: UUID | str, *, with_rivals: bool = False, **limits: Any
) -> Preview:
    """Preview the parts of an operation that haven't been submitted. Raises Conflict."""
    databases = _fleet(target)
    operation = await get(target, operation_id)
    missing = {name: databases[name] for name in operation["missing"]}
    if not missing:
        raise Conflict(f"all parts of operation {operation['id']} have been submitted")
    _refuse_stopped(operation)
    stored = await _stored_request(databases, operation)
    limits |= {"is_subset": True, "max_jobs": parts.jobs_left(operation)}
    masked_filter = operation["filter"] if has_hidden_values(stored["filter"]) else None
    if operation["undo_of"] is not None:
        preview = await preview_restored(
            missing,
            operation["undo_of"],
            masked_filter=masked_filter,
            **_undo_selection(stored),
            **limits,
        )
    elif operation["continues"] is not None:
        preview = await (await Continuation.of(target, operation["continues"])).preview(
            missing, with_rivals=with_rivals, **limits
        )
    else:
        options = {"plan_limits": limits.pop("plan_limits", None)}
        request = ParsedOperation.parse(**stored).with_options(options)
        preview = await preview_jobs(
            missing, request, masked_filter=masked_filter, with_rivals=with_rivals, **limits
        )
    # Values in the filter of `operation` may be masked, and must stay so in the preview.
    for part in (preview, *preview["databases"].values()):
        part["filter"] = operation["filter"]
        if masked_filter is not None:
            part.pop("unmatched", None)
    return with_limit(preview, parts.jobs_left(operation))


async def submit_missing(
    target: Target, operation_id: UUID | str, **overrides: Unpack[Options]
) -> Operation:
    """Submit the missing parts of an operation, and return it. They cover the jobs that match now.

    Raises Conflict if it was paused, cancelled or undone, and DatabaseError if no database with a
    missing part responds.
    """
    databases = _fleet(target)
    operation = await get(target, operation_id)
    if not operation["missing"]:
        return operation
    _refuse_stopped(operation)
    options = operation_options.checked(operation_options.stored(operation) | overrides)
    stored = await _stored_request(databases, operation)
    if (undone := operation["undo_of"]) is not None:
        prepare = partial(
            undo_submission, operation_id=undone, options=options, **_undo_selection(stored)
        )
    elif operation["continues"] is not None:
        continuation = await Continuation.of(target, operation["continues"])
        prepare = partial(continuation.submission, options=options)
    else:
        request = replace(ParsedOperation.parse(**stored), options=options)
        prepare = partial(submission_of, request=request)
    rounds = FleetSubmission(databases, operation["id"], prepare)
    checked = await rounds.check(only(databases, operation["missing"]), overrides.get("plan_token"))
    if len(checked.unreachable) == len(operation["missing"]):
        checked.check_all()
    return await delays.added_to(databases, await rounds.complete(operation, checked))


def _undo_selection(undo: Row) -> Row:
    """Return the arguments that select the jobs of a stored undo."""
    return {"filter": search_of(undo["filter"]), "also_ran": "also_ran" in undo["spec"]}


def _fleet(target: Target) -> Databases:
    if not is_fleet(databases := as_databases(target)):
        raise Conflict(
            "missing parts can only be submitted through the whole fleet",
            hint="leave out --database, or /db/NAME in the path",
        )
    return databases


def _refuse_stopped(operation: Operation) -> None:
    """Raise Conflict if the missing parts of an operation can't be submitted."""
    if (why := parts.stopped(operation)) is not None:
        raise Conflict(
            f"operation {operation['id']} was {why}, so its missing parts can't be submitted",
            hint="resume it first" if why == "paused" else "submit a new operation",
            details={"state": operation["state"]},
        )


async def _stored_request(databases: Databases, operation: Operation) -> Row:
    """Return the kind, the filter and the spec of an operation, with no value masked."""
    async with databases[next(iter(operation["databases"]))]() as conn:
        (stored,) = await run.rows(conn, "records/parts", {"ids": [operation["id"]]})
        stored["filter"] = await lists.expand_stored_lists(conn, stored["filter"])
    return {name: stored[name] for name in ("op_kind", "filter", "spec")}
