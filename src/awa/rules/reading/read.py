"""Read the rules of one database, with the numbers of their jobs."""

from collections.abc import Callable, Iterable
from datetime import datetime
from typing import Any, Final, NotRequired
from uuid import UUID

from awa.core.db import run
from awa.core.db.reading import Query, run_query
from awa.core.db.run import Connection, Row
from awa.core.query.redaction.stored_filters import mask_filters
from awa.core.rows import Result
from awa.core.telemetry.metrics import Gauge
from awa.core.units.formatting import quantity
from awa.rules.defining.actions import ACTIONS, describe
from awa.rules.reading import values

# Pages that refresh themselves stop counting here.
COUNTED_MAX_JOBS: Final = 100_000
UNEVALUATED_MAX_JOBS: Final = 1_000
UNEVALUATED_RECENT_S: Final = 3_600

_active = Gauge("awa_rules_active", "Active rules", ["action"], across="database")
_held = Gauge("awa_rules_held_jobs", "Jobs that rules hold, up to 100,000", across="database")


class RuleRow(Result):
    """The action and the filter of a rule, and who created it."""

    id: UUID
    action: str
    spec: dict[str, Any]
    filter: dict[str, Any]
    description: str
    reason: str | None
    created_by: str
    created_at: datetime
    expires_at: datetime | None


class StoredRule(RuleRow):
    """A rule with its state and job counts. Lists of rules leave out `values` and `events`.

    Attributes:
        id: The rule ID.
        name: The name of a rule that is declared in code, and otherwise None.
        action: What it does with matching jobs, such as "hold".
        spec: The parameters of the action.
        filter: The filter that selects its jobs.
        description: The rule in words.
        state: "active", "ended" or "expired".
        reason: Why it was created.
        created_by: Who created it.
        created_at: When it was created.
        expires_at: When it ends automatically, or None if it never does.
        swept_at: When the maintenance leader finished applying it to the existing backlog.
        ended_at: When it ended or expired.
        ended_by: Who ended it.
        ended_reason: Why it was ended.
        released_by: During a gradual release, the time by which all its jobs will be released.
        affected: The number of jobs that it has held or changed.
        held: The number of jobs that it holds now.
        unevaluated: The number of jobs whose arguments its filter couldn't evaluate.
        conflicts: The number of jobs that it couldn't change because of a unique key.
        values: What it currently restricts, such as the tenants whose breaker is open.
        value_states: The number of those values in each state.
        events: Its history.
        unconfirmed: After a creation or a change, the workers that didn't confirm it in time.
        missing: In a fleet, the databases that don't have it.
    """

    name: str | None
    state: str
    swept_at: datetime | None
    ended_at: datetime | None
    ended_by: str | None
    ended_reason: str | None
    released_by: datetime | None
    affected: int
    held: int
    unevaluated: int
    conflicts: int
    value_states: dict[str, int]
    values: NotRequired[list[Row]]
    events: NotRequired[list[Row]]
    unconfirmed: NotRequired[list[Row]]
    missing: NotRequired[list[str]]


class ActiveRule(RuleRow):
    """A rule in force, or the hold of the bulk operation with that id."""

    name: str | None  # of a rule that is declared in code
    is_operation: bool
    loses_jobs: bool  # an earlier operation takes jobs out of this operation's hold
    held: int
    held_is_exact: bool


class RuleOfJob(RuleRow):
    """The rule that holds a waiting job, or that will apply to it."""

    is_operation: bool  # it is the hold of the bulk operation with that id
    is_held: bool
    is_active: bool
    why: str | None  # a sentence about the job's value


def described(rows: list[Row]) -> list[Any]:
    """Hide the secrets in the filters of rules, and add their `description`."""
    shown = [dict(row) for row in mask_filters(rows)]
    for row in shown:
        row["description"] = describe(row, is_divided=row.pop("is_divided"))
    return shown


async def rules(
    conn: Connection,
    *,
    rule_id: UUID | None = None,
    ended: bool = True,
    before: tuple[datetime, UUID] | None = None,
    limit: int = 1,
) -> list[Row]:
    """Return rules with the exact numbers of their jobs, newest first."""
    before_at, before_id = before or (None, None)
    params = {
        "id": rule_id,
        "ended": ended,
        "before_at": before_at,
        "before_id": before_id,
        "limit": limit,
    }
    return described(await run.rows(conn, "rules/list", params))


def active_query(queue: str | None = None, kind: str | None = None) -> Query[list[ActiveRule]]:
    """Return the query for the active rules that may apply to a queue or a kind, oldest first."""
    params = {"queue": queue, "kind": kind, "counted_max": COUNTED_MAX_JOBS}
    return Query("rules/in_force", params, described)


async def in_force(
    conn: Connection, *, queue: str | None = None, kind: str | None = None
) -> list[ActiveRule]:
    """Return the active rules that may apply to a queue or a kind, oldest first."""
    return await run_query(conn, active_query(queue, kind))


async def breaker_fits(conn: Connection, queue: str | None = None) -> Callable[[str], bool]:
    """Return a function that tells whether no breaker covers a kind yet."""
    active = await run.rows(
        conn, "rules/in_force", {"queue": queue, "kind": None, "counted_max": 0}
    )
    return lambda kind: not may_cover(active, "breaker", kind, queue)


def may_cover(active: Iterable[Row], action: str, kind: str | None, queue: str | None) -> bool:
    """Return whether a rule with this action may apply to a kind in a queue. None means any."""
    return any(
        _allows(rule["filter"], "kind", kind) and _allows(rule["filter"], "queue", queue)
        for rule in active
        if rule["action"] == action
    )


def _allows(job_filter: Row, field: str, name: str | None) -> bool:
    return name is None or (
        job_filter.get(field, name) == name
        and name in job_filter.get(f"{field}s", [name])
        and name.startswith(job_filter.get(f"{field}_prefix", ""))
        and not any(
            part.keys() & {field, f"{field}s", f"{field}_prefix"} and _allows(part, field, name)
            for part in job_filter.get("exclude", ())
        )
    )


def troubled_query() -> Query[list[Row]]:
    """Return the query for the rules that can't be evaluated, with a `title` and a `detail`."""
    params = {"recent_s": UNEVALUATED_RECENT_S, "counted_max": UNEVALUATED_MAX_JOBS}
    return Query("rules/troubled", params, lambda rows: [row | _trouble(row) for row in rows])


def _trouble(rule: Row) -> Row:
    name = f"The {'hold of the operation' if rule['is_operation'] else 'rule'} {rule['id']}"
    effect = "holds these jobs" if rule["action"] == "hold" else "doesn't apply to these jobs"
    if rule["problem"] is not None:
        return {
            "title": f"{name} has an invalid filter",
            "detail": f"args_match: {rule['problem']}. It can't be evaluated for some or all jobs, "
            f"and {effect}.",
        }
    at_least = "at least " if rule["jobs"] == UNEVALUATED_MAX_JOBS else ""
    return {
        "title": f"{name} can't be evaluated for {at_least}{quantity(rule['jobs'])}",
        "detail": "Their arguments are too large for its filter, or have other types than it "
        f"compares. It {effect}.",
    }


async def holding(conn: Connection, job_id: int) -> RuleOfJob | None:
    """Return the rule that holds a waiting job, or that will apply to it, or None."""
    rows = described(await run.rows(conn, "rules/of_job", {"id": job_id}))
    return rows[0] | {"why": await values.why(conn, rows[0])} if rows else None


def in_words(rule: ActiveRule | RuleOfJob) -> str:
    """Return a result of `in_force` or `holding` as a line for the terminal."""
    if rule["is_operation"]:
        return f"The bulk operation {rule['id']}"
    return f"The rule {rule['id']} ({rule['description']})"


async def update_gauges(conn: Connection) -> None:
    """Set the metrics of rules."""
    (row,) = await run.rows(conn, "rules/gauges", {"counted_max": COUNTED_MAX_JOBS})
    for action in ACTIONS:
        _active.set(row["actions"].count(action), action)
    _held.set(row["held"])
