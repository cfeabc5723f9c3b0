"""The groups into which a rule's `per` splits the matching jobs, and the jobs that are in none.

A `cost` is checked in the same way, with one group for the jobs that have a number.
"""

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Final, TypedDict

from psycopg import sql

from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.errors import TooSlow, invalid_field
from awa.core.fleet.gather import Databases, gather
from awa.core.query.filter import JobFilter
from awa.core.query.finding.matches import COSTLY_SAMPLE_JOBS, Matches
from awa.core.query.paths import is_internal
from awa.core.query.redaction import copies
from awa.core.query.redaction.masking import MASKED, Mask
from awa.core.query.redaction.url_secrets import without_open_password
from awa.core.query.rule_values import (
    hide_with_prefix,
    is_job_data,
    is_per,
    may_be_hidden,
    may_be_hidden_cost,
    value_label,
)
from awa.core.settings import Settings
from awa.core.units.formatting import Bound, Count
from awa.rules.defining.actions import Rule, mask_of
from awa.rules.defining.definitions import Admitting, Limit

SHOWN_MAX_GROUPS: Final = 5
# Each database of a fleet returns more groups than are shown, so that their sums are right.
READ_MAX_GROUPS: Final = 100
VALUE_MAX_CHARS: Final = 2_000
EXAMPLE_MAX_JOBS: Final = 100
READ_MAX_KEYS: Final = 500
SHOWN_MAX_KEYS: Final = 3
# Rules are created in emergencies, so an estimate soon replaces the exact numbers.
EXACT_TIME_SHARE: Final = 0.1
WAITING: Final = ("available", "scheduled", "retryable")
_STARTED: Final = ("running", "completed")


class RuleGroup(TypedDict):
    """The waiting jobs that have the same value for a rule's `per`.

    Attributes:
        value: The value, or None for the jobs that have none.
        jobs: The number of jobs.
        exact: False if the number is an estimate, or if a database is missing.
    """

    value: str | None
    jobs: int
    exact: bool


@dataclass(frozen=True, slots=True)
class _Split:
    """The rows of `rules/groups` in one database, and the keys of its jobs without a value."""

    rows: list[Row]
    is_exact: bool
    keys: dict[str, bool]
    """The keys, most common first. Those that are similar to the `per` are true."""


@dataclass(frozen=True, slots=True)
class _Field:
    """A field of a spec that names a value of each job."""

    name: str
    statement: str
    """Reads the value of a job."""
    noun: str
    verb: str
    may_be_hidden: Callable[[str, Mask], bool]


_PER: Final = _Field("per", "rules/value_of_job", "value", "split", may_be_hidden)
_COST: Final = _Field("cost", "rules/has_cost", "number", "weigh", may_be_hidden_cost)


async def groups_of(
    databases: Databases, rule: Rule, settings: Settings | None
) -> tuple[list[RuleGroup], list[str]]:
    """Return the largest groups of waiting jobs, and a warning if most jobs have no value.

    If no job waits, the warning is about those that have started. Raises ValidationError if no
    job has a value, while the jobs have a similar key.
    """
    spec, mask = rule.spec, mask_of(settings)
    groups: list[RuleGroup] = []
    warnings: list[str] = []
    if isinstance(spec, Admitting) and spec.per:
        groups, warnings = await _check(
            databases, _PER, spec.per, rule.filter, mask, effect=spec.without_value
        )
    if isinstance(spec, Limit) and spec.cost:
        _, about_cost = await _check(
            databases, _COST, spec.cost, rule.filter, mask, effect="Each of them costs 1."
        )
        warnings += about_cost
    return groups, warnings


def in_states(job_filter: JobFilter, states: tuple[str, ...]) -> JobFilter:
    """Return a rule's filter for the jobs in these states."""
    return JobFilter.parse(job_filter.to_json() | {"states": list(states)})


async def _check(
    databases: Databases, field: _Field, per: str, job_filter: JobFilter, mask: Mask, *, effect: str
) -> tuple[list[RuleGroup], list[str]]:
    """As `groups_of`, for the value that one field names. `effect` applies to jobs without it."""
    try:
        splits = await _splits(databases, field, per, job_filter, WAITING)
        groups = _largest(splits, is_whole=len(splits) == len(databases))
        if not groups:
            splits = await _splits(databases, field, per, job_filter, _STARTED)
    except TooSlow:
        return [], [f"Checking whether the jobs have a {field.noun} for {per} would take too long."]
    lacking = sum(row["jobs"] for split in splits for row in split.rows if row["value"] is None)
    total = sum(split.rows[0]["population"] for split in splits if split.rows)
    if 2 * lacking <= total:
        return groups, []
    keys = {key: is_similar for split in splits for key, is_similar in split.keys.items()}
    usable = [key for key in keys if key != per and _is_usable(key, field, mask)]
    similar = " or ".join([key for key in usable if keys[key]][:SHOWN_MAX_KEYS])
    if similar and lacking == total and await _has_no_value(databases, field, per, job_filter):
        raise invalid_field(
            field.name,
            f"no matching job has a {field.noun} for {per}, but they have a similar key; to "
            f"{field.verb} these jobs, use {similar}",
            hint=f"if later jobs will have {per}, create the rule after the first of them, or "
            "declare it in code",
        )
    jobs = "matching jobs" if groups else "matching jobs that have started"
    bound: Bound = "exact" if all(split.is_exact for split in splits) else "about"
    counts = " of ".join(Count(number, bound).words() for number in (lacking, total))
    warning = f"Most {jobs} have no {field.noun} for {per} ({counts}). {effect}"
    if similar:
        warning += f" Did you mean {similar}?"
    elif usable:
        warning += f" Their most common keys: {', '.join(usable[:SHOWN_MAX_KEYS])}."
    return groups, [warning]


async def _has_no_value(
    databases: Databases, field: _Field, per: str, job_filter: JobFilter
) -> bool:
    """Return whether all databases respond, and find no job in any state with a value."""
    has_value = sql.SQL("({}) IS NOT NULL").format(run.statement(field.statement))
    matches = Matches(
        "rules/with_value",
        job_filter,
        sql.SQL("j.id"),
        {"per": per},
        condition=has_value,
        sample_jobs=COSTLY_SAMPLE_JOBS,
        exact_max_jobs=0,  # one job in the sample settles it
    )
    try:
        gathered = await gather(databases, lambda _, conn: matches.read(conn))
    except TooSlow:
        return False
    return not gathered.errors and not any(rows for rows, _ in gathered.results.values())


async def _splits(
    databases: Databases, field: _Field, per: str, job_filter: JobFilter, states: tuple[str, ...]
) -> list[_Split]:
    matches = Matches(
        "rules/groups",
        in_states(job_filter, states),
        sql.SQL("j.id, ({}) AS value").format(run.statement(field.statement)),
        {
            "per": per,
            "groups_max": READ_MAX_GROUPS,
            "max_chars": VALUE_MAX_CHARS,
            "examples_max": EXAMPLE_MAX_JOBS,
        },
        sample_jobs=COSTLY_SAMPLE_JOBS,
        exact_max_jobs=COSTLY_SAMPLE_JOBS,
        exact_time_share=EXACT_TIME_SHARE,
    )

    async def read(_: str, conn: Connection) -> _Split:
        rows, is_exact = await matches.read(conn)
        if is_job_data(per):
            await _hide_secrets(conn, per, [row for row in rows if row["value"] is not None])
        keys = {}
        if examples := next((row["examples"] for row in rows if row["value"] is None), None):
            params = {"ids": examples, "per": per, "limit": READ_MAX_KEYS}
            key_rows = await run.rows(conn, "rules/keys", params)
            shown = set(await copies.suggestible(conn, key_rows))
            keys = {row["name"]: row["is_similar"] for row in key_rows if row["name"] in shown}
        return _Split(rows, is_exact, keys)

    gathered = await gather(databases, read)
    # One database's error must neither hide the warning nor keep the rule from being created.
    return list((gathered if gathered.results else gathered.check()).results.values())


async def _hide_secrets(conn: Connection, per: str, rows: list[Row]) -> None:
    secrets = await copies.secrets_of(conn, (row["job_id"] for row in rows))
    is_secret = may_be_hidden(per, secrets.mask)
    for row in rows:
        value = f"{without_open_password(row['value'])}…" if row["is_cut"] else row["value"]
        hide = partial(secrets.hide, row["job_id"])
        row["value"] = MASKED if is_secret else hide_with_prefix(per, value, hide)


def _largest(splits: list[_Split], *, is_whole: bool) -> list[RuleGroup]:
    jobs: Counter[int] = Counter()
    values: dict[int, str | None] = {}
    for row in (row for split in splits for row in split.rows):
        jobs[row["value_key"]] += row["jobs"]
        values[row["value_key"]] = row["value"]
    is_exact = is_whole and all(split.is_exact for split in splits)
    return [
        RuleGroup(value=values[key], jobs=count, exact=is_exact)
        for key, count in jobs.most_common(SHOWN_MAX_GROUPS)
    ]


def labelled(per: str, groups: list[RuleGroup]) -> list[tuple[str, Count]]:
    """Return each group as a short name and its number of jobs."""
    return [
        (value_label(per, row["value"]), Count(row["jobs"], "exact" if row["exact"] else "about"))
        for row in groups
    ]


def _is_usable(key: str, field: _Field, mask: Mask) -> bool:
    """Return whether a rule accepts a key in this field."""
    source, _, path = key.partition(":")
    return is_per(key) and not is_internal(source, path) and not field.may_be_hidden(key, mask)
