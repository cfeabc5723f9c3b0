"""Pause, resume, remove or change many schedules at once.

Each database does it in one statement, and records one event. The code decides about the job and
the existence of a declared schedule, so those can only be paused and resumed.
"""

from __future__ import annotations

import json
from collections import Counter
from dataclasses import asdict, dataclass
from datetime import datetime
from functools import cache
from typing import Final, Literal, TypeAlias, TypedDict, cast

from awa.core.checks import check_actor, check_kind, check_queue, check_reason
from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.errors import ValidationError, invalid_field, nearest
from awa.core.fleet.gather import Gathered
from awa.core.fleet.growth import some
from awa.core.query.advising import remarks
from awa.core.rows import Result
from awa.cron.declarations import expression_of
from awa.cron.history import off_loop
from awa.cron.schedule import check_schedule_name
from awa.cron.ticks import Bounds, next_tick
from awa.toolkit import merge
from awa.toolkit.fleet import takes_target

SAMPLE_MAX_ROWS: Final = 10
WARNINGS_MAX_COUNT: Final = 5

Action: TypeAlias = Literal["pause", "resume", "remove", "change"]


@dataclass(frozen=True, slots=True)
class Change:
    """An action, and the schedules that it is for. Raises ValidationError."""

    action: Action
    kind: str | None = None
    search: str | None = None
    to_kind: str | None = None
    to_queue: str | None = None

    def __post_init__(self) -> None:
        checks = {"kind": check_kind, "search": check_schedule_name}
        for field, check in (checks | {"to_kind": check_kind, "to_queue": check_queue}).items():
            if (value := getattr(self, field)) is not None:
                check(value, field=field)
        if self.kind is None and self.search is None:
            raise invalid_field(
                "kind", "select the schedules by kind, by a part of the name, or both"
            )
        if self.action == "change" and not (self.to_kind or self.to_queue):
            raise invalid_field("to_kind", "give a new kind, a new queue, or both")
        if self.action != "change" and (self.to_kind or self.to_queue):
            field = "to_kind" if self.to_kind else "to_queue"
            raise invalid_field(field, f"belongs to the action change, not to {self.action}")


class Sampled(TypedDict):
    """A schedule as it was before the change."""

    name: str
    kind: str
    queue: str


class CronChange(Result):
    """The `count` of schedules that an `action` has changed, or would change, and a `sample`.

    `unchanged` counts the selected ones that already were as wanted, and `declared` those that only
    their code can change or remove.
    """

    action: str
    count: int
    unchanged: int
    declared: int
    sample: list[Sampled]


def _of_fleet(outcome: Gathered[Row]) -> Row:
    rows = outcome.results
    counts = {n: sum(row[n] for row in rows.values()) for n in ("count", "unchanged", "declared")}
    sample = merge.labelled({name: row["sample"] for name, row in rows.items()})
    warnings = remarks.by_database({name: row.get("warnings", ()) for name, row in rows.items()})
    return remarks.added(
        merge.row(outcome) | counts | {"sample": sample[:SAMPLE_MAX_ROWS]}, warnings
    )


@takes_target(_of_fleet)
async def apply(
    conn: Connection,
    change: Change,
    *,
    by: str | None = None,
    reason: str | None = None,
    preview: bool = False,
) -> CronChange:
    """Carry out a change, or only describe it. Raises ValidationError."""
    params = asdict(change) | {"reason": check_reason(reason), "max_rows": SAMPLE_MAX_ROWS}
    params["actor"] = None if by is None else check_actor(by, field="paused_by")
    groups = await run.rows(conn, "cron/count_selected", params)
    counts: Counter[str] = Counter()
    for group in groups:
        counts[group["outcome"]] += group["schedules"]
    result: CronChange = {
        "action": change.action,
        "count": counts["changed"],
        "unchanged": counts["unchanged"],
        "declared": counts["declared"],
        "sample": cast("list[Sampled]", await run.rows(conn, "cron/sample_selected", params)),
    }
    if not result["count"]:
        return result
    changed = [group for group in groups if group["outcome"] == "changed"]
    warnings = await _about_targets(conn, change, changed) if change.action == "change" else []
    if not preview:
        nexts = await _next_ticks(conn, params) if change.action == "resume" else {}
        params["nexts"] = json.dumps(nexts, default=str)
        result["count"] = await run.value(conn, "awa.change_schedules", params)
    return remarks.added(result, warnings)


async def _about_targets(conn: Connection, change: Change, groups: list[Row]) -> list[str]:
    """Warn about what stays, a selection that is merged, and targets that no worker runs."""
    kept = "arguments and options" if change.to_queue else "arguments, options and queue"
    warnings = [f"They keep their {kept}, whatever the new task declares."] * bool(change.to_kind)
    for noun, new in ("kind", change.to_kind), ("queue", change.to_queue):
        if new and len(old := sorted({group[noun] for group in groups})) > 1:
            warnings.append(f"Schedules with {len(old):,} {noun}s get the same one: {some(old)}.")
    workers = await run.rows(conn, "cron/workers")
    targets = {(change.to_kind or g["kind"], change.to_queue or g["queue"]) for g in groups}
    for kind, queue in sorted(targets) if workers else ():
        if not any(queue in w["queues"] and kind in (w["kinds"] or [kind]) for w in workers):
            hint = _spelling(change.to_kind, workers, "kinds")
            hint += _spelling(change.to_queue, workers, "queues")
            warnings.append(f"No worker runs the kind {kind} in {queue}, so jobs will wait.{hint}")
    return warnings[:WARNINGS_MAX_COUNT]


def _spelling(name: str | None, workers: list[Row], column: str) -> str:
    known = {one for worker in workers for one in worker[column] or ()}
    close = name and name not in known and nearest(name, known)
    return f" Did you mean {close!r}?" if close else ""


async def _next_ticks(conn: Connection, params: Row) -> dict[str, datetime | None]:
    """Return the next tick for each `awa.times_key` of the selected schedules."""
    rows = await run.rows(conn, "cron/selected_times", params)
    cached = cache(next_tick)

    def following(row: Row) -> datetime | None:
        start, now = Bounds.of(row).start, row["now"]
        # Customers share their expressions, and a start in the past only matters to an interval.
        bounds = Bounds(start if start and (row["every_s"] or start > now) else None)
        try:
            return cached(expression_of(row), row["timezone"], now, bounds)
        except ValidationError:  # the leader records the error when it tries to run the schedule
            return cast("datetime", now)

    ticks = await off_loop(lambda: [following(row) for row in rows])
    return {row["key"]: tick for row, tick in zip(rows, ticks, strict=True)}
