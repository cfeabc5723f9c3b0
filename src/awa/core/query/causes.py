"""The causes of failures: jobs grouped by the fingerprint of their last error."""

from collections import Counter, defaultdict
from collections.abc import Sequence
from typing import Final

from awa.core.db import run
from awa.core.db.reading import bounded
from awa.core.db.run import Connection, Row
from awa.core.errors import TooSlow
from awa.core.query.filter import JobFilter
from awa.core.query.sample import count_of

SAMPLE_JOBS: Final = 10_000
ERRORS_MAX_ROWS: Final = 3_000
# Causes with a failure this recent are listed before older ones, whatever their job counts.
ONGOING_S: Final = 15 * 60
STATES: Final = ("retryable", "available", "failed", "dead")


async def causes(
    conn: Connection, *, queue: str | None = None, kind: str | None = None
) -> list[Row]:
    """Return the causes of retryable, failed and dead jobs, ongoing and large ones first.

    Raises TooSlow.
    """
    params = {
        "queues": None if queue is None else [queue],
        "kind": kind,
        "sample": SAMPLE_JOBS,
        "errors_max": ERRORS_MAX_ROWS,
    }
    by_cause: dict[str, list[Row]] = defaultdict(list)
    async with bounded(conn, "grouping the failures", "try again in a moment"):
        for row in await run.rows(conn, "query/causes", params):
            by_cause[row["fingerprint"]].append(row)
    found = map(_cause, by_cause.values())
    return sorted(
        found, key=lambda one: (not one["ongoing"], -one["jobs"].jobs, one["fingerprint"])
    )


async def example(conn: Connection, given: JobFilter, job_ids: Sequence[int]) -> str | None:
    """Return an error message with the filter's cause, from these jobs or else from a sample."""
    params = {"ids": list(job_ids), "fingerprint": given.error_fingerprint}
    try:
        async with bounded(conn, "reading the errors", "try again in a moment"):
            found = await run.rows(conn, "query/example_error", params)
        found = found or await causes(conn, queue=given.queue, kind=given.kind)
    except TooSlow:
        return None  # the caller shows the fingerprint
    for one in found:
        if one["fingerprint"] == given.error_fingerprint:
            return ": ".join(filter(None, [one["error_kind"], one["error"]]))
    return None


def _cause(rows: list[Row]) -> Row:
    dated = [row for row in rows if row["last_at"]]
    newest = max(dated, key=lambda row: row["last_at"], default=rows[0])
    states = {state: count_of(row for row in rows if row["state"] == state) for state in STATES}
    return {
        **{name: newest[name] for name in ("fingerprint", "error_kind", "error", "last_at")},
        "since": min((row["since"] for row in dated), default=None),
        "ongoing": any(row["quiet_s"] < ONGOING_S for row in dated),
        "jobs": count_of(rows),
        "states": {state: count for state, count in states.items() if count.jobs},
        "queues": _most_affected(rows, "queue"),
        "kinds": _most_affected(rows, "kind"),
    }


def _most_affected(rows: list[Row], column: str) -> list[str]:
    jobs: Counter[str] = Counter()
    for row in rows:
        jobs[row[column]] += row["jobs"]
    return [name for name, _ in jobs.most_common()]
