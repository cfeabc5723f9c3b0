"""Create, change and end rules, for every interface.

Each function takes the databases, not a connection, because a rule must be committed before the
workers can confirm it. In a fleet, a rule has the same id in each database, and results add
`databases`, `missing` and `unreachable`.
"""

from collections.abc import Awaitable, Callable, Iterable, Mapping
from datetime import UTC, datetime, timedelta
from functools import partial
from operator import itemgetter
from typing import Any, Final, NotRequired, cast
from uuid import UUID, uuid4

from psycopg.types.json import Jsonb

from awa import batch
from awa.core.checks import JOB_ID_MAX, PAGE_DEFAULT_ROWS, check_actor, check_page, check_reason
from awa.core.command import Command
from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.engine.confirm import confirm_rule, unconfirmed_warning
from awa.core.errors import Conflict, NotFound, ValidationError, invalid_field
from awa.core.fleet.gather import (
    Databases,
    Gathered,
    as_databases,
    as_only,
    for_each,
    gather,
    is_fleet,
    only,
)
from awa.core.fleet.shares import dividing
from awa.core.paging import BY_JOB, BY_TIME
from awa.core.query.access import refuse_hidden_fields
from awa.core.query.advising import misspelt, remarks
from awa.core.query.filter import JobFilter
from awa.core.query.sql import compile_filter
from awa.core.rows import Result
from awa.core.settings import Settings
from awa.core.warning_codes import Code, without
from awa.rules.costs import BacklogCost, cost_of
from awa.rules.defining.actions import (
    Expiry,
    Rule,
    describe,
    holds_jobs,
    is_adjustable,
    parse_spec,
    read_expiry,
)
from awa.rules.defining.definitions import DEFINITIONS, Hold, Limit
from awa.rules.fleet import merged
from awa.rules.groups import RuleGroup, groups_of
from awa.rules.maintenance_tasks import STEP_MAX_JOBS, close
from awa.rules.reading import read, values
from awa.rules.reading.read import StoredRule
from awa.toolkit import merge

SPREAD_MAX_S: Final = 366 * 86_400
# The call that ends a rule releases this many jobs itself, and the leader the rest.
RELEASE_AT_ONCE_JOBS: Final = 5_000
_LIMIT_NUMBERS: Final = ("max_running", "rate_limit", "rate_period_seconds")
_PREVIEWED: Final = (
    "total_matched",
    "noop",
    "skipped",
    "unchecked",
    "sample",
    "breakdown",
    "moves",
    "times",
    "consequences",
    "unreachable",
)


class RulePreview(Result):
    """The waiting jobs that a rule would apply to now.

    The other fields have the same meaning as in the preview of a bulk operation.

    Attributes:
        action: What the rule would do.
        description: The rule in words.
        total_matched: The number of matching jobs that are waiting.
        running: The number of matching jobs that are running, and wouldn't be interrupted.
        groups: For a rule with `per`, the five values with the most waiting jobs. Each has a
            `value` (None for the jobs without one), its `jobs`, and whether that is `exact`.
        cost: For a limit with `cost`, the `total` of the waiting jobs, how many are `above_quota`,
            the `least_seconds` until the last one starts, and whether these are `exact`.
    """

    action: str
    spec: dict[str, Any]
    filter: dict[str, Any]
    description: str
    total_matched: int
    noop: int
    skipped: int
    consequences: list[batch.Consequence]
    unchecked: int
    running: int
    groups: list[RuleGroup]
    cost: NotRequired[BacklogCost]
    sample: list[Row]
    breakdown: dict[str, dict[str, int]]
    moves: list[batch.Move]
    times: batch.Times
    requires_allow_all: bool


class RuleJob(Result):
    """A job that a rule has affected or couldn't evaluate.

    Attributes:
        job_id: The job ID.
        at: When the rule was applied to the job.
        outcome: "held", "released", "changed" or "left_alone".
        problem: What went wrong, such as "unevaluated" or "unique_conflict".
        before: The job's previous values, if the rule changed it.
    """

    job_id: int
    at: datetime
    outcome: str
    problem: str | None
    before: dict[str, Any] | None


async def preview(
    databases: Databases,
    action: str,
    spec: Any,
    filter: Any,
    *,
    settings: Settings | None = None,
    **time_limit: Any,
) -> RulePreview:
    """Count and sample the jobs of a rule. Raises ValidationError and TooSlow."""
    rule = Rule.parse(action, spec, filter)
    rule.check_value(settings)
    divided_by = _divided_by(databases, rule)
    groups, no_value = await check_selection(databases, rule, settings)
    has_noops = DEFINITIONS[action].is_done is not None
    # Every kind that changes the waiting jobs counts them alike.
    kind, bulk_spec = (
        (action, rule.spec.to_json()) if has_noops else ("set_priority", {"priority": 1})
    )
    operation = batch.ParsedOperation.parse(kind, rule.filter, bulk_spec)
    bulk_preview = await batch.preview_operation(databases, operation, rule=rule.spec, **time_limit)
    predicate = compile_filter(rule.filter)
    running = run.statement("rules/running").format(filter=predicate.sql)
    counted = await _each(databases, lambda conn: run.rows_of(conn, running, predicate.params))
    warnings = no_value + _for_rule(bulk_preview["warnings"]) + await _warnings(databases, rule)
    if forbidden := await why_forbidden(databases, rule):
        warnings.insert(0, forbidden)
    row: Row = {"action": action, "spec": rule.spec.to_json(), "filter": bulk_preview["filter"]}
    row |= {name: value for name, value in bulk_preview.items() if name in _PREVIEWED} | {
        "description": describe(row, is_divided=(divided_by or 1) > 1),
        "noop": bulk_preview["noop"] if has_noops else 0,
        "running": sum(rows[0]["jobs"] for rows in counted.results.values()),
        "requires_allow_all": rule.filter.is_empty(),
        "groups": groups,
        "warnings": warnings,
    }
    if cost := await cost_of(databases, rule, settings):
        row["cost"] = cost
    return cast("RulePreview", row)


def _divided_by(databases: Databases, rule: Rule) -> int | None:
    """Return how many databases divide a limit, or None. Raises ValidationError if they can't."""
    return dividing(databases, rule.spec.to_json()) if rule.is_divisible else None


async def check_selection(
    databases: Databases, rule: Rule, settings: Settings | None
) -> tuple[list[RuleGroup], list[str]]:
    """Compare a rule with the jobs, and return its groups and warnings about its `per` and `cost`.

    Raises ValidationError for a misspelt exclusion, `per` or `cost`. Other rules cost no query,
    unless they have a predicate.
    """
    for text in rule.filter.predicates:
        params = {"text": text, "in_rule": True}
        check = partial(run.value, name="awa.check_predicate", params=params)
        await _each(databases, check, partial_ok=True)
    await misspelt.refuse(databases, rule.filter, is_rule=True)
    return await groups_of(databases, rule, settings)


async def misspelt_declarations(conn: Connection, active: Iterable[Row]) -> list[Row]:
    """Return the declared ones of these rules that `check_selection` refuses, with the `problem`.

    A declaration itself can't be refused, because that would keep a worker from starting.
    """
    refused = []
    for row in active:
        if row["name"] is None:
            continue
        (stored,) = await run.rows(conn, "rules/stored", {"id": row["id"]})  # with nothing masked
        try:
            rule = Rule.parse(stored["action"], stored["spec"], stored["filter"])
        except ValidationError:  # written by a newer release
            continue
        try:
            await check_selection(as_databases(conn), rule, None)
        except ValidationError as error:
            refused.append(row | {"problem": error.message})
    return refused


def _for_rule(warnings: list[str]) -> list[str]:
    """Leave out what an operation does with large arguments. A rule has its own warning."""
    return without(warnings, Code.LARGE_ARGS, Code.EMPTY_ARGS)


async def create(
    databases: Databases,
    action: str,
    spec: Any,
    filter: Any,
    *,
    actor: str | None = None,
    reason: str | None = None,
    expires_at: Expiry = None,
    allow_all: bool = False,
    settings: Settings | None = None,
) -> StoredRule:
    """Create a rule, and return it once no job can start in violation of it.

    `unconfirmed` lists the workers that didn't confirm in time. Raises ValidationError, and
    Conflict if too many rules are active.
    """
    rule = Rule.parse(action, spec, filter)
    rule.check_scope(allow_all=allow_all)
    rule.check_value(settings)
    params: dict[str, Any] = read_expiry(expires_at, rule.lifetime) | {
        "id": uuid4(),
        "action": action,
        "spec": Jsonb(rule.spec.to_json()),
        "filter": Jsonb(rule.filter.to_json()),
        "actor": None if actor is None else check_actor(actor),
        "reason": check_reason(reason),
        "created_at": datetime.now(UTC) if is_fleet(databases) else None,
        "databases": list(databases) if is_fleet(databases) else None,
        "divided_by": _divided_by(databases, rule),
    }

    async def store(conn: Connection) -> int:
        refuse_hidden_fields(rule.filter)  # a request's connection sets what is hidden
        return await run.count(conn, "rules/create", params)

    _, no_value = await check_selection(databases, rule, settings)
    if action == "move_queue":  # before any database stores the rule
        await _each(
            databases,
            lambda conn: batch.check_queue_limits(conn, rule.spec, rule.filter, is_rule=True),
        )
    # The rule comes before the remarks, because every millisecond lets jobs start.
    stored = await _each(databases, store, partial_ok=True)
    row = await _confirmed(databases, params["id"], stored)
    row["warnings"] += no_value
    unknown = await _each(
        only(databases, stored.results),
        lambda conn: remarks.about(conn, rule.filter, rule.spec.to_json()),
        partial_ok=True,
    )
    # A name is unknown only if no database knows it.
    texts = list(unknown.results.values())
    common = [text for text in texts[0] if all(text in part for part in texts)]
    row["warnings"] += _for_rule(common)
    row["warnings"] += await _warnings(only(databases, stored.results), rule, params["id"])
    moved = await _each(
        only(databases, stored.results),
        lambda conn: batch.consequences_of_rule(conn, rule.spec, rule.filter),
        partial_ok=True,
    )
    row["warnings"] += remarks.by_database(moved.results)
    return row


async def get(databases: Databases, rule_id: UUID | str) -> StoredRule:
    """Return a rule with the numbers of its jobs, its `values` and `events`. Raises NotFound."""
    full_id = await _resolve(databases, rule_id)

    async def with_values(conn: Connection) -> list[Row]:
        return [
            row | await values.of_rule(conn, full_id)
            for row in await read.rules(conn, rule_id=full_id)
        ]

    gathered = await _each(databases, with_values)
    for row in merged(gathered):
        return values.of_fleet(row, gathered.results)
    gathered.check_all()
    raise _no_rule(rule_id)


async def page(
    databases: Databases,
    *,
    ended: bool = False,
    limit: int = PAGE_DEFAULT_ROWS,
    cursor: str | None = None,
) -> tuple[list[StoredRule], str | None]:
    """Return rules, newest first, and the next cursor. Without `ended`, only those that are active
    or still spread their jobs.
    """
    before = BY_TIME.decode(cursor)
    rows = check_page(limit) + 1
    gathered = await _each(
        databases, lambda conn: read.rules(conn, ended=ended, before=before, limit=rows)
    )
    page = BY_TIME.page(merged(gathered), limit, itemgetter("created_at", "id"))
    return merge.listed(page, gathered)


async def jobs_page(
    databases: Databases,
    rule_id: UUID | str,
    *,
    limit: int = PAGE_DEFAULT_ROWS,
    cursor: str | None = None,
) -> tuple[list[RuleJob], str | None]:
    """Return the jobs that a rule has affected or couldn't evaluate, by id. Raises NotFound."""
    after = BY_JOB.decode(cursor) or 0
    rows = check_page(limit) + 1
    params = {"id": await _resolve(databases, rule_id), "after": after, "limit": rows}
    gathered = await _each(databases, lambda conn: run.rows(conn, "rules/jobs", params))
    jobs = cast("list[RuleJob]", merge.labelled(gathered.results))
    if not jobs:
        await get(databases, rule_id)
    by_id = itemgetter("job_id")
    return merge.listed(BY_JOB.page(sorted(jobs, key=by_id), limit, by_id), gathered)


async def change(
    databases: Databases,
    rule_id: UUID | str,
    *,
    spec: Mapping[str, Any] | None = None,
    expires_at: Expiry = None,
    actor: str | None = None,
    reason: str | None = None,
    settings: Settings | None = None,
    based_on: StoredRule | None = None,
) -> StoredRule:
    """Change the expiry of an active rule, or its numbers. None leaves a value as it is.

    In a fleet, databases that are `missing` get the rule. Raises NotFound, ValidationError, and
    Conflict if the rule has ended, or has changed since `get` returned `based_on`.
    """
    rule = based_on or await get(databases, rule_id)
    parts = rule.get("databases", as_only(rule))
    ended = partial(Conflict, f"rule {rule['id']} has ended", hint="create a new one")
    if any(part["state"] != "active" for part in parts.values()):
        raise ended()
    if spec is not None and not is_adjustable(rule["action"]):
        raise invalid_field(
            "spec",
            f"the spec of a {rule['action']} rule can't be changed",
            hint="create a new rule instead",
        )
    if spec is None and expires_at is None and not rule.get("missing"):
        raise invalid_field("expires_at", "no change was given", hint="pass an expiry or a spec")
    params = read_expiry(expires_at) | {
        "id": rule["id"],
        "spec": None,
        "set_division": False,
        "divided_by": None,
        "set_expiry": expires_at is not None,
        "actor": "" if actor is None else check_actor(actor),
        "reason": check_reason(reason) or "",
    }
    warnings: list[str] = []
    if spec is not None:
        changes, warnings = await _new_spec(databases, rule, spec, settings)
        params |= changes
    await _complete(databases, rule)

    async def store(name: str, conn: Connection) -> int:
        if part := parts.get(name):
            if (now := await run.row(conn, "rules/lock", {"id": rule["id"]})) is None:
                raise ended()
            if based_on and not now.items() <= part.items():
                raise Conflict(
                    "somebody has changed the rule at the same moment",
                    hint="check its values, and save again",
                )
        return await run.count(conn, "rules/change", params)

    stored = (await gather(databases, store)).check()
    row = await _confirmed(databases, rule["id"], stored)
    if rule["held"] and row["spec"].get("observe"):
        row["warnings"].append("The held jobs start now, because the rule only observes.")
    row["warnings"] += warnings
    return row


async def _new_spec(
    databases: Databases, rule: StoredRule, given: Mapping[str, Any], settings: Settings | None
) -> tuple[Row, list[str]]:
    """Check the new spec of a rule. Returns parameters of `rules/change`, and warnings."""
    old = rule["spec"]
    if isinstance(given, Mapping):
        # Without its cost, a quota would admit that many jobs.
        kept = ("per", "cost") if given.get("rate_limit") else ("per",)
        given = {name: old[name] for name in kept if name in old} | dict(given)
    changed = Rule(parse_spec(rule["action"], given), JobFilter())
    spec = changed.spec.to_json()
    params: Row = {"spec": Jsonb(spec)}
    warnings: list[str] = []
    if spec.get("cost") not in (None, old.get("cost")):
        stored = await _stored(databases, rule)
        weighed = Rule.parse(rule["action"], spec | {"per": None}, stored["filter"])
        weighed.check_value(settings)
        _, warnings = await groups_of(databases, weighed, settings)
    # New numbers hold for the whole fleet, if it has the rule. Old ones keep their meaning.
    if any(spec.get(name) != old.get(name) for name in _LIMIT_NUMBERS):
        names = {*rule.get("databases", ()), *rule.get("missing", ()), *rule.get("unreachable", ())}
        divided_by = _divided_by(databases, changed) if names >= databases.keys() else None
        params |= {"set_division": True, "divided_by": divided_by}
    return params, warnings


async def end(
    databases: Databases,
    rule_id: UUID | str,
    *,
    spread_seconds: float | timedelta | None = None,
    actor: str | None = None,
    reason: str | None = None,
    only_active: bool = False,
) -> StoredRule:
    """End a rule, and release the jobs that it holds: at once, or evenly over `spread_seconds`.

    Ending it again changes only the spread, or raises Conflict with `only_active`. Raises NotFound
    and ValidationError.
    """
    full_id = await _resolve(databases, rule_id)
    params = {
        "id": full_id,
        "spread_s": _spread_s(spread_seconds),
        "actor": None if actor is None else check_actor(actor),
        "reason": check_reason(reason),
        "limit": RELEASE_AT_ONCE_JOBS,
    }
    end_in = partial(_end_in, databases, params=params, only_active=only_active)
    ended = (await for_each(databases, end_in)).check(Conflict)
    reached = only(databases, ended.results)
    # Later transactions, so that the rule has ended even if these are interrupted.
    await _each(reached, lambda conn: close(conn, full_id))
    await _each(reached, lambda conn: run.rows(conn, "awa.release_held", params))
    row: StoredRule = {**await get(reached, rule_id), **_gaps(ended)}
    gaps = [
        f"The rule is still in force in {name}: {error}." for name, error in ended.reasons.items()
    ]
    if row["held"]:
        gaps += await _stalled_release(reached, row["id"])
    if row["name"] is not None:
        gaps.append("The rule returns when the next worker that declares it starts.")
    if not holds_jobs(row["action"]) and row["swept_at"] is None:
        gaps.append(
            "The rule hadn't gone through the whole backlog. Use a bulk operation for the rest."
        )
    return remarks.added(row, gaps)


async def _end_in(
    databases: Databases, name: str, params: Mapping[str, Any], *, only_active: bool
) -> None:
    """End a rule in one database.

    A spread paces only the jobs that are set aside, and the others would all start at once. So the
    sweep is finished first, in short transactions. The rule stays in force if that fails.
    """
    database = only(databases, [name])
    step = {"id": params["id"], "limit": STEP_MAX_JOBS}
    needs_sweep = bool(params["spread_s"])
    if needs_sweep:
        await _each(database, lambda conn: run.count(conn, "rules/rewind_sweep", step))
    while needs_sweep:
        swept = await _each(database, lambda conn: run.value(conn, "rules/continue_sweep", step))
        needs_sweep = bool(swept.results[name])

    async def store(conn: Connection) -> None:
        if only_active and await run.row(conn, "rules/lock", step) is None:
            raise Conflict("nothing was changed, because the rule has already ended")
        await run.count(conn, "rules/end", params)

    await _each(database, store)


async def _stalled_release(databases: Databases, rule_id: UUID) -> list[str]:
    """Return a warning if no leader can release the jobs that an ended rule still holds."""
    params = {"id": rule_id}
    gathered = await _each(databases, lambda conn: run.value(conn, "rules/lacks_leader", params))
    names = [name for name, lacks_leader in gathered.results.items() if lacks_leader]
    if not names:
        return []
    where = f" in {', '.join(names)}" if gathered.is_fleet else ""
    warning = (
        f"No maintenance leader is running{where}, so the remaining jobs stay held. "
        "Start a worker, or run: awa maintenance run"
    )
    return [warning]


async def _resolve(databases: Databases, rule_id: UUID | str) -> UUID:
    """Return the whole id for its first characters. Raises NotFound and ValidationError."""
    complete = await batch.complete_id(databases, rule_id, "rules/in_range", "rule")
    if complete is None:
        raise _no_rule(rule_id)
    return complete


def _no_rule(rule_id: object) -> NotFound:
    return NotFound(
        f"there is no rule {str(rule_id)[:100]}", hint="to list the rules, run: awa rule list --all"
    )


def _spread_s(spread: float | timedelta | None) -> float | None:
    seconds = spread.total_seconds() if isinstance(spread, timedelta) else spread
    is_number = isinstance(seconds, int | float) and not isinstance(seconds, bool)
    if seconds is not None and not (is_number and 0 <= seconds <= SPREAD_MAX_S):
        raise invalid_field("spread_seconds", f"expected 0 to {SPREAD_MAX_S:,}, got {spread!r}")
    return seconds


async def _confirmed(databases: Databases, rule_id: UUID, stored: Gathered[int]) -> StoredRule:
    """Wait for the workers of the databases that have stored a rule, and return it."""
    reached = only(databases, stored.results)
    confirmed = await _each(reached, lambda conn: confirm_rule(conn, rule_id))
    unconfirmed = [worker for part in confirmed.results.values() for worker in part]
    update = Command.of("rule", "change", rule_id)
    gaps = [
        f"The rule isn't up to date in {name}: {error}. Later, run: {update}"
        for name, error in (stored.reasons | confirmed.reasons).items()
    ]
    row: StoredRule = {**await get(reached, rule_id), **_gaps(stored), "unconfirmed": unconfirmed}
    return row | {"warnings": gaps + unconfirmed_warning(unconfirmed)}


async def _stored(databases: Databases, rule: StoredRule) -> Row:
    """Return a rule as the parameters of `rules/create`, with nothing masked."""
    async with databases[next(iter(rule.get("databases", databases)))]() as conn:
        (stored,) = await run.rows(conn, "rules/stored", rule)
    return stored


async def _complete(databases: Databases, rule: StoredRule) -> None:
    """Copy a rule to the databases of a fleet that lack it."""
    missing = only(databases, set(rule.get("missing", ())) - set(rule.get("unreachable", ())))
    if missing:
        stored = await _stored(databases, rule)
        params = stored | {"spec": Jsonb(stored["spec"]), "filter": Jsonb(stored["filter"])}
        await _each(missing, lambda conn: run.count(conn, "rules/create", params))


async def _warnings(databases: Databases, rule: Rule, rule_id: UUID | None = None) -> list[str]:
    params = {"action": rule.spec.name, "filter": Jsonb(rule.filter.to_json()), "id": rule_id}
    params["cost"] = rule.spec.to_json().get("cost")
    gathered = await _each(databases, lambda conn: run.rows(conn, "rules/surroundings", params))
    rows = [part[0] for part in gathered.results.values()]
    warnings = rule.warnings(rows[0]["now"]) + [
        f"The rule {twin} has the same action and filter, and stays in force until it is ended too."
        for twin in sorted({twin for row in rows for twin in row["twins"]})
    ]
    if not all(row["has_leader"] for row in rows):
        warnings.append(f"No maintenance leader is running. {rule.without_leader}")
    return await taken_jobs(databases, rule.spec.name, rule.filter) + warnings


async def why_forbidden(databases: Databases, rule: Rule) -> str | None:
    """Return why the approval policy would refuse a rule, which can change any number of jobs."""
    if holds_jobs(rule.spec.name):
        return None
    params = {
        "op_kind": rule.spec.name,
        "spec": Jsonb(rule.spec.to_json()),
        "undo_of": None,
        "jobs": JOB_ID_MAX,
    }
    reasons = await _each(databases, lambda conn: run.value(conn, "awa.approval_reason", params))
    if not any(reasons.results.values()):
        return None
    return (
        "The approval policy doesn't allow this rule. Create a hold rule, then submit an operation "
        "for the jobs that it holds."
    )


async def taken_jobs(databases: Databases, action: str, job_filter: JobFilter) -> list[str]:
    """Name the operations that take jobs away from a hold or a limit."""
    if action not in (Hold.name, Limit.name):
        return []
    gathered = await _each(
        databases, lambda conn: batch.jobs_taken_from_rule(conn, job_filter), partial_ok=True
    )
    return remarks.by_database(gathered.results)


async def _each[T](
    databases: Databases, work: Callable[[Connection], Awaitable[T]], *, partial_ok: bool = False
) -> Gathered[T]:
    """Run `work` in each database. With `partial_ok`, raise an error only if all of them fail."""
    gathered = await gather(databases, lambda _, conn: work(conn))
    return gathered if partial_ok and gathered.results else gathered.check()


def _gaps(gathered: Gathered[Any]) -> Result:
    messages = {name: error.message for name, error in gathered.errors.items()}
    return {"unreachable": messages} if messages else {}
