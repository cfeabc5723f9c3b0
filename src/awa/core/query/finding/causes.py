"""The causes of failures: jobs grouped by the fingerprint of their last error."""

from collections import Counter
from collections.abc import Iterable, Sequence
from datetime import datetime
from itertools import chain, zip_longest
from typing import Final, TypedDict

from awa.core.db import run
from awa.core.db.reading import bounded, grouped
from awa.core.db.run import Connection, Row
from awa.core.errors import TooSlow
from awa.core.query.filter import JobFilter
from awa.core.query.finding.count import fit_to_totals
from awa.core.query.finding.sample import count_of
from awa.core.query.finding.variants import Variant, label, variants, warning
from awa.core.units.formatting import Count

SAMPLE_JOBS: Final = 10_000
ERRORS_MAX_ROWS: Final = 3_000
# A cause is ongoing if it has a failure this recent.
ONGOING_S: Final = 15 * 60
STATES: Final = ("retryable", "available", "failed", "dead")


class Cause(TypedDict):
    """The jobs whose last errors have one fingerprint. `error` is the newest of their messages."""

    fingerprint: str
    error_kind: str | None
    error: str | None
    last_at: datetime | None
    since: datetime | None
    ongoing: bool
    jobs: Count
    states: dict[str, Count]
    """The jobs in each of `STATES` that has any."""
    variants: list[Variant]
    """Empty if all messages are alike."""
    queues: list[str]
    """The most affected first, as in `kinds`."""
    kinds: list[str]


async def causes(
    conn: Connection, *, queue: str | None = None, kind: str | None = None
) -> list[Cause]:
    """Return the causes of retryable, failed and dead jobs, with their variants.

    The largest ongoing causes take turns with the largest of all, so neither can hide the other.
    Raises TooSlow.
    """
    return merged(await groups(conn, queue=queue, kind=kind))


async def groups(conn: Connection, *, queue: str | None, kind: str | None) -> list[Row]:
    """Return the failing jobs by cause, state, queue and kind. Raises TooSlow."""
    params = {
        "queues": None if queue is None else [queue],
        "kind": kind,
        "sample": SAMPLE_JOBS,
        "errors_max": ERRORS_MAX_ROWS,
    }
    async with bounded(conn, "grouping the failures", "try again in a moment"):
        rows = await run.rows(conn, "finding/causes", params)
        await fit_to_totals(conn, rows, JobFilter(queue=queue))
    return rows


def merged(rows: Iterable[Row]) -> list[Cause]:
    """Return the causes of the `groups` of one database, or of several."""
    by_cause = grouped(rows, "fingerprint")
    return ranked(map(_cause, by_cause.values()))


def ranked(unordered: Iterable[Cause]) -> list[Cause]:
    """Sort causes by size, alternating between the largest ongoing cause and the largest of all."""
    by_size = sorted(unordered, key=lambda cause: (-cause["jobs"].jobs, cause["fingerprint"]))
    ongoing = [cause for cause in by_size if cause["ongoing"]]
    turns = chain.from_iterable(zip_longest(ongoing, by_size))
    # An ongoing cause is in both lists, and keeps its earlier turn.
    return list({id(cause): cause for cause in turns if cause is not None}.values())


async def merged_errors(conn: Connection, job_filter: JobFilter) -> list[str]:
    """Return a warning if the filter selects a cause that merges different errors."""
    if job_filter.error_fingerprint is None or job_filter.error_contains is not None:
        return []
    try:
        all_causes = await causes(conn, queue=job_filter.queue, kind=job_filter.kind)
    except TooSlow:
        return ["Checking whether this cause has different error messages took too long."]
    errors = [
        variant
        for cause in all_causes
        if cause["fingerprint"] == job_filter.error_fingerprint
        for variant in cause["variants"]
    ]
    return warning(errors, is_one_cause=True)


async def examples(conn: Connection, job_filter: JobFilter, job_ids: Sequence[int]) -> list[Row]:
    """Return errors with the filter's cause, from these jobs or else from a sample."""
    fingerprint = job_filter.error_fingerprint
    params = {"ids": list(job_ids), "fingerprint": fingerprint}
    try:
        async with bounded(conn, "reading the errors", "try again in a moment"):
            errors = await run.rows(conn, "finding/example_error", params)
        sample = [] if errors else await groups(conn, queue=job_filter.queue, kind=job_filter.kind)
    except TooSlow:
        return []  # the caller shows the fingerprint
    return errors + [
        {"error_kind": row["error_kind"], "error": message}
        for row in sample
        if row["fingerprint"] == fingerprint
        for message, _ in chain.from_iterable(row["messages"])
    ]


def common_message(errors: Sequence[Row]) -> str | None:
    """Return a message that covers all `examples`, of one database or of several."""
    if not errors:
        return None
    forms = variants(((error["error"], 1) for error in errors), Count(len(errors)))
    message = label(errors[0] | {"variants": forms})
    return ": ".join(filter(None, [errors[0]["error_kind"], message]))


def _cause(rows: list[Row]) -> Cause:
    dated = [row for row in rows if row["last_at"]]
    newest = max(dated, key=lambda row: row["last_at"], default=rows[0])
    states = {state: count_of(row for row in rows if row["state"] == state) for state in STATES}
    return {
        "fingerprint": newest["fingerprint"],
        "error_kind": newest["error_kind"],
        "error": newest["error"],
        "last_at": newest["last_at"],
        "since": min((row["since"] for row in dated), default=None),
        "ongoing": any(row["quiet_s"] < ONGOING_S for row in dated),
        "jobs": count_of(rows),
        "states": {state: count for state, count in states.items() if count.jobs},
        "variants": variants(
            (pair for row in rows for group in row["messages"] for pair in group), count_of(rows)
        ),
        "queues": _most_affected(rows, "queue"),
        "kinds": _most_affected(rows, "kind"),
    }


def _most_affected(rows: list[Row], column: str) -> list[str]:
    jobs: Counter[str] = Counter()
    for row in rows:
        jobs[row[column]] += row["jobs"]
    return [name for name, _ in jobs.most_common()]
