"""A new operation in three steps on one page: which jobs, what to do with them, check and submit.

The first two steps are one form, which loads the page again. The third is a form that submits.
"""

from collections.abc import Mapping
from contextlib import nullcontext
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import Any, Final

from fastapi import APIRouter, Request, Response

from awa.batch import fleet
from awa.batch.api.operations import check_may_submit, limits_of
from awa.batch.kinds.base import KINDS, Kind
from awa.batch.kinds.effects import Effect
from awa.batch.pages import check as pages
from awa.batch.pages import last_list
from awa.batch.pages.check import Check, Refusal, form_context, submit_checked, submit_commands
from awa.batch.pages.form import OperationForm, read_operation
from awa.batch.preview.counting import list_reports
from awa.batch.preview.outline import leaving_out, needing_consent
from awa.batch.preview.preview import preview
from awa.batch.request import approval, wording
from awa.batch.request.plan import ParsedOperation
from awa.batch.rows import Operation, Preview
from awa.batch.submit.submit import submit_request
from awa.core.db.reading import bounded
from awa.core.errors import TooSlow, ValidationError
from awa.core.query.advising import near_matches, reruns
from awa.core.query.filter import JobFilter
from awa.core.query.searching import search_text, search_words
from awa.core.states import JobState
from awa.core.units.formatting import STATES, ZERO, Count, total
from awa.core.warning_codes import Code, without
from awa.toolkit.console.context import url_for
from awa.toolkit.console.failures import example_error
from awa.toolkit.console.mistakes import without_field_names
from awa.toolkit.console.pages import PageRoute, go, go_to
from awa.toolkit.console.render import render
from awa.toolkit.fleet import Target
from awa.toolkit.http.access import Right, needs
from awa.toolkit.http.fleet import target_of
from awa.toolkit.http.forms import Form, read_form
from awa.toolkit.http.shares import Use

_IF_SLOW: Final = "Narrow the search by queue, state or priority and check again."
_GROWTH_FIELD: Final = "accept_growth"
_LETTERS_FIELD: Final = "dead_letters"
_DEAD: Final = "in dead letters"
_EPOCH: Final = datetime.fromtimestamp(0, UTC)

router = APIRouter(route_class=PageRoute, include_in_schema=False)


@router.get("/operations/new")
@needs(Right.PREVIEW)
async def new_operation(request: Request) -> Response:
    """Show the page. `part=which` returns only the number of jobs, while the user types."""
    operation = read_operation(request.query_params, datetime.now(UTC))
    if request.query_params.get("part") == "which":
        async with target_of(request, Use.SEARCH) as target:
            return render(request, "batch/operation/which.html", **await _which(target, operation))
    if "suggested" in request.query_params:
        operation = await _without_copied(request, operation)
    return await _page(request, operation, wants_preview="check" in request.query_params)


async def _without_copied(request: Request, retry: OperationForm) -> OperationForm:
    """Narrow the search of a suggested retry, so that it doesn't repeat the work of a rerun."""
    async with target_of(request, Use.SEARCH) as target:
        if not await reruns.should_exclude(target, retry.filter):
            return retry
    search = f"{retry.q} {reruns.NOT_COPIED}".strip()
    return read_operation({**request.query_params, "q": search}, datetime.now(UTC))


@router.post("/operations/new/check")
@needs(Right.PREVIEW)
async def check_operation(request: Request) -> Response:
    """Receive the first two steps."""
    form = await read_form(request)
    operation = read_operation({name: form.get(name) for name in form}, datetime.now(UTC))
    return await _open_page(request, operation, wants_preview="check" in form)


async def _open_page(
    request: Request, operation: OperationForm, *, wants_preview: bool
) -> Response:
    """Open the page at an address that can be shared, unless the form may contain a secret."""
    if operation.url_texts != operation.kept_texts:
        return await _page(request, operation, wants_preview=wants_preview)
    fields: dict[str, Any] = {"q": operation.q, "op_kind": operation.op_kind, **operation.url_texts}
    return go(request, "/operations/new", **fields, check=1 if wants_preview else None)


@router.post("/operations/new")
@needs(Right.CHANGE)
async def submit_operation(request: Request) -> Response:
    """Submit what was checked, or show what has changed since and ask again."""
    form = await read_form(request)
    operation = read_operation({name: form.get(name) for name in form}, datetime.now(UTC))
    if operation.filter is None or operation.spec is None:
        return await _page(request, operation, form=form, refusal=Refusal(422))
    try:
        spec = operation.spec.to_json()
        parsed = ParsedOperation.parse(operation.op_kind, operation.filter, spec)
    except ValidationError:  # the preview repeats it beside the field
        return await _page(request, operation, form=form, refusal=Refusal(422))
    check_may_submit(request, parsed.spec.name)

    async def submit_with(target: Target, **options: Any) -> Operation:
        if _GROWTH_FIELD in form:
            options["plan_limits"] = replace(options["plan_limits"], drift_percent=100)
        options["allow_all"] = parsed.filter.is_empty()
        return await submit_request(target, parsed.with_options(options))

    next_url = _letters_url(request, operation) if _LETTERS_FIELD in form else None
    with approval.counted_with(operation.other_jobs):
        outcome = await submit_checked(request, form, parsed.subject, submit_with, next_url)
    if isinstance(outcome, Response):
        return outcome
    return await _page(request, operation, form=form, refusal=outcome)


async def show_form(request: Request, operation: OperationForm, **more: Any) -> Response:
    """Show the first two steps again, with what is wrong."""
    return await _page(request, operation, wants_preview=False, refusal=Refusal(422), **more)


async def _page(
    request: Request,
    operation: OperationForm,
    *,
    wants_preview: bool = True,
    form: Form | None = None,
    refusal: Refusal = pages.NOT_SUBMITTED,
    list_form: Form | None = None,
    list_problem: str = "",
) -> Response:
    """Show as many steps as possible. The third step appears only with `wants_preview`."""
    check = None
    full_check = None
    slow = refusal.slow
    has_consent = form is not None or operation.has_consent
    async with target_of(request, Use.SEARCH) as target:
        first_step = await _which(target, operation)
        if (
            wants_preview
            and operation.filter is not None
            and operation.spec is not None
            and not slow
        ):
            try:
                with approval.counted_with(operation.other_jobs):
                    check = full_check = await _check(
                        request, target, operation.spec, operation.filter
                    )
                    if not has_consent:
                        check = await _without_consent(
                            request, target, full_check, operation.filter
                        )
            except TooSlow as error:
                slow = error
            except ValidationError as error:  # the change doesn't fit the search
                operation.problems |= _field_problem(operation.spec, operation.filter, error)
    if check:
        check = check.with_hold(operation.hold)
    letters_url = _letters_url(request, operation)
    if check and letters_url and form is None and _retries_only_letters(check):
        return go_to(request, letters_url)
    # The preview has the exact number, except that a dedupe counts only the duplicates.
    if (
        full_check
        and first_step["which"] is not None
        and not full_check.spec.effect & Effect.MERGES
    ):
        first_step["which"] = replace(first_step["which"], eligible=Count(full_check.count.jobs))
    if request.method == "POST":
        fields: dict[str, Any] = {"q": operation.q, "op_kind": operation.op_kind}
        request.state.address = url_for(request, "/operations/new", **fields, **operation.url_texts)
    return render(
        request,
        "batch/new_operation.html",
        **wording.TEMPLATE_FUNCTIONS,
        status=refusal.status,
        **first_step,
        **form_context(request, form, refusal, check, operation.options),
        **_third_step(request, operation, check, full_check, first_step["cause"]),
        consent={"consent": 1} if has_consent else {},
        slow=slow,
        list_form=list_form,
        list_problem=list_problem,
        list_notice=last_list.sentence(request, operation),
        letters_url=letters_url,
        then_letters=form is None or _LETTERS_FIELD in form,
        wants_preview=wants_preview,
        accept_growth=form is not None and _GROWTH_FIELD in form,
        search_words=search_words.WORDS,
    )


def _letters_url(request: Request, operation: OperationForm) -> str | None:
    """Return the preview of the same change for dead letters, if the kind skips them."""
    if operation.kind is None or (op_kind := operation.kind.for_dead_letters) is None:
        return None
    spec = {
        f"{op_kind}.{name}": operation.spec_texts.get(f"{operation.kind.name}.{name}")
        for name in KINDS[op_kind].spec_fields()
    }
    fields = spec | operation.options
    return url_for(request, "/operations/new", q=operation.q, op_kind=op_kind, check=1, **fields)


def _retries_only_letters(check: Check) -> bool:
    letters = (check.preview["ineligible"] or {}).get("dead_letter")
    return KINDS[check.preview["op_kind"]].offers_dead_letters and not check.jobs and bool(letters)


def _field_problem(spec: Kind, job_filter: JobFilter, error: ValidationError) -> dict[str, str]:
    """Return the problem for the field that the operator has to change."""
    for state, name in spec.on_request.items():
        if job_filter.state is state and state not in spec.states:
            return {f"{spec.name}.{name}": f"This is required for {job_filter.state} workflows."}
    if spec_problems := [
        refused for refused in error.fields if refused.field in spec.spec_fields()
    ]:
        hint = f"; {error.hint}" if error.hint else ""
        return {f"{spec.name}.{refused.field}": refused.message + hint for refused in spec_problems}
    return {"q": without_field_names(error)}


async def _check(request: Request, target: Target, spec: Kind, job_filter: JobFilter) -> Check:
    max_ms = pages.CHECK_MAX_MS
    options: dict[str, Any] = limits_of(request) | {"max_ms": max_ms, "with_rivals": True}

    async def count() -> Preview:
        async with (
            nullcontext()
            if isinstance(target, Mapping)
            else bounded(target, "counting these jobs", _IF_SLOW, max_ms=max_ms)
        ):
            return await preview(target, spec.name, job_filter, spec.to_json(), **options)

    check = await pages.check(target, spec, count)
    warnings = without(check.preview["warnings"], Code.UNMATCHED_VALUES)  # the page lists them
    return replace(check, preview=check.preview | {"warnings": warnings})


async def _without_consent(
    request: Request, target: Target, full_check: Check, job_filter: JobFilter
) -> Check:
    """Leave out the jobs that the page asks about separately, unless there are no others."""
    if not (consent_cases := needing_consent(full_check.preview)):
        return full_check
    others = await _check(request, target, full_check.spec, leaving_out(job_filter, consent_cases))
    return others if 0 < others.jobs < full_check.jobs else full_check


def _third_step(
    request: Request,
    form: OperationForm,
    check: Check | None,
    full_check: Check | None,
    cause: str | None,
) -> dict[str, Any]:
    """Return the third step's context. `full_check` includes the jobs that need consent."""
    if check is None or full_check is None or form.spec is None or form.filter is None:
        return {}
    consent_cases = [] if check.jobs == full_check.jobs else needing_consent(full_check.preview)
    job_filter = leaving_out(form.filter, consent_cases)
    return {
        "reasons": list_reports.REASONS,
        "filter_words": search_text.sentence(job_filter, cause),
        "filter_text": search_text.write(job_filter),
        "asked": consent_cases,
        "asked_jobs": full_check.jobs - check.jobs,
        "commands": submit_commands(request, {**check.preview, "hold_jobs": check.hold_choice}),
    }


@dataclass(frozen=True, slots=True)
class MatchCounts:
    """Counts of the matching jobs: those that can be changed, and the rest by state."""

    eligible: Count
    ineligible: Count
    ineligible_by_state: Mapping[str, Count]
    states: frozenset[JobState]
    """The states in which some jobs match, or might match."""

    @property
    def matched(self) -> Count:
        """The number of all matching jobs."""
        return self.eligible + self.ineligible

    @property
    def alternatives(self) -> list[type[Kind]]:
        """The kinds that could change some of the other jobs. Erasing them is no alternative, and
        only workflows take a signal.
        """
        kinds = (
            kind for kind in KINDS.values() if not kind.erases_records and kind.name != "signal"
        )
        return [kind for kind in kinds if not _groups(kind).isdisjoint(self.ineligible_by_state)]


async def _which(target: Target, operation: OperationForm) -> dict[str, Any]:
    """Return what the first step shows."""
    counts = None
    slow = None
    if operation.filter is not None:
        try:
            job_filter = (await near_matches.settle(target, operation.filter)).filter
            counts = await _count(target, job_filter, _states(operation))
        except TooSlow as error:
            slow = error
        except ValidationError as error:
            operation.problems["q"] = without_field_names(error)
    return {
        "form": operation,
        "which": counts,
        "which_slow": slow,
        "offered": _offered(counts),
        "cause": await example_error(target, operation.filter),
    }


def _offered(counts: MatchCounts | None) -> list[str]:
    """Return the kinds that apply to some of the jobs, or all kinds if none does."""
    states = counts.states if counts else frozenset()
    fitting = [name for name, kind in KINDS.items() if states & {*kind.eligible, *kind.on_request}]
    return fitting or list(KINDS)


def _groups(kind: Kind | type[Kind]) -> frozenset[str]:
    """Return the states that a kind changes. Dead letters count as a state of their own."""
    source = kind.jobs if isinstance(kind, Kind) else kind.source
    if source.letters:
        return frozenset({_DEAD})
    states: frozenset[str] = kind.states if isinstance(kind, Kind) else kind.eligible
    return states | {_DEAD} if source.letters is None else states


def _states(operation: OperationForm) -> frozenset[str]:
    """Return the job states that are eligible for the change chosen so far."""
    if chosen := operation.spec or operation.kind:
        return _groups(chosen)
    return frozenset(state for kind in KINDS.values() for state in _groups(kind))


async def _split_failed(target: Target, job_filter: JobFilter, failed: Count) -> dict[str, Count]:
    """Count dead letters and other failed jobs. Return nothing if they can't be told apart."""
    only_letters = job_filter.model_copy(
        update={"state": JobState.FAILED, "dlq_at_gte": job_filter.dlq_at_gte or _EPOCH}
    )
    try:
        dead = await fleet.count(target, only_letters)
    except TooSlow:
        return {}
    bound = (failed + dead).bound
    if bound == "at_least":
        return {}
    return {JobState.FAILED: Count(max(failed.jobs - dead.jobs, 0), bound), _DEAD: dead}


async def _count(target: Target, job_filter: JobFilter, eligible: frozenset[str]) -> MatchCounts:
    if job_filter.state is not None:
        by_state = {job_filter.state: await fleet.count(target, job_filter)}
    else:
        counted = await fleet.counts_by_state(target, job_filter)
        by_state = {state: counted[state] for state in STATES if state in counted}
    groups: dict[str, Count] = {state.value: count for state, count in by_state.items()}
    failed = by_state.get(JobState.FAILED, ZERO)
    # As in the preview, dead letters count as failed unless the change tells them apart.
    if failed != ZERO and (JobState.FAILED in eligible) != (_DEAD in eligible):
        groups |= await _split_failed(target, job_filter, failed)
    if _DEAD in eligible and _DEAD not in groups:
        eligible |= {JobState.FAILED}
    return MatchCounts(
        ineligible=total(count for state, count in groups.items() if state not in eligible),
        eligible=total(count for state, count in groups.items() if state in eligible),
        states=frozenset(state for state, count in by_state.items() if count != ZERO),
        ineligible_by_state={
            state: count for state, count in groups.items() if state not in eligible and count.jobs
        },
    )
