"""Count the jobs of a change in groups of similar jobs, so that one pass yields all totals."""

from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from psycopg import sql

from awa.batch.request.candidates import Candidates, Counts, values_after
from awa.batch.request.consequence_counts import Counted
from awa.batch.request.consequences.change import Change
from awa.batch.request.plan import Bound, Count
from awa.core.db.run import Connection, Row

DIMENSIONS: Final = ("queue", "kind", "state", "priority")


@dataclass(frozen=True, slots=True)
class Groups:
    """The rows of `counting/groups`."""

    matched: list[Row]
    ineligible: Counts
    """For an undo, the jobs that it can't restore, by reason."""
    gone_ids: list[int]
    """For an undo, the jobs that no longer wait. A long list is incomplete."""

    def by(self, column: str) -> Counts:
        """Count the matched jobs by the values of a column, the most frequent first."""
        counts: Counts = defaultdict(int)
        for group in self.matched:
            counts[str(group[column])] += group["jobs"]
        return dict(sorted(counts.items(), key=lambda pair: (-pair[1], pair[0])))

    @property
    def changing(self) -> list[Row]:
        """The groups whose jobs would change."""
        return [group for group in self.matched if group["stays"] is None]

    @property
    def count(self) -> Count:
        """The totals that a plan token signs."""
        by_skip_reason = self.by("stays")
        return Count(
            sum(by_skip_reason.values()),
            by_skip_reason.get("noop", 0),
            self.by("queue"),
            self.by("state"),
        )

    @property
    def bound(self) -> Bound:
        """The bound that separates these jobs from later ones."""
        return Bound(
            max((group["last_id"] for group in self.matched), default=0),
            max(filter(None, (group["since"] for group in self.matched)), default=None),
        )


async def read(conn: Connection, change: Change, jobs: Candidates, *, hints: bool) -> Groups:
    """Count the jobs. With `hints`, also by the ties that they may have."""
    rows = await jobs.count(
        conn,
        "counting/groups",
        after=values_after(change),
        hints=sql.SQL(change.hints if hints else "0"),
        skip_reason=sql.SQL(change.skip_reason),
        ended_at=jobs.ended_at,
        gone_ids=jobs.gone_ids,
    )
    ineligible: Counter[str] = Counter()
    for row in rows:
        if row["why_not"]:
            ineligible[row["why_not"]] += row["jobs"]
    return Groups(
        matched=[row for row in rows if not row["why_not"]],
        ineligible=dict(ineligible.most_common()),
        gone_ids=[job_id for row in rows for job_id in row["gone_ids"] or ()],
    )


async def without_skipped(
    conn: Connection, change: Change, jobs: Candidates, counted: Sequence[Counted]
) -> Candidates:
    """Return the jobs without the skipped ones, if there are any that no group shows."""
    found = (case.applied for case in counted if case.jobs and case.applied.is_counted_skip)
    skips = [applied for applied in found if not applied.is_in_skip_reason]
    if not skips:
        return jobs
    cases = [
        f"CASE WHEN {skip.hint or 'true'} THEN {skip.condition} END"
        for skip in skips
        if not skip.is_looked_up
    ]
    fragments = {
        "skip_reason": sql.SQL(change.looked_up_reason),
        "is_skipped": sql.SQL(" OR ".join(cases) or "false"),
        "after": values_after(change),
    }
    (row,) = await jobs.read(conn, "consequences/not_skipped", fragments)
    return jobs.only(row["ids"])
