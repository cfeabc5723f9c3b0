"""A preview's warnings about limits, freezes, target queues, schedules and databases."""

from collections.abc import Collection, Iterable
from typing import Final

from awa.batch.kinds.effects import Effect
from awa.batch.preview.advice.move_words import WARNINGS_MAX_COUNT
from awa.batch.request.candidates import Candidates, values_after
from awa.batch.request.consequences.change import Change
from awa.batch.rows import Preview
from awa.core.db.run import Connection, Row
from awa.core.fleet import controls
from awa.core.fleet.gather import Databases, gather, only
from awa.core.query.advising import remarks
from awa.core.units.formatting import quantity
from awa.core.warning_codes import Code, Coded, coded

MAY_RUN_AGAIN: Final = Effect.RERUNS | Effect.RESTORES


def about_freeze(freeze: Row | None) -> list[str]:
    """Return a remark if all operations are frozen."""
    if freeze is None:
        return []
    reason = f" (“{freeze['reason']}”)" if freeze["reason"] else ""
    fact = f"{freeze['held_by']} froze all operations{reason}."
    return [Coded(Code.REMARK, f"{fact} This one will wait until they are unfrozen.")]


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
    if not effects & MAY_RUN_AGAIN:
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
    return [Coded(Code.SEVERAL_TICKS, text, jobs=ticks["jobs"])]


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
    """Return a preview with a remark if `max_jobs` keeps some of its jobs from changing."""
    if max_jobs is None or max_jobs >= summary["total_matched"]:
        return summary
    allowed = f"only {max_jobs:,}" if max_jobs > 0 else "none"
    remark = Coded(Code.REMARK, f"The operation's limit allows {allowed} of these jobs to change.")
    return summary | {"warnings": [*summary["warnings"], remark]}
