"""The console pages of jobs."""

import re
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from functools import partial
from typing import Any, Final
from urllib.parse import parse_qs

from fastapi import APIRouter, Request, Response
from fastapi.responses import JSONResponse

from awa import batch, callbacks, dead_letters, rules, workflows
from awa.core.checks import PRIORITY_FIRST, PRIORITY_LAST
from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.errors import (
    DatabaseError,
    TooSlow,
    ValidationError,
    invalid_field,
)
from awa.core.fleet.nodes import node_of
from awa.core.json import loads_strictly
from awa.core.query.advising import history, near_matches, remarks, reruns, search_values
from awa.core.query.filter import JobFilter, is_by_id
from awa.core.query.finding.count import too_few_to_estimate
from awa.core.query.searching import search, search_text, search_words
from awa.core.query.sql import ERRORED_FIELDS
from awa.core.states import WAITING_STATES
from awa.core.units.formatting import Count, total, with_zone
from awa.core.units.times import InvalidTime, has_passed, typed_time
from awa.jobs import change as jobs
from awa.jobs import (
    continuing,
    fleet,
    headings,
    listed_errors,
    live_status,
    read,
    table,
    wait_reasons,
    workflow_history,
)
from awa.jobs.causes.panels import Panels, panels_of
from awa.jobs.context_values import context_values
from awa.jobs.continuing import PAGE_ROWS
from awa.jobs.timeline import MARKS, is_of_unknown_kind
from awa.toolkit.console import render as console
from awa.toolkit.console.context import job_url, new_operation_url, url_for
from awa.toolkit.console.failures import example_error
from awa.toolkit.console.mistakes import without_field_names
from awa.toolkit.console.pages import PageRoute, go, go_to
from awa.toolkit.console.periods import REPAIRABLE_STATES
from awa.toolkit.console.render import render
from awa.toolkit.console.shown import refuse_changes, shown
from awa.toolkit.console.sorting import sort_of
from awa.toolkit.fleet import Target
from awa.toolkit.http.access import Right, needs
from awa.toolkit.http.context import actor_of, changing, reading, served, with_actor
from awa.toolkit.http.fleet import select_job, target_of, unreachable
from awa.toolkit.http.forms import Form, read_form
from awa.toolkit.http.route import job_number, mask_of
from awa.toolkit.http.shares import Use


@dataclass(frozen=True, slots=True)
class SearchInput:
    """The text of the search box: a valid search, or its errors."""

    text: str
    search: search.Search | None
    problems: tuple[dict[str, Any], ...] = ()

    @property
    def names_existing_jobs(self) -> bool:
        """True if it selects or excludes jobs by id or by operation, which a rule can't do."""
        job_filter = self.search.filter if self.search else JobFilter()
        return any(map(is_by_id, (job_filter, *job_filter.exclusions)))


def read_search(text: str) -> SearchInput:
    """Parse the text of the search box."""
    text = text.strip()
    try:
        return SearchInput(text, search.parse(text, now=datetime.now(UTC)))
    except ValidationError as refusal:
        details = refusal.details or {}
        problems = tuple(
            details.get("problems") or ({"message": refusal.message, "suggestion": None},)
        )
        return SearchInput(text, None, problems)


_JOB_ID: Final = re.compile(r"[0-9]{1,19}")

router = APIRouter(route_class=PageRoute, include_in_schema=False)


@dataclass(frozen=True, slots=True)
class _Results:
    """A page of jobs and their number. Parts that took too long are None, and `slow` says what to
    do.
    """

    rows: list[Row] | None = None
    next_cursor: str | None = None
    by_state: dict[str, Count] | None = None
    slow: TooSlow | None = None
    similar: Sequence[str] = ()
    error: str | None = None
    warnings: Sequence[str] = ()
    hints: Sequence[str] = ()
    progress: continuing.Progress | None = None
    panels: Panels = field(default_factory=Panels)

    def matching(self, query: search.Search) -> Count | None:
        """The number of jobs that match the search, including its state."""
        if self.by_state is None:
            return None
        state = query.filter.state
        return total(self.by_state.values()) if state is None else self.by_state.get(state)

    def applying(self, query: search.Search) -> dict[str, str]:
        """The operation kinds to offer, and the matches that each would change."""
        only = query.filter.state
        counts = {state: n for state, n in (self.by_state or {}).items() if only in (None, state)}
        listed = {job["state"] for job in self.rows or ()}
        return headings.applying(listed, counts, self.matching(query))


@router.get("/jobs")
@needs(Right.READ)
async def jobs_page(
    request: Request,
    q: str = "",
    cursor: str | None = None,
    exact: str = "",
    part: str | None = None,
) -> Response:
    """Show the list, or the errors of the search. `exact` counts jobs instead of sampling them.

    `part` is the next step of an unfinished search.
    """
    entered = read_search(q)
    if _JOB_ID.fullmatch(entered.text):
        return go_to(request, job_url(request, int(entered.text)))
    if entered.search is None:
        return _page(request, entered, _Results(), cursor, status=422)
    async with target_of(request, Use.SEARCH) as target:
        try:
            settled = await near_matches.settle(target, entered.search.filter)
        except ValidationError as refusal:
            return _refused(request, entered, refusal)
        query = replace(entered.search, filter=settled.filter)
        page = None
        if step := continuing.STEP.decode(part):
            below, listed_ids = step
            page = await continuing.next_page(
                target, query.filter, below, listed_ids, mask=mask_of(request)
            )
            if unreachable(request) and not set(listed_ids).issubset(page.found.ids):
                raise DatabaseError("a database with jobs on this page can't be reached")
            if page.found.ids == listed_ids and (
                progress := await continuing.progress(target, page)
            ):
                return render(request, "jobs/search_progress.html", progress=progress)
        try:
            results = await _find(request, target, query, cursor, page, exact=bool(exact))
        except ValidationError as refusal:  # only the database can check a JSON path
            if cursor is not None:
                raise
            return _refused(request, entered, refusal)
        warnings = [*results.warnings, *settled.remarks]
        if cursor is None and results.rows is not None and results.progress is None:
            matches = read.Page(results.rows, results.next_cursor).found
            warnings += await near_matches.about_page(target, entered.search.filter, matches)
    panels = await panels_of(
        request, _search_of_panels(request, entered.search), results.rows or ()
    )
    results = replace(results, warnings=warnings, panels=panels)
    return _page(request, entered, results, cursor, status=503 if results.rows is None else 200)


def _refused(request: Request, entered: SearchInput, refusal: ValidationError) -> Response:
    problem = {"message": without_field_names(refusal), "suggestion": None}
    return _page(request, SearchInput(entered.text, None, (problem,)), _Results(), None, status=422)


def _search_of_panels(request: Request, query: search.Search) -> search.Search:
    """Return the search without its states if the link has `any_state`.

    A period's link explains all of its failures, but lists only the jobs that are safe to retry.
    """
    if not request.query_params.get("any_state"):
        return query
    return search.parse(query.having("state", None), now=datetime.now(UTC))


@router.get("/jobs/suggestions")
@needs(Right.READ)
async def suggestions(request: Request, field: str = "") -> Response:
    """Return the text and the meaning of each value of a search field, or of each field."""
    if not field:
        meanings = search_values.FIELD_MEANINGS.items()
        return JSONResponse([(f"{name}:", meaning) for name, meaning in meanings])
    values = search_values.FIXED_VALUES.get(field, [])
    if field in search_values.STORED_FIELDS:
        stored = await search_values.stored_values(target_of(request, Use.SEARCH), field)
        values = [search_words.quoted(value) for value in stored]
    elif field in ("arg", "in"):
        paths = await search_values.argument_paths(target_of(request, Use.SEARCH))
        values = [f"{path}=" for path in paths if search_words.quoted(path) == path]
    return JSONResponse([(value, "") for value in values])


@router.get("/jobs/change")
@needs(Right.READ)
async def change(request: Request, q: str = "", scope: str = "", op_kind: str = "") -> Response:
    """Open the form of a batch operation for the selected jobs, or for all that match."""
    ids = [
        text for text in request.query_params.getlist("id") if text.isascii() and text.isdecimal()
    ]
    if scope == "all" or ("op_kind" in request.query_params and not ids):
        return go_to(request, new_operation_url(request, q, op_kind=op_kind))
    if not ids:
        notice = "No jobs are selected. Select jobs, or select all that match."
        return go(request, "/jobs", q=q, notice=notice)
    selected = " ".join([f"id:{','.join(ids)}", *_states_of_period(q)])
    return go_to(request, new_operation_url(request, selected, op_kind=op_kind))


def _states_of_period(text: str) -> list[str]:
    """Return the state terms of a search with `errored:`.

    Selected rows keep them, so that a retry skips a job that was cancelled after it was listed.
    """
    query = read_search(text).search
    if query is None or ERRORED_FIELDS.isdisjoint(query.filter.given()):
        return []
    return [chip.text for chip in query.chips if chip.name == "state"]


async def _find(
    request: Request,
    target: Target,
    query: search.Search,
    cursor: str | None,
    page: read.Page | None,
    *,
    exact: bool,
) -> _Results:
    """Search and count the jobs. A continued search has its `page` already."""
    by_state = continuing.known_counts(query.filter, page) if page and cursor is None else None
    slow = None
    similar = []
    sort = sort_of(request)
    paging: dict[str, Any] = {"limit": PAGE_ROWS, "cursor": cursor, "mask": mask_of(request)}
    try:
        page = page or await fleet.list_jobs(target, query.filter, sort=sort, **paging)
        if query.filter.state == "running":
            await fleet.add_workers(target, page.rows)
        await workflows.add_waits(target, page.rows)
        await wait_reasons.add(target, page.rows)
        if not page.rows and cursor is None:
            similar = await fleet.similar_searches(target, query)
    except TooSlow as refusal:
        slow = refusal
    try:
        waiting = page.waiting if page else None
        by_state = by_state or await fleet.counts_by_state(
            target, query.filter, waiting=waiting, exact=exact
        )
    except TooSlow as refusal:
        slow = slow or refusal
    if page is None:
        return _Results(by_state=by_state, slow=slow)
    if by_state and cursor is None:
        by_state = continuing.corrected(by_state, query.filter, page)
    results = _Results(page.rows, page.next_cursor, by_state, slow, similar)
    if page.is_unfinished(PAGE_ROWS) and results.matching(query) == Count(len(page.rows)):
        results = replace(results, next_cursor=None)  # the count shows that there are no others
    else:
        results = replace(results, progress=await continuing.progress(target, page))
    return await _explained(request, target, query.filter, results, is_first=cursor is None)


async def _explained(
    request: Request, target: Target, job_filter: JobFilter, results: _Results, *, is_first: bool
) -> _Results:
    """Add the error of a cause, and the reasons why a first page may lack jobs."""
    rows = results.rows or []
    gaps = unreachable(request)
    error = await example_error(target, job_filter, [job["id"] for job in rows])
    warnings = remarks.about_spelling(job_filter)
    if is_first and (not rows or job_filter.ids):
        warnings = await remarks.about(target, job_filter, without=gaps)
    is_empty = is_first and not rows and results.progress is None
    hints = await history.hints(target, job_filter, without=gaps) if is_empty else []
    if rows and history.has_period(job_filter):
        warnings += await history.coverage(target, job_filter, without=gaps)
    return replace(results, error=error, warnings=warnings, hints=hints)


def _page(
    request: Request, entered: SearchInput, results: _Results, cursor: str | None, *, status: int
) -> Response:
    query = entered.search
    job_filter = query.filter if query else JobFilter()
    matching = results.matching(query) if query else None
    return render(
        request,
        "jobs/jobs.html",
        status=status,
        entered=entered,
        results=results,
        panels=results.panels,
        cursor=cursor,
        matching=matching,
        too_few=query and too_few_to_estimate(results.by_state or {}, query.filter.state),
        summary=headings.summary(query, matching, results.error) if query else "",
        matches=headings.matches(matching),
        tabs=headings.tabs(request, query, results.by_state) if query else (),
        chips=headings.chips(request, query) if query else (),
        sentence=search_text.sentence(query.filter, results.error) if query else "",
        columns=table.columns(
            job_filter.state, with_error=listed_errors.is_about_errors(job_filter)
        ),
        period_error=partial(listed_errors.period_error, job_filter),
        node_of=node_of,
        parent_of=workflows.parent_of,
        applying=results.applying(query) if query else {},
        help_words=search_words.WORDS,
    )


PRIORITIES: Final = tuple(range(PRIORITY_FIRST, PRIORITY_LAST + 1))
_LABELS: Final = {"priority": "Priority", "queue": "Queue", "run_at": "Due"}


@router.get("/jobs/{job_id}")
@needs(Right.READ)
async def job_page(request: Request, job_id: str, steps: str | None = None) -> Response:
    """Show a job. `steps` is the cursor of a workflow's earlier steps."""
    await select_job(request, job_number(job_id))
    return await _job_page(request, job_number(job_id), steps)


Change = Callable[[Request, Connection, int, Form], Awaitable[str | Response]]


def _action(path: str) -> Callable[[Change], None]:
    """Serve a form of a job's page, which then shows the returned notice or page."""

    def add(change_job: Change) -> None:
        @router.post("/jobs/{job_id}/" + path, name=change_job.__name__)
        @needs(Right.CHANGE)
        async def act(request: Request, job_id: str) -> Response:
            form = await read_form(request)
            number = job_number(job_id)
            async with jobs.committing_repeated_cancellation(changing(request)) as conn:
                notice = await change_job(request, conn, number, form)
            if isinstance(notice, Response):
                return notice
            return go_to(request, job_url(request, number, q=_search_of(request)), notice=notice)

    return add


@_action("cancel")
async def cancel(request: Request, conn: Connection, job_id: int, form: Form) -> str:
    """Cancel the job."""
    reason = with_actor(request, form.get("reason").strip() or None)
    warnings: list[str] = []
    actor = actor_of(request).name
    job = await jobs.cancel_job(conn, job_id, reason=reason, actor=actor, warn=warnings.extend)
    notice = f"Job {job_id} is cancelled."
    # A workflow may handle the cancellation of its child at once, which makes it final.
    is_child = workflows.parent_of({"metadata": job.metadata}) is not None
    if not is_child and await workflows.why_no_retry(conn, job_id) is None:
        notice += " To run it after all, retry it."
    return "\n".join([notice, *warnings])


@_action("retry")
async def retry(request: Request, conn: Connection, job_id: int, form: Form) -> str | Response:
    """Run the job now, or ask first if a rerun has copied it."""
    if not form.get("confirmed") and (warning := await reruns.retry_warning(conn, job_id)):
        action = url_for(request, "/jobs/{}/retry", job_id)
        return render(request, "confirm_retry.html", job_id=job_id, warning=warning, action=action)
    warnings: list[str] = []
    actor = actor_of(request).name
    if form.get("dead_letters"):
        for letter_id in await workflows.dead_letters_of(conn, job_id):
            await dead_letters.retry_one(conn, letter_id, actor=actor, warn=warnings.extend)
    is_dead_letter = await dead_letters.is_dead_letter(conn, job_id)
    retry_job = dead_letters.retry_one if is_dead_letter else jobs.retry_job
    job = await retry_job(conn, job_id, actor=actor, warn=warnings.extend)
    return "\n".join([f"Job {job_id} is back in the queue {job.queue}.", *warnings])


@_action("stack")
async def request_stack(request: Request, conn: Connection, job_id: int, form: Form) -> str:
    """Ask the worker for the stack of the handler."""
    await live_status.request_stack(conn, job_id)
    return ""


@_action("callbacks/{callback_id}")
async def respond(request: Request, conn: Connection, job_id: int, form: Form) -> str:
    """Respond to the callback that the job waits for."""
    action = form.required("response")
    text = form.get("payload").strip() or None
    fields: Row = {"error": text} if action in {"fail", "retry"} else {"payload": _payload(form)}
    callback_id = request.path_params["callback_id"]
    actor = actor_of(request).name
    outcome = await callbacks.respond(conn, callback_id, action, by=actor, **fields)
    return f"The callback is resolved. Job {job_id} is now {outcome['state']}."


@_action("signals")
async def send_signal(request: Request, conn: Connection, job_id: int, form: Form) -> str:
    """Send a signal to the workflow."""
    name = form.required("name")
    actor = actor_of(request).name
    if (step := shown(form, "step")) is not None:
        await workflows.refuse_second_answer(conn, job_id, name, job_number(step))
    sent = await workflows.send_as_operator(conn, job_id, name, _payload(form), actor=actor)
    return "\n".join([f"The signal {name} has been sent.", *sent["warnings"]])


@_action("remove-signal")
async def remove_signal(request: Request, conn: Connection, job_id: int, form: Form) -> str:
    """Remove a signal that the workflow hasn't received."""
    signal_id = job_number(form.required("signal"))
    actor = actor_of(request).name
    name = await workflows.remove_signal(conn, job_id, signal_id, actor=actor)
    return f"The signal {name} has been removed."


@_action("priority")
async def set_priority(request: Request, conn: Connection, job_id: int, form: Form) -> str:
    """Change the priority."""
    text = form.required("priority").strip()
    if text not in map(str, PRIORITIES):
        problem = f"expected {PRIORITY_FIRST} to {PRIORITY_LAST}, got {text[:20]!r}"
        raise invalid_field("priority", problem)
    await _refuse_overwriting(conn, job_id, form, "priority")
    lines = [f"Job {job_id} now has priority {text}."]
    actor = actor_of(request).name
    await jobs.set_job_priority(conn, job_id, int(text), actor=actor, warn=lines.extend)
    return "\n".join(lines)


@_action("move")
async def move(request: Request, conn: Connection, job_id: int, form: Form) -> str:
    """Move the job to another queue."""
    queue = form.get("queue")
    await _refuse_overwriting(conn, job_id, form, "queue")
    lines = [f"Job {job_id} is now in the queue {queue}."]
    await jobs.move_job(conn, job_id, queue, actor=actor_of(request).name, warn=lines.extend)
    return "\n".join(lines)


@_action("reschedule")
async def reschedule(request: Request, conn: Connection, job_id: int, form: Form) -> str:
    """Change when the job is due. A time that has passed is probably a mistake."""
    try:
        due = typed_time(form.get("run_at"), datetime.now(UTC), UTC, past=False)
    except InvalidTime as problem:
        raise invalid_field("run_at", str(problem)) from None
    except OverflowError:
        raise invalid_field("run_at", "must lie before the year 10000") from None
    if has_passed(due):
        request.state.offers_run_now = True  # for the page that shows the refusal
        raise invalid_field("run_at", f"{with_zone(due)} has passed, so nothing was changed")
    await _refuse_overwriting(conn, job_id, form, "run_at")
    warnings: list[str] = []
    actor = actor_of(request).name
    job = await jobs.reschedule_job(conn, job_id, due, actor=actor, warn=warnings.extend)
    notice = f"Job {job_id} is now due at {console.exact_instant(job.run_at)}."
    return "\n".join([notice, *warnings])


async def _refuse_overwriting(conn: Connection, job_id: int, form: Form, name: str) -> None:
    """Lock the job. Raises Conflict if a field no longer has the value that the page showed."""
    if job := await jobs.lock_job(conn, job_id):
        current = _changeable(job.priority, job.queue, job.run_at)[name]
        refuse_changes(form, {name: current}, _LABELS)


def _changeable(priority: int, queue: str, run_at: datetime) -> dict[str, str]:
    return {"priority": str(priority), "queue": queue, "run_at": console.exact_instant(run_at)}


async def _job_page(request: Request, job_id: int, steps: str | None) -> Response:
    async with reading(request) as conn:
        logs_url = served(request).settings.logs_url
        detail = await read.detail(conn, job_id, mask=mask_of(request), logs_url=logs_url)
        job: dict[str, Any] = detail["job"]
        rule = await rules.holding(conn, job_id) if job["state"] in WAITING_STATES else None
        wait = await live_status.wait_of(conn, job)
        same_cause = await _same_cause(conn, job)
        is_dead_letter = await dead_letters.is_dead_letter(conn, job_id)
        stack = await live_status.stack_of(conn, job)
        latest_step = await workflows.latest_step(conn, job_id)
        workflow = await workflows.of_job(conn, job, cursor=steps, mask=mask_of(request))
        waits = (
            {job_id: workflow["waits_for"]} if workflow else await workflows.waits(conn, [job_id])
        )
        children = [step["children"] for step in workflow["steps"]] if workflow else []
        child_ids = [child["first_id"] for child in children if child]
        child_reasons = await wait_reasons.of_jobs(conn, child_ids)
    events = (
        workflow_history.as_timeline(workflow, detail["events"]) if workflow else detail["events"]
    )
    return render(
        request,
        "jobs/job.html",
        **detail | {"events": events},
        dead_letters_max=workflows.DEAD_LETTERS_MAX_JOBS,
        rule=rule,
        wait=wait,
        stack=stack,
        workflow=workflow,
        awaited=waits.get(job_id),
        latest_step=latest_step,
        child_reasons=child_reasons,
        parent=workflows.parent_of(job),
        context_values=context_values(job["metadata"]),
        steps_cursor=steps,
        found_by=_search_of(request),
        changeable=_changeable(job["priority"], job["queue"], job["run_at"]),
        marks=MARKS,
        operation_result=batch.result,
        reason_in_words=batch.reason_in_words,
        priorities=PRIORITIES,
        thread_goes_on=batch.THREAD_GOES_ON,
        same_cause=same_cause,
        is_dead_letter=is_dead_letter,
        last_error=_last_error(job),
        unknown_kind=_unknown_kind(job),
        waits_for=next((callback for callback in detail["callbacks"] if callback["waits"]), None),
    )


async def _same_cause(conn: Connection, job: Row) -> str | None:
    """Return the search for the failing and failed jobs whose last error is like this job's."""
    # The last error of a cancelled job is the reason for its cancellation.
    if not job["errors"] or job["state"] == "cancelled" or _unknown_kind(job):
        return None
    # The job's secrets are hidden by now, which can change the fingerprint of its error.
    cause = await run.value(conn, "jobs/cause", {"id": job["id"]})
    if cause is None:
        return None
    return search_text.write({"error_fingerprint": cause, "states": list(REPAIRABLE_STATES)})


def _search_of(request: Request) -> str:
    """Return the search that found a job. A form's search comes from the page that sent it."""
    if request.method == "GET":
        return request.query_params.get("q", "")
    _, _, query = request.headers.get("referer", "").partition("?")
    return parse_qs(query).get("q", [""])[0]


def _payload(form: Form) -> Any:
    text = form.get("payload").strip()
    try:
        return loads_strictly(text) if text else None
    except ValueError as problem:
        raise invalid_field("payload", f"is not JSON: {problem}") from None


def _last_error(job: dict[str, Any]) -> dict[str, Any] | None:
    """Return the newest error, if it explains the job's current state."""
    errors = [error for error in job["errors"] if isinstance(error, dict)]
    return errors[-1] if errors and job["state"] in {"failed", "retryable"} else None


def _unknown_kind(job: dict[str, Any]) -> dict[str, Any] | None:
    """Return the error of a job that waits for a worker that knows its kind."""
    last = job["errors"][-1] if job["errors"] and job["state"] == "scheduled" else None
    return last if is_of_unknown_kind(last) else None
