"""Pause, resume, remove or change many schedules at once.

Each database does it in one statement, and records one event. Declared schedules are defined in
code, so they can only be paused and resumed.

With the token of a preview, a change leaves out the schedules that have arrived since. It is
refused unless the others are exactly the schedules of the preview.
"""

import json
from collections import Counter
from dataclasses import asdict, dataclass
from datetime import datetime
from functools import cache
from typing import Any, Final, Literal, NamedTuple, NotRequired, TypeAlias, TypedDict, cast

from awa import batch
from awa.core.checks import check_actor, check_kind, check_queue, check_reason
from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.errors import Conflict, ValidationError, invalid_field, nearest
from awa.core.fleet.gather import Gathered, Target, as_databases, borrowed, gather, only
from awa.core.fleet.growth import some
from awa.core.query.advising import remarks
from awa.core.query.searching.search_words import instant
from awa.core.rows import Result
from awa.core.units.formatting import quantity
from awa.cron import plan
from awa.cron.declarations import expression_of
from awa.cron.history import off_loop
from awa.cron.schedule import check_schedule_name
from awa.cron.ticks import Bounds, next_tick
from awa.toolkit import merge
from awa.toolkit.fleet import log_gaps

SAMPLE_MAX_ROWS: Final = 10
WARNINGS_MAX_COUNT: Final = 5
SEPARATE_MAX_PAUSES: Final = 5

Action: TypeAlias = Literal["pause", "resume", "remove", "change"]


@dataclass(frozen=True, slots=True)
class Change:
    """An action, and the schedules that it is for. Raises ValidationError."""

    action: Action
    kind: str | None = None
    search: str | None = None
    to_kind: str | None = None
    to_queue: str | None = None
    paused_since: datetime | None = None

    def __post_init__(self) -> None:
        checks = {"kind": check_kind, "search": check_schedule_name}
        for field, check in (checks | {"to_kind": check_kind, "to_queue": check_queue}).items():
            if (value := getattr(self, field)) is not None:
                check(value, field=field)
        if self.paused_since and self.action != "resume":
            raise invalid_field(
                "paused_since", f"belongs to the action resume, not to {self.action}"
            )
        if self.kind is None and self.search is None and self.paused_since is None:
            raise invalid_field(
                "kind", "select the schedules by kind, by a part of the name, or both"
            )
        if self.action == "change" and not (self.to_kind or self.to_queue):
            raise invalid_field("to_kind", "give a new kind, a new queue, or both")
        if self.action != "change" and (self.to_kind or self.to_queue):
            field = "to_kind" if self.to_kind else "to_queue"
            raise invalid_field(field, f"belongs to the action change, not to {self.action}")

    @property
    def subject(self) -> tuple[str | None, ...]:
        """The values that a plan token covers. Omits `paused_since`, which shifts over time."""
        return self.action, self.kind, self.search, self.to_kind, self.to_queue


class Sampled(TypedDict):
    """A schedule as it was before the change."""

    name: str
    kind: str
    queue: str


class CronChange(Result):
    """The result or the preview of a change to many schedules.

    Attributes:
        action: The name of the change, such as "pause".
        count: The number of schedules that were changed, or would be changed.
        unchanged: The number of selected schedules that needed no change.
        declared: The number of selected schedules that only their code can change or remove.
        sample: The `name`, `kind` and `queue` of some of the schedules, before the change.
        plan_token: In a preview, the token that limits the change to the previewed schedules.
        paused_since: After a pause that changed schedules, the time with which to resume them.
    """

    action: str
    count: int
    unchanged: int
    declared: int
    sample: list[Sampled]
    plan_token: NotRequired[str]
    paused_since: NotRequired[datetime]


class _Selection(NamedTuple):
    """What a change would do in one database, and the parameters of its statements."""

    result: CronChange
    current_plan: plan.Plan
    params: Row
    pauses: list[Row]
    """The pauses that a resume ends, the latest first."""


async def apply(
    target: Target,
    change: Change,
    *,
    by: str | None = None,
    reason: str | None = None,
    preview: bool = False,
    plan_token: str | None = None,
) -> CronChange:
    """Carry out a change, or only describe it. Raises ValidationError, PlanDrifted."""
    actor = None if by is None else check_actor(by, field="paused_by")
    event = {"actor": actor, "reason": check_reason(reason)}
    plans = (
        {} if plan_token is None else plan.read(plan_token, change.subject, as_databases(target))
    )
    async with borrowed(target) as databases:
        # Every database is compared with its plan before any of them changes.
        selected = await gather(
            databases, lambda name, conn: _select(conn, change, plans.get(name), preview=preview)
        )
        selections = selected.check().results
        outcome = Gathered(
            {name: selection.result for name, selection in selections.items()}, selected.errors
        )
        if not preview:
            applied = await gather(
                only(databases, selections),
                lambda name, conn: _carry_out(conn, selections[name], event),
            )
            outcome = Gathered(applied.results, selected.errors | applied.errors)
    log_gaps(target, outcome)
    result = outcome.check().merged(_of_fleet)
    if change.paused_since:
        later = _about_later_pauses([selections[name].pauses for name in outcome.results])
        result = remarks.added(result, [*result.get("warnings", ()), *later])
    if preview:
        current_plans = {name: selection.current_plan for name, selection in selections.items()}
        result["plan_token"] = plan.write(change.subject, current_plans)
    return result


async def _select(
    conn: Connection, change: Change, planned: plan.Plan | None, *, preview: bool
) -> _Selection:
    """Count and describe the schedules. Raises PlanDrifted unless they are the planned ones."""
    params = asdict(change) | {"max_rows": SAMPLE_MAX_ROWS, "max_pauses": SEPARATE_MAX_PAUSES}
    params |= planned._asdict() if planned else dict.fromkeys(plan.Plan._fields)
    groups = await run.rows(conn, "cron/count_selected", params)
    counts: Counter[str] = Counter()
    for group in groups:
        counts[group["outcome"]] += group["schedules"]
    changed = [group for group in groups if group["outcome"] == "changed"]
    current_plan = plan.Plan(
        max((group["last_at"] for group in changed), default=plan.EMPTY.last_at),
        sum(int(group["checksum"]) for group in changed),
    )
    # A database with nothing left to change accepts the token, so that a call can be repeated.
    if planned and changed and current_plan.checksum != planned.checksum:
        raise _drifted()
    result: CronChange = {
        "action": change.action,
        "count": counts["changed"],
        "unchanged": counts["unchanged"],
        "declared": counts["declared"],
        "sample": cast("list[Sampled]", await run.rows(conn, "cron/sample_selected", params)),
    }
    warnings = _about_left_out(change, counts)
    if changed and change.action == "change":
        warnings += await _about_targets(conn, change, changed)
    if counts["unchanged"] and change.action == "pause":
        warnings += await _about_earlier_pauses(conn, params)
    pauses: list[Row] = []
    if changed and change.action == "resume":
        pauses = await run.rows(conn, "cron/selected_pauses", params)
    if preview:
        warnings += _about_pauses(change, pauses)
    return _Selection(remarks.added(result, warnings), current_plan, params, pauses)


async def _carry_out(conn: Connection, selection: _Selection, event: Row) -> CronChange:
    """Change the schedules of one database, which checks the plan again once they are locked."""
    result = selection.result
    params = selection.params | event
    if not result["count"]:
        return result
    nexts = await _next_ticks(conn, params) if result["action"] == "resume" else {}
    params["nexts"] = json.dumps(nexts, default=str)
    ((count, changed_at),) = await run.tuples(conn, "cron/change_selected", params)
    if count is None:
        raise _drifted()
    result["count"] = count
    if count and result["action"] == "pause":
        result["paused_since"] = changed_at
    return result


def _drifted() -> Conflict:
    return batch.PlanDrifted(
        "the matching schedules differ from the preview, so none of them was changed",
        hint="preview again and check the schedules",
    )


def _of_fleet(outcome: Gathered[Any]) -> Row:
    rows = outcome.results
    totals = {n: sum(row[n] for row in rows.values()) for n in ("count", "unchanged", "declared")}
    if times := [row["paused_since"] for row in rows.values() if "paused_since" in row]:
        totals["paused_since"] = min(times)
    sample = merge.labelled({name: row["sample"] for name, row in rows.items()})
    warnings = remarks.by_database({name: row.get("warnings", ()) for name, row in rows.items()})
    return remarks.added(
        merge.row(outcome) | totals | {"sample": sample[:SAMPLE_MAX_ROWS]}, warnings
    )


def _about_left_out(change: Change, counts: Counter[str]) -> list[str]:
    warnings = []
    if later := counts["not_previewed"]:
        warnings.append(f"Left out: {quantity(later, 'schedule')} that the preview didn't include.")
    if change.paused_since and (earlier := counts["paused_earlier"]):
        since = instant(change.paused_since)
        warnings.append(f"Left out: {quantity(earlier, 'schedule')} paused before {since}.")
    return warnings


def _about_pauses(change: Change, pauses: list[Row]) -> list[str]:
    """Describe who paused the schedules and when. The times are exact, for `paused_since`."""
    warnings = []
    for pause in pauses:
        first = instant(pause["first_at"])
        last = instant(pause["last_at"])
        when = f"at {first}" if first == last else f"between {first} and {last}"
        warnings.append(f"Paused by {_actors([pause])} {when}: {_schedules([pause])}.")
    if len(pauses) > 1 and not change.paused_since:
        warnings.append(
            "These schedules were paused separately. "
            "To keep the earlier pauses, select with --paused-since."
        )
    return warnings


async def _about_earlier_pauses(conn: Connection, params: Row) -> list[str]:
    """Warn about the schedules that a pause leaves out, which a resume would select."""
    as_resume = params | {"action": "resume", "last_at": None}
    if not (pauses := await run.rows(conn, "cron/selected_pauses", as_resume)):
        return []
    warning = (
        f"Already paused by {_actors(pauses)}: {_schedules(pauses)}. "
        "For such a schedule, your pause isn't recorded, and ends with the earlier one."
    )
    return [warning]


def _about_later_pauses(of_databases: list[list[Row]]) -> list[str]:
    """Warn if `paused_since` selects more than the first pause since that time.

    One pause of a fleet has another time in each database, so only its actor identifies it there.
    """
    firsts = [pauses[-1] for pauses in of_databases if pauses]
    if not firsts:
        return []
    first = min(firsts, key=lambda pause: pause["first_at"])
    later = [pause for pauses in of_databases for pause in pauses[:-1]]
    later += [pause for pause in firsts if pause["actors"] != first["actors"]]
    if not later:
        return []
    warning = (
        f"Besides the pause by {_actors([first])}, this also resumes what {_actors(later)} paused "
        f"later: {_schedules(later)}. To keep a later pause, narrow the selection, or pause the "
        "schedule again afterwards."
    )
    return [warning]


def _actors(pauses: list[Row]) -> str:
    return some(sorted({actor for pause in pauses for actor in pause["actors"]}))


def _schedules(pauses: list[Row]) -> str:
    count = sum(pause["schedules"] for pause in pauses)
    examples = some(sorted({pause["example"] for pause in pauses}))
    return examples if count == 1 else f"{quantity(count, 'schedule')}, such as {examples}"


async def _about_targets(conn: Connection, change: Change, groups: list[Row]) -> list[str]:
    """Warn about unchanged options, merged kinds or queues, and targets that no worker runs."""
    warnings = []
    if change.to_kind:
        kept = "arguments and options" if change.to_queue else "arguments, options and queue"
        warnings.append(f"Schedules keep their {kept}, whatever the new task declares.")
    for noun, new in ("kind", change.to_kind), ("queue", change.to_queue):
        if new and len(old := sorted({group[noun] for group in groups})) > 1:
            warnings.append(
                f"Schedules with {len(old):,} {noun}s get the same {noun}: {some(old)}."
            )
    targets = {(change.to_kind or g["kind"], change.to_queue or g["queue"]) for g in groups}
    workers = await run.rows(conn, "cron/workers", {"targets": list({q for _, q in targets})})
    for kind, queue in sorted(targets) if workers else ():
        serving = [w for w in workers if queue in w["served"]]
        if not any(kind in (w["kinds"] or [kind]) for w in serving):
            hint = _spelling(change.to_kind, workers, "kinds")
            hint += _spelling(change.to_queue, workers, "queues")
            warnings.append(f"No worker runs the kind {kind} in {queue}, so jobs will wait.{hint}")
    return warnings[:WARNINGS_MAX_COUNT]


def _spelling(name: str | None, workers: list[Row], column: str) -> str:
    known = {candidate for worker in workers for candidate in worker[column] or ()}
    close = name and name not in known and nearest(name, known)
    return f" Did you mean {close!r}?" if close else ""


async def _next_ticks(conn: Connection, params: Row) -> dict[str, datetime | None]:
    """Return the next tick for each `awa.times_key` of the selected schedules."""
    rows = await run.rows(conn, "cron/selected_times", params)
    cached = cache(next_tick)

    def following(row: Row) -> datetime | None:
        start = Bounds.of(row).start
        now = row["now"]
        # Customers share their expressions, and a start in the past only matters to an interval.
        bounds = Bounds(start if start and (row["every_s"] or start > now) else None)
        try:
            return cached(expression_of(row), row["timezone"], now, bounds)
        except ValidationError:  # the leader records the error when it tries to run the schedule
            return cast("datetime", now)

    ticks = await off_loop(lambda: [following(row) for row in rows])
    return {row["key"]: tick for row, tick in zip(rows, ticks, strict=True)}
