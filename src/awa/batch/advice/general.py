"""A preview's warnings about states, limits, freezes, target queues, schedules and databases."""

from collections.abc import Collection, Iterable, Mapping
from typing import Any, Final

from awa.batch.advice.move_words import WARNINGS_MAX_COUNT
from awa.batch.consequences.change import Change
from awa.batch.kinds import other_states
from awa.batch.kinds.base import Kind
from awa.batch.kinds.cancel import Cancel
from awa.batch.kinds.effects import Effect
from awa.batch.rows import Preview
from awa.batch.selecting.candidates import Candidates, values_after
from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.fleet import controls
from awa.core.fleet.gather import Databases, gather, only
from awa.core.query.advising import remarks
from awa.core.states import JobState
from awa.core.units.formatting import quantity
from awa.core.warning_codes import Code, Coded, coded

FAILED_CAN_RESTART: Final = (
    "The matching failed jobs aren't cancelled, so a retry of failed jobs would start them. If "
    "they must never run, delete them: discard failed jobs, and purge dead letters."
)


def about_ineligible(
    spec: Kind, summary: Preview, shown_filter: Mapping[str, Any], *, is_rule: bool
) -> list[str]:
    """Say what to do about the matching jobs that the operation can't change in their state."""
    ineligible = summary["ineligible"] or {}
    repeats_a_step = getattr(spec, "from_step", None)  # which no other command can do
    warnings = []
    if own_advice := spec.advice_for(ineligible):
        warnings.append(own_advice)
    elif ineligible and not (summary["total_matched"] or is_rule or repeats_a_step):
        text = other_states.warning(summary["op_kind"], shown_filter, ineligible)
        warnings.append(Coded(Code.ONLY_OTHER_STATES, text))
    if isinstance(spec, Cancel) and JobState.FAILED in ineligible:
        warnings.append(FAILED_CAN_RESTART)
    return coded(Code.INELIGIBLE_JOBS, warnings)


async def about_freeze(conn: Connection) -> list[str]:
    """Warn if all operations are frozen."""
    freeze = await run.row(conn, "controlling/present_hold")
    if freeze is None:
        return []
    reason = f" (“{freeze['reason']}”)" if freeze["reason"] else ""
    fact = f"{freeze['held_by']} froze all operations{reason}."
    return [Coded(Code.FREEZE, f"{fact} This one will wait until they are unfrozen.")]


async def about_queues(
    conn: Connection, queues: Iterable[str | None], kinds: Collection[str] = ()
) -> list[str]:
    """Return whether jobs of these kinds would wait in these queues, or start unexpectedly."""
    names = list(dict.fromkeys(filter(None, queues)))[:WARNINGS_MAX_COUNT]
    texts = [text for name in names for text in await remarks.about_target(conn, name, kinds)]
    return coded(Code.TARGET_QUEUE, texts)


async def about_ticks(conn: Connection, change: Change, jobs: Candidates) -> list[str]:
    """Warn if the jobs that run again include several ticks of one schedule."""
    effects = change.spec.effects
    if not effects & (Effect.RERUNS | Effect.RESTORES):
        return []
    fragments = {"after": values_after(change)}
    reruns = Effect.RERUNS in effects
    (ticks,) = await jobs.read(conn, "advice/several_ticks", fragments, reruns=reruns)
    if not ticks["schedules"]:
        return []
    text = (
        f"This selects several ticks of the same schedule: {quantity(ticks['jobs'])} of "
        f"{quantity(ticks['schedules'], 'schedule')}, up to {ticks['most']:,} of one. Each of them "
        "runs."
    )
    is_continuation = change.filter is not None and jobs.among is not None
    if not is_continuation:
        text += " If only the latest tick is needed, narrow the search with age:, such as age:<1d."
    return [Coded(Code.SEVERAL_TICKS, text)]


async def about_unlisted_databases(databases: Databases, summary: Preview) -> list[str]:
    """Warn about the databases of the fleet that the caller hasn't listed."""
    gathered = await gather(
        only(databases, summary["databases"]), lambda _, conn: controls.read(conn)
    )
    texts = [
        f"The database {name} belongs to the fleet but isn't listed, so its jobs are left out."
        for name in controls.dropped(gathered.results, databases)
    ]
    return coded(Code.UNLISTED_DATABASE, texts)


def with_limit(summary: Preview, max_jobs: int | None) -> Preview:
    """Return a preview with a warning if `max_jobs` keeps some of its jobs from changing."""
    if max_jobs is None or max_jobs >= summary["total_matched"]:
        return summary
    allowed = f"only {max_jobs:,}" if max_jobs > 0 else "none"
    warning = Coded(Code.LIMIT, f"The operation's limit allows {allowed} of these jobs to change.")
    return summary | {"warnings": [warning, *summary["warnings"]]}
