"""The client's methods that find what jobs have in common."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime, timedelta
from functools import partial
from typing import TYPE_CHECKING, Any

from awa.core import lazy
from awa.core.checks import JOB_ID_MAX, check_whole_number
from awa.core.query.redaction.masking import Mask
from awa.toolkit import merge
from awa.toolkit.client import ClientBase

if TYPE_CHECKING:
    from awa.core.query.advising import history, remarks
    from awa.core.query.filter import JobFilter
    from awa.jobs.causes import grouping_advice, groups, period, why
    from awa.jobs.causes.groups import Group
    from awa.jobs.causes.why import Explanation
    from awa.toolkit import selection
else:
    selection = lazy.module("awa.toolkit.selection")
    history = lazy.module("awa.core.query.advising.history")
    remarks = lazy.module("awa.core.query.advising.remarks")
    grouping_advice = lazy.module("awa.jobs.causes.grouping_advice")
    JobFilter = lazy.hint("awa.core.query.filter", "JobFilter")
    groups = lazy.module("awa.jobs.causes.groups")
    period = lazy.module("awa.jobs.causes.period")
    why = lazy.module("awa.jobs.causes.why")
    Group = lazy.hint("awa.jobs.causes.groups", "Group")
    Explanation = lazy.hint("awa.jobs.causes.why", "Explanation")


class CauseMethods(ClientBase):
    """The client's methods that find what jobs have in common."""

    async def count_jobs(
        self,
        filter: JobFilter | Mapping[str, Any] | str | None = None,
        by: str = "state",
        *,
        limit: int | None = None,
        exact: bool = False,
    ) -> list[Group]:
        """Count the matching jobs, grouped by a value.

        If retention has deleted jobs of the filter's period, a log warning says what is covered.

        Args:
            filter: A search such as `"queue:mail age:>1h"`, an `awa.JobFilter`, or a mapping of
                its fields. None counts all jobs.
            by: The value to group by.

                - "state", "kind", "queue" or "release".
                - "cause": The fingerprint of the last error, which similar errors share.
                - "tags": Every tag, so a job can count in several groups.
                - "tag:tenant": The remainder of the tags that start with "tenant:".
                - "arg:customer.id": The argument at this path.
                - "context:tenant" or "meta:import.id": That value of the context or the metadata.
            limit: Return only this many of the largest groups.
            exact: Read all jobs. By default, large counts are estimated from a sample.

        Returns:
            The groups, largest first. Each has its `value`, the number of `jobs`, and whether that
            number is `exact`. Jobs without the value are counted under None. `is_partial` marks a
            value that was truncated, or a URL whose password was removed.

        Raises:
            ValidationError: If an argument is invalid.
            AwaError: If counting takes too long (code `too_slow`).

        Example:
            >>> job = await client.insert({"to": "ada"}, kind="send_mail", queue="mail")
            >>> groups = await client.count_jobs({"state": "available"}, by="queue")
            >>> {group["value"]: group["jobs"] for group in groups}
            {'mail': 1}
        """
        if limit is not None:
            check_whole_number(limit, "limit", 1, JOB_ID_MAX)
        job_filter = await selection.for_reading(self._databases, filter)
        mask = self._counting_mask()
        count = partial(groups.count_by, self._databases, job_filter, by, mask=mask, limit=limit)
        counts = await count(exact=exact)
        # An empty list can't say that it comes from a sample.
        if not counts["items"] and counts["is_sample"]:
            counts = await count(exact=True)
        unreachable = counts.get("unreachable", ())
        if isinstance(filter, str):
            warnings = await grouping_advice.about_groups(
                self._databases, job_filter, counts, mask=mask, without=unreachable
            )
            remarks.log(warnings)
        elif history.has_period(job_filter):  # without one, it asks for the stored jobs
            remarks.log(await history.coverage(self._databases, job_filter, without=unreachable))
        items = counts["items"]
        return merge.Listed(items, counts["unreachable"]) if "unreachable" in counts else items

    async def explain_failures(
        self,
        filter: JobFilter | Mapping[str, Any] | str | None = None,
        *,
        since: datetime | timedelta | str | None = None,
        until: datetime | timedelta | str | None = None,
    ) -> Explanation:
        """Find what recent failures have in common, as the command `awa why` does.

        It compares failed attempts with successful attempts, and reports values, such as a release
        or a customer, that are much more frequent among the failures.

        Args:
            filter: A search such as `"queue:mail age:>1h"`, an `awa.JobFilter`, or a mapping of
                its fields. None examines all jobs.
            since: The start of the period: a time, or a duration before now such as "6h". The
                default is one hour before its end.
            until: The end of the period, in the same forms. The default is now. The terms
                `errored:` and `failed:` in the filter also limit the period.

        Returns:
            The comparison. Each of its `findings` has a `sentence` for people, the shared `traits`,
            and searches for the jobs to `hold` and to `retry`. Its `success_share` is weighted by
            where the failures occurred. If there are no findings, `verdict` explains why.

        Raises:
            ValidationError: If an argument is invalid.
            AwaError: If reading the attempts takes too long (code `too_slow`).
        """
        job_filter = await selection.for_reading(self._databases, filter)
        mask = self._counting_mask()
        explanation = await why.explain(
            self._databases, job_filter, mask=mask, period=period.read_period(since, until)
        )
        if isinstance(filter, str):
            warnings = job_filter.warnings()
            if not explanation["failures"]:
                unreachable = explanation.get("unreachable", ())
                warnings = await remarks.about(self._databases, job_filter, without=unreachable)
            remarks.log(warnings)
        return explanation

    def _counting_mask(self) -> Mask:
        return Mask.of(self.settings.masked_keys).for_reader(sees_all=True)
