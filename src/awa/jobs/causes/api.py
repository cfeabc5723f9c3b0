"""The HTTP API that finds what jobs have in common."""

from typing import Annotated, Any

from fastapi import Depends, Query, Request, Response

from awa.core.checks import PAGE_DEFAULT_ROWS
from awa.core.query.advising import remarks
from awa.jobs.api.models import Counted, filter_fields, from_query
from awa.jobs.causes import grouping_advice, groups, why
from awa.jobs.causes.panels import counting_mask
from awa.jobs.causes.period import read_period
from awa.toolkit.http.access import Right, needs
from awa.toolkit.http.context import with_etag
from awa.toolkit.http.fleet import target_of, unreachable, with_gaps
from awa.toolkit.http.openapi import fields_of, shown
from awa.toolkit.http.route import Limit, api_router, mask_of
from awa.toolkit.http.shares import Use

router = api_router("/api/jobs", "jobs")

_GROUPS: dict[str, Any] = {
    "by": "tag:tenant",
    "items": [{"value": "acme", "jobs": 388, "exact": True}],
    "values": 9,
    "jobs": 400,
    "exact": True,
    "bound": "exact",
    "is_sample": False,
    "sampled": 400,
}
_FINDING: dict[str, Any] = {
    "sentence": "97 % of these failures have the tag tenant:acme, against 4 % of the successes.",
    "traits": [{"by": "tags", "value": "tenant:acme"}],
    "failure_share": 0.97,
    "success_share": 0.04,
    "p_value": 1e-30,
    "caveat": None,
    "release": None,
    "search": "tag:tenant:acme",
    "hold": "tag:tenant:acme",
    "retry": "state:failed,retryable failed:>=2026-06-01T08:30:00Z tag:tenant:acme",
}
_EXPLANATION: dict[str, Any] = {
    "since": "2026-06-01T08:30:00Z",
    "until": None,
    "failures": 400,
    "successes": 2000,
    "failed_jobs": {"jobs": 400, "exact": True, "bound": "exact"},
    "summary": "Compared 400 failed attempts with 2,000 successful attempts since 08:30 UTC.",
    "verdict": None,
    "findings": [_FINDING],
    "release": None,
    "hold": None,
    "retry": None,
}


class JobGroups(fields_of(groups.Groups, without={"unreachable"})):  # type: ignore[misc]
    """The jobs of a search, counted by a value. Each item has its `value` and `jobs`."""

    model_config = shown(_GROUPS, extra="allow")


class FailureFinding(fields_of(why.Finding)):  # type: ignore[misc]
    """Values that failures have much more often than comparable successes."""

    model_config = shown(_FINDING)


class FailureExplanation(
    fields_of(  # type: ignore[misc]
        why.Explanation, {"unreachable"}, findings=list[FailureFinding], failed_jobs=Counted
    )
):
    """A comparison of failed attempts with successful ones."""

    model_config = shown(_EXPLANATION, extra="allow")


@router.get(
    "/groups",
    summary="Count by a value",
    response_model=JobGroups,
    dependencies=[Depends(filter_fields)],
)
@needs(Right.READ)
async def count_jobs_by(
    request: Request,
    by: Annotated[str, Query(description=groups.BY_EXAMPLES, examples=["tag:tenant"])] = "state",
    limit: Limit = PAGE_DEFAULT_ROWS,
    exact: Annotated[bool, Query(description="read all jobs, for up to 20 seconds")] = False,
) -> Response:
    """Count the matching jobs by a value, the largest groups first.

    Large numbers are estimated from a sample. Hidden arguments are refused, and only admins see
    the values of positional ones.
    """
    async with target_of(request, Use.SEARCH) as target:
        job_filter = await from_query(request, target)
        mask = counting_mask(request)
        counted = await groups.count_by(target, job_filter, by, mask=mask, limit=limit, exact=exact)
        gaps = unreachable(request)
        warnings = await grouping_advice.about_groups(
            target, job_filter, counted, mask=mask, without=gaps
        )
    return with_etag(request, with_gaps(request, dict(remarks.added(counted, warnings))))


@router.get(
    "/why",
    summary="Explain failures",
    response_model=FailureExplanation,
    dependencies=[Depends(filter_fields)],
)
@needs(Right.READ)
async def explain_failures(
    request: Request,
    since: Annotated[
        str | None,
        Query(description="a time with a UTC offset, or a duration before now; the default is 1h"),
    ] = None,
    until: Annotated[
        str | None, Query(description="the end of the period, as for `since`; the default is now")
    ] = None,
) -> Response:
    """Compare the failed attempts of the matching jobs with the successes of the same period.

    Looks at scopes, tags, arguments, releases, kinds and queues, but never at hidden values.
    """
    period = read_period(since, until)
    async with target_of(request, Use.SEARCH) as target:
        job_filter = await from_query(request, target)
        explanation = await why.explain(target, job_filter, mask=mask_of(request), period=period)
        warnings = job_filter.warnings()
        if not explanation["failures"]:
            warnings = await remarks.about(target, job_filter, without=unreachable(request))
    return with_etag(request, with_gaps(request, dict(remarks.added(explanation, warnings))))
