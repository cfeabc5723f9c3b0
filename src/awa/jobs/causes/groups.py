"""Count the jobs of a search by a value: their kind, a tag, an argument, their release or cause."""

from collections.abc import Mapping
from dataclasses import dataclass
from functools import partial
from typing import Annotated, Any, Final, NotRequired, TypedDict

from psycopg import sql

from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.errors import TooSlow, invalid_field
from awa.core.fleet.gather import as_databases, gather
from awa.core.query import operations
from awa.core.query.filter import JobFilter
from awa.core.query.finding import variants
from awa.core.query.finding.count import AT_MOST_JOBS
from awa.core.query.finding.matches import COSTLY_SAMPLE_JOBS, Matches
from awa.core.query.finding.sample import SAMPLE_JOBS
from awa.core.query.finding.walk import NARROW_HINT
from awa.core.query.paths import FIELD_OF_SOURCE, METADATA_FIELDS, stored_path
from awa.core.query.redaction import copies
from awa.core.query.redaction.masking import DEFAULT_MASK, MASKED, Mask
from awa.core.query.redaction.url_secrets import without_open_password
from awa.core.query.rule_values import (
    SHOWN_MAX_CHARS,
    check_per,
    hide_with_prefix,
    is_hidden,
    is_job_data,
    may_name_hidden_key,
    one_line,
)
from awa.core.units.formatting import Bound, Count, quantity
from awa.toolkit.fleet import Target

GROUPS_MAX_COUNT: Final = 200_000
VALUE_MAX_CHARS: Final = 2_000
# The limit per database. Beyond it, values are truncated to the length that a table shows.
VALUES_MAX_BYTES: Final = 8 * 1024 * 1024
CAUSE_MAX_MESSAGES: Final = 300
# Up to this many jobs are counted exactly if their value needn't be parsed or looked up.
CHEAP_MAX_JOBS: Final = 3_000_000
# Somebody has asked for these numbers, so they may take longer than other queries.
EXACT_TIME_SHARE: Final = 2.5
NAMED: Final = ("state", "kind", "queue", "tags", "release", "cause")
"""The values that need no name of a tag or an argument."""
BY_EXAMPLES: Final = (
    "state, kind, queue, release, cause, tag:tenant, arg:customer.id, context:tenant, "
    "meta:import.id, or tags"
)


class Group(TypedDict):
    """The jobs that share one value.

    Attributes:
        value: The shared value, or None for the jobs that have no such value.
        jobs: The number of jobs.
        exact: False if the number is an estimate, or if a database is missing.
        is_partial: True if `value` is truncated or partly hidden. The key may be absent.
        error: When grouping by cause, a message that stands for all of its jobs.
        variants: If the messages of a cause differ, as HTTP 404 and 503 do, each `error` with its
            count of `jobs`. The key may be absent.
    """

    value: Annotated[str | bool | None, "null for the jobs that have no such value"]
    jobs: int
    exact: Annotated[bool, "false for an estimate, and if a database is missing"]
    is_partial: NotRequired[Annotated[bool, "true if `value` is cut off, or a part is hidden"]]
    error: NotRequired[Annotated[str | None, "of a cause: a message that stands for all its jobs"]]
    variants: NotRequired[Annotated[list[variants.Variant], "of a cause whose messages differ"]]


class Groups(TypedDict):
    """The jobs of a search, counted by a value."""

    by: str
    items: Annotated[list[Group], "the largest first"]
    values: Annotated[int, "the number of groups, including those beyond the limit"]
    jobs: Annotated[int, "the number of all matching jobs"]
    exact: bool
    bound: Annotated[Bound, "exact, about, or at_least (none in the sample, or a database is down)"]
    is_sample: bool
    sampled: Annotated[int, "the number of matching jobs that were read"]
    unreachable: NotRequired[dict[str, str]]


def check_by(value: object, mask: Mask) -> str:
    """Check the value by which jobs are counted. Raises ValidationError."""
    if isinstance(value, str) and value in NAMED:
        return value
    hint = "tag:tenant counts the tags that start with tenant:, and tags counts every tag"
    by = check_per(value, field="by", examples=BY_EXAMPLES, hint=hint)
    if is_hidden(by, mask):
        raise invalid_field("by", f"{by} is hidden, because it may be a secret")
    return by


async def count_by(
    target: Target,
    job_filter: JobFilter,
    by: str,
    *,
    mask: Mask,
    limit: int | None = None,
    exact: bool = False,
) -> Groups:
    """Count the matching jobs by a value. Unless `exact`, large numbers are estimated.

    Raises ValidationError and TooSlow.
    """
    matches = _matches(await operations.resolved(target, job_filter), check_by(by, mask), mask)

    async def read(_: str, conn: Connection) -> tuple[list[Row], bool]:
        rows, is_exact = (await matches.of_all(conn), True) if exact else await matches.read(conn)
        if len(rows) > GROUPS_MAX_COUNT:
            too_many = f"these jobs have more than {GROUPS_MAX_COUNT:,} different values of {by}"
            raise TooSlow(too_many, hint=NARROW_HINT)
        return rows, is_exact

    outcome = (await gather(target, read)).check()
    groups, job_ids = _merged(outcome.results, by, limit, mask, is_whole=not outcome.unreachable)
    await _hide_secrets(target, groups, job_ids, mask)
    if outcome.is_fleet:
        groups["unreachable"] = outcome.unreachable
    return groups


def is_positional(by: str, mask: Mask) -> bool:
    """Return whether the values of an accepted `by` are hidden, because they have no name."""
    source, _, path = by.partition(":")
    return source in FIELD_OF_SOURCE and mask.may_hide(stored_path(source, path))


def _matches(job_filter: JobFilter, by: str, mask: Mask = DEFAULT_MASK) -> Matches:
    sort, _, name = by.partition(":")
    if sort in METADATA_FIELDS.values():
        sort, name = "nested_value" if may_name_hidden_key(by, mask) else "metadata", by
    is_cheap = sort not in ("arg", "metadata", "nested_value", "release", "cause")
    column = sql.Identifier("j", "tags" if sort == "tag" else sort)
    key = run.statement(f"causes/key_of_{'column' if is_cheap else sort}").format(
        column=column, text_key=run.statement("causes/text_key")
    )
    values = sort if sort in ("tag", "tags", "release") else "column"
    job_id = sql.SQL("j.id" if is_job_data(by) else "NULL::bigint")
    bounds = {
        "groups_max": GROUPS_MAX_COUNT,
        "short_chars": SHOWN_MAX_CHARS,
        "max_chars": VALUE_MAX_CHARS,
        "max_bytes": VALUES_MAX_BYTES,
        "messages_max": CAUSE_MAX_MESSAGES,
    }
    return Matches(
        "finding/groups_by_cause" if by == "cause" else "causes/groups",
        job_filter,
        sql.SQL("{}, {} AS job_id").format(key, job_id),
        {"name": name, "large": job_filter.large_args is not None, **bounds},
        parts={"values": run.statement(f"causes/values_of_{values}")},
        sample_jobs=SAMPLE_JOBS if is_cheap else COSTLY_SAMPLE_JOBS,
        exact_max_jobs=CHEAP_MAX_JOBS if is_cheap else AT_MOST_JOBS,
        exact_time_share=EXACT_TIME_SHARE,
    )


@dataclass(slots=True)
class _Tally:
    """The jobs with one value in all databases. Of a long value, only the start may be known."""

    value: Any
    is_cut: bool
    jobs: int
    messages: list[tuple[str, float, int]]
    example_job: tuple[str, int]
    """The database and the id of one of the jobs."""


def _merged(
    parts: Mapping[str, tuple[list[Row], bool]],
    by: str,
    limit: int | None,
    mask: Mask,
    *,
    is_whole: bool,
) -> tuple[Groups, list[tuple[str, int]]]:
    """Return the groups of all databases, and the database and id of one job of each group.

    Each part has the rows of a database, and whether they are exact. `is_whole` is false if a
    database is missing.
    """
    is_sample = not all(exact for _, exact in parts.values())
    is_exact = is_whole and not is_sample
    tallies = _tallies({database: rows for database, (rows, _) in parts.items()})
    tallies.sort(key=lambda tally: (-tally.jobs, tally.value is None, str(tally.value)))
    listed = tallies[:limit]
    # Every row repeats the totals of its database.
    totals = [rows[0] for rows, _ in parts.values() if rows]
    estimate_bound: Bound = "about" if is_whole and totals else "at_least"
    groups: Groups = {
        "by": by,
        "items": [_group(tally, mask, is_exact=is_exact) for tally in listed],
        "values": len(tallies),
        "jobs": sum(row["population"] for row in totals),
        "exact": is_exact,
        "bound": "exact" if is_exact else estimate_bound,
        "is_sample": is_sample,
        "sampled": sum(row["sampled"] for row in totals),
    }
    return groups, [tally.example_job for tally in listed]


def _tallies(rows_by_database: Mapping[str, list[Row]]) -> list[_Tally]:
    """Add up the rows that have the same value."""
    tallies: dict[object, _Tally] = {}
    for database, rows in rows_by_database.items():
        for row in rows:
            key = value = row["value"]
            is_cut = False
            if isinstance(value, list):  # a long value, which its digest identifies
                digest, value, is_cut = value
                key = (digest,)  # a tuple can't be taken for a short value
            jobs = row["jobs"]
            messages = row.get("messages", [])
            if earlier := tallies.get(key):
                jobs += earlier.jobs
                messages += earlier.messages
                # Databases may cut a value at different lengths. Keep the longest start.
                value, is_cut = max((value, is_cut), (earlier.value, earlier.is_cut))
            tallies[key] = _Tally(value, is_cut, jobs, messages, (database, row["job_id"]))
    return list(tallies.values())


def _group(tally: _Tally, mask: Mask, *, is_exact: bool) -> Group:
    group = Group(value=tally.value, jobs=tally.jobs, exact=is_exact)
    if tally.is_cut:
        group["value"] = f"{without_open_password(tally.value)}…"
        group["is_partial"] = True
    if tally.messages:
        messages = [(mask.text(message), jobs, rows) for message, jobs, rows in tally.messages]
        if differing := variants.of_counted(messages, tally.jobs, is_exact=is_exact):
            group["variants"] = differing
        group["error"] = variants.label({"error": messages[0][0] or None, "variants": differing})
    return group


async def _hide_secrets(
    target: Target, groups: Groups, job_ids: list[tuple[str, int]], mask: Mask
) -> None:
    """Hide the secrets of URLs. Unless the reader sees all, also hide what the jobs hide."""

    async def read(name: str, conn: Connection) -> copies.Secrets:
        ids = (job_id for database, job_id in job_ids if database == name)
        return await copies.secrets_of(conn, ids, mask)

    by = groups["by"]
    hides_all = is_positional(by, mask)
    secrets: dict[str, copies.Secrets] = {}
    if job_ids and is_job_data(by) and not (mask.shows_positional or hides_all):
        databases = {name: as_databases(target)[name] for name in dict(job_ids)}
        secrets = dict.fromkeys(databases, copies.Secrets(mask))  # for one that has just gone down
        secrets |= (await gather(databases, read)).check().results
    for item, (database, job_id) in zip(groups["items"], job_ids, strict=True):
        masked = value = item["value"]
        if value is not None and hides_all:
            masked = MASKED
        elif isinstance(value, str):
            hide = partial(secrets[database].hide, job_id) if secrets else mask.text
            masked = hide_with_prefix(by, value, hide)
        if masked != value:
            item["value"] = masked
            item["is_partial"] = True


def count_of(groups: Groups, group: Group | None = None) -> Count:
    """Return the job count of a group, or the total if no group is given."""
    return Count((group or groups)["jobs"], groups["bound"])


def label(value: str | bool | None) -> str:
    """Return a value as one short line, in quotes if it could be taken for another."""
    if isinstance(value, str):
        is_unclear = value != value.strip() or value in ("(none)", "true", "false")
        return one_line(f'"{value}"' if is_unclear else value)
    return "(none)" if value is None else str(value).lower()


def estimate_note(groups: Groups) -> str | None:
    """Return a sentence about the sample, if the numbers are estimates."""
    if not groups["is_sample"]:
        return None
    if not groups["sampled"]:
        return "There are too many jobs to read at once, and none in a sample matches."
    return (
        f"These are estimates from a sample of {quantity(groups['sampled'])}. "
        "Small groups can be far off, or missing."
    )
