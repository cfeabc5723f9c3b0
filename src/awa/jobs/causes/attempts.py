"""Draw the failed and the successful attempts of a period, and read their traits.

A job counts with its first failure in the period only. Its retries aren't independent evidence, and
they run on whichever release comes next.
"""

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from datetime import datetime
from math import isfinite
from typing import Any, Final, Self

from psycopg import sql

from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.query.field import Trait as FieldTrait
from awa.core.query.fields import FIELDS, fields_with
from awa.core.query.filter import JobFilter
from awa.core.query.finding.matches import COSTLY_SAMPLE_JOBS, Matches
from awa.core.query.finding.sample import COMPLETED_SAMPLE_JOBS
from awa.core.query.listed import PATH_MAX_CHARS, VALUE_MAX_CHARS, key_of
from awa.core.query.redaction.copies import Secrets
from awa.core.query.redaction.masking import Mask
from awa.core.query.sql import compile_filter
from awa.core.units.formatting import Count
from awa.jobs.causes.contrast import Attempt, Trait
from awa.jobs.causes.period import Period

FAILURES_MAX_ROWS: Final = 1_000
SUCCESSES_MAX_ROWS: Final = 2_000
# Above these numbers of jobs, a sample contains enough attempts.
EXACT_MAX_FAILURES: Final = 10_000
EXACT_MAX_SUCCESSES: Final = 50_000
# The failures and the successes each get this share of a query's time limit.
EXACT_TIME_SHARE: Final = 0.3
ARGS_MAX_BYTES: Final = 4 * 1024 * 1024
ONE_ARGS_MAX_BYTES: Final = 64 * 1024
SCOPE_MAX_BYTES: Final = 4 * 1024
VALUES_MAX_COUNT: Final = 100
LIST_MAX_ITEMS: Final = 10
# Samples consist of pages, whose jobs often come from one producer and so prove no more than one.
BLOCK_IDS: Final = 64
# Erasures are routine, so they are ignored up to this share of the remaining successes.
ERASED_MAX_SHARE: Final = 0.1

SCOPE_FIELDS: Final = fields_with(FieldTrait.SCOPE)
"""The fields of a filter that say which work is meant, whatever its outcome and time."""
_ALSO_OF_SUCCESSES: Final = frozenset(
    {"created_at_gte", "created_at_lt", "release", "parent_id", "operation_id"}
)
# These fields apply to each failed attempt, whatever has become of its job since.
_OF_ATTEMPT: Final = frozenset({"release", "error_contains", "error_fingerprint"})

_PATH_SIGNS: Final = frozenset(".=[]*")
_INDEXES: Final = tuple(map(str, range(LIST_MAX_ITEMS)))
# The kinds of errors that a job gets without failing an attempt.
_NOT_FAILURES: Final = ["Cancel", "Cancelled", "Expired", "Revoked", "Skipped", "UnknownJobKind"]


@dataclass(frozen=True, slots=True)
class Successes:
    """The successful attempts that were drawn from a database."""

    comparable: list[Row]
    """Successes of the kinds and queues that have failures."""
    others: list[Row]
    """Successes of all kinds and queues."""
    deleted_upto: datetime | None
    """If successes of the period may have been deleted, the time after which all are stored."""


@dataclass(frozen=True, slots=True)
class Drawn:
    """A sample of attempts, with the size and the latest time of its population."""

    rows: list[Row]
    jobs: Count
    newest: datetime | None

    @classmethod
    def of(cls, rows: list[Row], is_exact: bool) -> Self:
        """Convert the rows of `causes/attempts`."""
        jobs = Count(rows[0]["jobs"], "exact" if is_exact else "about")
        return cls([row for row in rows if row["id"] is not None], jobs, rows[0]["newest"])


@dataclass(frozen=True, slots=True)
class _CachingMask(Mask):
    """A mask that examines each name once, because thousands of jobs repeat a few names."""

    known: dict[str, bool] = field(default_factory=dict, compare=False)

    def hides(self, name: str) -> bool:
        """Return whether the value of this field is hidden."""
        if name not in self.known:
            self.known[name] = Mask.hides(self, name)
        return self.known[name]


async def failures(
    conn: Connection, job_filter: JobFilter, period: Period, *, share: int, latest: bool = False
) -> Drawn:
    """Draw the matching jobs that failed in the period, each with its first failure in it.

    `share` databases divide the rows. With `latest`, each job has its last failure instead.
    """
    if period.is_empty:
        return Drawn([], Count(0), None)
    columns, column_params = _failure_columns(job_filter.only(_OF_ATTEMPT), latest=latest)
    of_job = job_filter.only(FIELDS.keys() - _OF_ATTEMPT)
    matches = Matches(
        "causes/attempts",
        # The job of a matching attempt has this text as well, and that is quicker to check.
        of_job.model_copy(update={"error_contains": job_filter.error_contains}),
        columns,
        _params(period, FAILURES_MAX_ROWS // share, share) | column_params,
        condition=run.statement("causes/has_errors"),
        sample_jobs=COSTLY_SAMPLE_JOBS,
        exact_max_jobs=EXACT_MAX_FAILURES,
        exact_time_share=EXACT_TIME_SHARE,
    )
    return Drawn.of(*await matches.read(conn))


def _failure_columns(of_attempt: JobFilter, *, latest: bool) -> tuple[sql.Composed, Row]:
    """Return the columns of a job with one failure that matches a filter, and their parameters."""
    order = sql.SQL("DESC" if latest else "ASC")
    predicate = compile_filter(of_attempt)
    searched = [name for part in (of_attempt, *of_attempt.exclusions) for name in part.given()]
    candidates: sql.Composable = run.statement("causes/failures_in_period")
    if searched:
        candidates = run.statement("causes/searched_failures").format(
            failures=candidates, predicate=predicate.sql, order=order
        )
    columns = run.statement("causes/failure_columns").format(failures=candidates, order=order)
    return columns, predicate.params | {"not_failures": _NOT_FAILURES, "searched": searched}


async def successes(
    conn: Connection, job_filter: JobFilter, period: Period, failed: list[Row], *, share: int
) -> Successes:
    """Draw completed jobs of the kinds and queues that have `failed`, and of all kinds."""
    # These terms limit the time of the failures, so the successes have to be from that time too.
    period = period.within(job_filter.finalized_at_gte, job_filter.finalized_at_lt)
    period = period.within(job_filter.dlq_at_gte, job_filter.dlq_at_lt)
    if period.is_empty:
        return Successes([], [], None)
    scope = job_filter.only(SCOPE_FIELDS | _ALSO_OF_SUCCESSES).given() | {"state": "completed"}
    params = _params(period, SUCCESSES_MAX_ROWS // share, share)
    params |= {"block_ids": BLOCK_IDS}
    pairs = Counter((row["kind"], row["queue"]) for row in failed)
    kinds = [kind for kind, _ in pairs]
    queues = [queue for _, queue in pairs]

    def completed(fields: Row, more: Row, **limits: Any) -> Matches:
        return Matches(
            "causes/attempts",
            JobFilter.parse(scope).model_copy(update=fields),
            run.statement("causes/success_columns"),
            params | more,
            **limits,
        )

    # A sample of all history has few jobs of a short period. With its bounds, all of them are read.
    ended = {"finalized_at_gte": period.since, "finalized_at_lt": period.until}
    comparable, _ = await completed(
        {"kinds": sorted(set(kinds)), "queues": sorted(set(queues)), **ended},
        {"kinds": kinds, "queues": queues, "quotas": list(pairs.values())},
        exact_max_jobs=EXACT_MAX_SUCCESSES,
        exact_time_share=EXACT_TIME_SHARE,
    ).read(conn)
    fewer = {"rows_max": params["rows_max"] // 2, "args_max_bytes": params["args_max_bytes"] // 4}
    others = await completed({}, fewer, sample_jobs=COMPLETED_SAMPLE_JOBS).of_sample(conn)
    # This is read last, so that it includes deletions during the statements above.
    deleted_upto = await last_deletion(conn, period, kinds, queues, remaining=comparable[0]["jobs"])
    return Successes(_after(comparable, deleted_upto), _after(others, deleted_upto), deleted_upto)


async def last_deletion(
    conn: Connection,
    period: Period,
    kinds: list[str] | None = None,
    queues: list[str] | None = None,
    *,
    remaining: int = 0,
) -> datetime | None:
    """Return the time up to which completed jobs may be missing, unless it is before the period.

    `remaining` is the number of the period's successes that are still stored.
    """
    erased_max = ERASED_MAX_SHARE * remaining
    params = {"since": period.since, "kinds": kinds, "queues": queues, "erased_max": erased_max}
    deleted_upto: datetime | None = await run.value(conn, "causes/deleted_upto", params)
    return deleted_upto


def _after(rows: list[Row], deleted_upto: datetime | None) -> list[Row]:
    """Leave out the survivors of a deletion, such as jobs with `keep`. They aren't typical."""
    drawn = Drawn.of(rows, False).rows
    return [row for row in drawn if deleted_upto is None or row["at"] > deleted_upto]


def _params(period: Period, rows: int, share: int) -> Row:
    return {
        "since": period.since,
        "until": period.until,
        "rows_max": rows,
        "args_max_bytes": ARGS_MAX_BYTES // share,
        "one_args_max_bytes": ONE_ARGS_MAX_BYTES,
        "scope_max_bytes": SCOPE_MAX_BYTES,
        "block_ids": 1,
        **dict.fromkeys(("kinds", "queues", "quotas")),
    }


def attempts_of(
    database: str,
    failed: list[Row],
    comparable: list[Row],
    others: list[Row],
    mask: Mask,
    *,
    secrets: Secrets,
) -> Iterator[Attempt]:
    """Yield the attempts that were drawn from a database, without their hidden values.

    Findings name only the traits of failures, so `secrets` are the secrets of the failed jobs.
    """
    mask = _CachingMask(mask.names, mask.renamed, shows_positional=mask.shows_positional)
    # Jobs from before the declaration count too, or a deploy would look like a tenant's failure.
    scoped = (row for row in (*failed, *comparable, *others) if row["has_scope"])
    scope = {key for row in scoped for key in row["context"] or ()}

    def attempt(row: Row, traits: list[Trait], **flags: Any) -> Attempt:
        return Attempt(
            at_s=row["at"].timestamp(),
            kind=row["kind"],
            queue=row["queue"],
            traits=traits,
            duration_s=row["duration_s"] or 0.0,
            database=database,
            has_args=isinstance(row["args"], dict),
            has_runtime=row["has_runtime"],
            job_state=row["state"],
            job_attempts=row["attempt"],
            last_release=row["last_release"],
            also_failed_on=row["also_failed_on"],
            **flags,
        )

    of_failures = [(row, _traits(row, scope, mask)) for row in failed]
    visible = {
        trait
        for row, traits in of_failures
        for trait in traits
        if trait.by == "release" or secrets.hide(row["id"], str(trait.value)) == str(trait.value)
    }
    for row, traits in of_failures:
        yield attempt(row, [trait for trait in traits if trait in visible], has_failed=True)
    alike_ids = {row["id"] for row in comparable}
    other_ids = {row["id"] for row in others}
    for job_id, row in {row["id"]: row for row in (*others, *comparable)}.items():
        is_alike = job_id in alike_ids
        is_any = job_id in other_ids
        traits = _traits(row, scope, mask)
        yield attempt(row, traits, has_failed=False, is_alike=is_alike, is_any=is_any)


def _traits(row: Row, scope: set[str], mask: Mask) -> list[Trait]:
    tags = (tag for tag in row["tags"] if ":" not in tag or not mask.hides(tag.rpartition(":")[0]))
    traits = [Trait("tags", tag) for tag in tags if mask.text(tag) is tag]
    if isinstance(context := row["context"], dict):
        owner = {key: value for key, value in context.items() if key in scope}
        traits += _values("context", owner, mask)[0]
    if isinstance(row["args"], dict):
        arguments, has_secrets = _values("arg", row["args"], mask)
        traits += arguments
        if has_secrets:  # a URL or a tag may repeat one
            texts = [str(trait.value) for trait in traits]
            masked = mask.messages(texts, row["args"])
            traits = [
                trait for trait, old, new in zip(traits, texts, masked, strict=True) if old == new
            ]
    return [*traits, Trait("release", row["release"])] if row["release"] else traits


def _values(source: str, values: dict[str, Any], mask: Mask) -> tuple[list[Trait], bool]:
    """Return the values that a search can name, the outermost first, and whether others exist
    that are hidden or weren't read.
    """
    traits: list[Trait] = []
    has_more = False
    parts: list[tuple[str, Any]] = [(f"{source}:", values)]
    for prefix, part in parts:  # breadth first: the loop appends the nested objects and lists
        is_list = isinstance(part, list)
        has_more |= is_list and len(part) > LIST_MAX_ITEMS
        for key, value in zip(_INDEXES, part, strict=False) if is_list else part.items():
            if len(traits) + len(parts) > VALUES_MAX_COUNT:
                return traits, True
            by = f"{prefix}{key}"
            is_hidden = not is_list and mask.hides_field(key, part)
            is_hidden |= isinstance(value, str) and mask.text(value) is not value
            is_hidden |= mask.text(key) is not key
            if is_hidden or not _is_plain(key) or len(by) > PATH_MAX_CHARS:
                has_more = True
            elif isinstance(value, dict | list):
                parts.append((f"{by}.", value))
            elif isinstance(value, bool):
                traits.append(Trait(by, value))
            elif _is_listable(value):
                traits.append(Trait(by, key_of(value)))
    return traits, has_more


def _is_plain(key: str) -> bool:
    return key not in ("", "$") and key.isprintable() and _PATH_SIGNS.isdisjoint(key)


def _is_listable(value: object) -> bool:
    if isinstance(value, str):
        return len(value) <= VALUE_MAX_CHARS and "\0" not in value
    return isinstance(value, int) or (isinstance(value, float) and isfinite(value))
