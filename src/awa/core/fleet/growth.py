"""Preview the addition of a database. Keys, schedules and some limits hold per database."""

import json
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from typing import Final, NamedTuple, TypedDict

from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.fleet import controls
from awa.core.fleet.controls import Status
from awa.core.fleet.gather import Databases, gather, only
from awa.core.fleet.shares import too_small
from awa.core.units.formatting import quantity, rate_words

SHOWN_MAX_NAMES: Final = 5
_UNUSED: Final = Status({}, is_member=False, is_used=False, members=[])
_IF_MOVED: Final = {
    "unique": ("a unique key", "can be enqueued a second time"),
    "concurrency": ("a concurrency key", "doesn't count towards the limit of new jobs"),
    "ordering": ("an ordering key", "can be overtaken by new jobs"),
}


class Effect(TypedDict):
    """Something that a new database changes, with the kinds, schedules or limits it concerns."""

    code: str
    count: int
    names: list[str]
    title: str
    next_step: str


class Growth(NamedTuple):
    """The databases that are about to join, and what that changes."""

    adding: list[str]
    effects: list[Effect]


async def preview(databases: Databases) -> Growth:
    """Return what migrating these databases would add to the fleet. Changes nothing."""
    statuses = (await gather(databases, lambda _, conn: _status(conn))).check_all().results
    members = controls.members_among(statuses)
    adding = [name for name in databases if name not in members]
    if not members or not adding:
        return Growth(adding, [])

    rows = partial(rows_in, only(databases, members))
    rules = Counter(
        row["name"]
        for row in await rows("fleet/limit_rules")
        if not row["is_divided"] or too_small(row["spec"], len(databases))
    )
    limits = [f"rule {name}" for name, count in rules.items() if count == len(members)]
    sizes = len(members), len(databases)
    effects = [
        *key_effects(await rows("fleet/keyed_jobs")),
        *_schedules(members, len(databases)),
        *created_effects(await rows("fleet/created_schedules")),
        *_limits([*_queue_limits(members, len(databases)), *limits], *sizes),
    ]
    return Growth(adding, effects)


async def rows_in(databases: Databases, statement: str) -> list[Row]:
    """Return the rows of a statement in all of these databases."""
    gathered = await gather(databases, lambda _, conn: run.rows(conn, statement))
    return [row for rows in gathered.check_all().results.values() for row in rows]


def some(names: Sequence[str]) -> str:
    """Return the first names, and how many more there are."""
    more = len(names) - SHOWN_MAX_NAMES
    return ", ".join(names[:SHOWN_MAX_NAMES]) + (f" and {more:,} more" if more > 0 else "")


def by_count(counts: Mapping[str, int]) -> str:
    """Return the names with the largest counts: "email: 20, sms: 3"."""
    return some([f"{name}: {count:,}" for name, count in Counter(counts).most_common()])


async def _status(conn: Connection) -> Status:
    return await controls.read(conn) if await run.value(conn, "fleet/has_schema") else _UNUSED


def key_effects(rows: Sequence[Row]) -> Iterator[Effect]:
    """Describe what it means for the rows of `fleet/keyed_jobs` that their keys move."""
    for key, (words, result) in _IF_MOVED.items():
        kinds: Counter[str] = Counter()
        for row in rows:
            if row["key"] == key:
                kinds[row["kind"]] += row["jobs"]
        if jobs := kinds.total():
            yield Effect(
                code=f"{key}_keys",
                count=jobs,
                names=list(kinds),
                title=f"{quantity(jobs, 'open job')} {'has' if jobs == 1 else 'have'} {words} "
                f"({by_count(kinds)}). If a job's key= moves, the job stays behind and {result}.",
                next_step="Wait until these jobs have ended, or keep their keys in place with "
                "Fleet(placement=…). Jobs that were enqueued without key= aren't affected.",
            )


def created_effects(rows: Sequence[Row]) -> Iterator[Effect]:
    """Describe what it means for the rows of `fleet/created_schedules` that their keys move."""
    kinds = sum((Counter({row["kind"]: row["schedules"]}) for row in rows), Counter[str]())
    if count := kinds.total():
        yield Effect(
            code="created_schedules",
            count=count,
            names=list(kinds),
            title=f"{quantity(count, 'dynamic schedule')} won't move ({by_count(kinds)}). If a "
            "schedule's key= moves, the schedule keeps enqueueing jobs in its old database.",
            next_step="Afterwards, move each schedule with set_cron_job(…, key=). Don't pass "
            "connection=, or the schedule will run in both databases.",
        )


def _shared(members: controls.Statuses, kind: str) -> list[controls.Control]:
    """Return the controls of a kind that all members have. A new database gets only those."""
    first, *others = (status.controls for status in members.values())
    return [
        control
        for key, control in first.items()
        if key[0] == kind and all(key in other for other in others)
        if kind == "schedule" or all(other[key]["value"] == control["value"] for other in others)
    ]


def _schedules(members: controls.Statuses, after: int) -> Iterator[Effect]:
    if names := [control["key"] for control in _shared(members, "schedule")]:
        yield Effect(
            code="schedules",
            count=len(names),
            names=names,
            title=f"{quantity(len(names), 'schedule')} will enqueue {after} jobs per tick instead "
            f"of {len(members)}, unless declared with database= ({some(names)}).",
            next_step="For one job per tick, first deploy "
            f'periodic(…, database="{next(iter(members))}").',
        )


def _queue_limits(members: controls.Statuses, after: int) -> Iterator[str]:
    for control in _shared(members, "max_running"):
        now, then = _totals(control, control["value"], "running", (len(members), after))
        if now != then:
            yield f"queue {control['key']}: from {now:,} to {then:,} running jobs"
    for control in _shared(members, "rate"):
        jobs, period_s = control["value"]
        now, then = _totals(control, jobs, "rate", (len(members), after))
        if now != then:
            rates = f"from {rate_words(now, period_s)} to {rate_words(then, period_s)}"
            yield f"queue {control['key']}: {rates}"


def _totals(control: controls.Control, jobs: int, name: str, sizes: Sequence[int]) -> list[int]:
    """Return what a queue's limit allows in fleets of these sizes. A share is at least 1."""
    is_divided = json.loads(control["source"])[f"{name}_divided_by"] is not None
    return [max(jobs, size) if is_divided else jobs * size for size in sizes]


def _limits(names: list[str], before: int, after: int) -> Iterator[Effect]:
    if names:
        yield Effect(
            code="limits",
            count=len(names),
            names=names,
            title=f"{quantity(len(names), 'limit')} will apply in {after} databases instead of "
            f"{before} ({some(names)}).",
            next_step=f"To keep the totals, first lower each limit to {before}/{after} of its "
            "value. A limit without `per` that you set through the fleet is divided instead, if it "
            f"is at least {after}.",
        )
