"""List, pause and resume releases, in one database or in a fleet."""

from collections.abc import Iterator
from datetime import datetime
from typing import Annotated, Final, cast

from awa.core.checks import PAGE_DEFAULT_ROWS, check_actor, check_page, check_reason, check_release
from awa.core.db import run
from awa.core.db.reasons import because
from awa.core.db.run import Connection, Row
from awa.core.errors import NotFound
from awa.core.fleet.gather import Gathered, gather
from awa.core.query.advising import remarks
from awa.core.rows import Result
from awa.toolkit import merge
from awa.toolkit.fleet import Target
from awa.toolkit.pauses import dropped_pause

UNSERVED_SHOWN_COUNT: Final = 10


class Release(Result):
    """A release of the workers' code.

    Attributes:
        release: The `AWA_RELEASE` of its workers.
        deployed_at: When it was last deployed, or None if no worker has started.
        last_seen_at: When one of its workers was last seen.
        workers: The number of its running worker processes.
        crashes: The number of its workers that crashed or stopped sending heartbeats.
        queues: The queues that its workers serve.
        paused: Whether its workers are kept from starting jobs.
        paused_by: Who paused it.
        paused_at: When it was paused.
        paused_reason: Why it was paused.
    """

    release: Annotated[str, "the AWA_RELEASE of its workers"]
    deployed_at: Annotated[datetime | None, "its latest deploy; null if no worker has started"]
    last_seen_at: datetime | None
    workers: Annotated[int, "its running worker processes"]
    crashes: Annotated[int, "its workers that crashed or stopped sending heartbeats"]
    queues: list[str]
    paused: bool
    paused_by: str | None
    paused_at: datetime | None
    paused_reason: str | None


async def list_releases(
    target: Target, limit: int = PAGE_DEFAULT_ROWS, *, stale_after_s: float
) -> merge.Listed[Release]:
    """Return the releases that run or are paused, and then the others, latest deploy first.

    Workers without a heartbeat for `stale_after_s` don't count as running.
    """
    params = {"release": None, "max_rows": check_page(limit), "stale_s": stale_after_s}
    outcome = await gather(target, lambda _, conn: run.rows(conn, "releases/list", params))
    rows = merge.rows_by("release", _combined)(outcome.check())
    rows.sort(key=_rank, reverse=True)
    return merge.Listed(cast("list[Release]", rows[:limit]), rows.unreachable)


async def pause(
    target: Target,
    release: str,
    paused_by: str | None = None,
    reason: str | None = None,
    *,
    allow_unknown: bool = False,
    stale_after_s: float,
) -> Release:
    """Stop the workers of a release from claiming.

    Raises NotFound if no worker has reported it, because a typo would stop nothing.
    """
    params = {
        "release": check_release(release),
        "paused_by": None if paused_by is None else check_actor(paused_by, field="paused_by"),
        "reason": check_reason(reason),
    }
    if not allow_unknown:
        await _require(target, release)

    async def work(_: str, conn: Connection) -> tuple[Row, list[str]]:
        await run.count(conn, "releases/pause", params)
        paused = await run.rows(conn, "releases/paused", {"stale_s": stale_after_s})
        row = await _read(conn, release, stale_after_s)
        return row, [*dropped_pause(row, paused_by, reason), *_unserved(paused, release)]

    outcome = (await gather(target, work)).check()
    row = _combined(
        Gathered({name: part for name, (part, _) in outcome.results.items()}, outcome.errors)
    )
    warnings = remarks.by_database({name: texts for name, (_, texts) in outcome.results.items()})
    return remarks.added(cast("Release", row), warnings)


async def resume(
    target: Target, release: str, reason: str | None = None, *, stale_after_s: float
) -> Release:
    """Let the workers of a release claim again. Raises NotFound."""
    check_release(release)

    async def work(_: str, conn: Connection) -> Row:
        async with because(conn, reason):
            await run.count(conn, "releases/resume", {"release": release})
            return await _read(conn, release, stale_after_s)

    return cast("Release", _combined((await gather(target, work)).check(NotFound)))


async def locked(conn: Connection, release: str) -> Row | None:
    """Return the pause of a release, which then can't change until the transaction ends."""
    return await run.row(conn, "releases/lock", {"release": check_release(release)})


async def _require(target: Target, release: str) -> None:
    params = {"name": release, "max_rows": remarks.RELEASES_SHOWN_COUNT}
    outcome = await gather(
        target, lambda _, conn: run.rows(conn, "advising/known_releases", params)
    )
    known = [row["name"] for rows in outcome.check().results.values() for row in rows]
    if release not in known:
        outcome.check_all("the release may be known there")
        latest = f"; the latest are {', '.join(dict.fromkeys(known))}" if known else ""
        raise NotFound(
            f"no worker has reported the release {release!r}{latest}",
            hint="to pause it before its first worker starts, add --allow-unknown (allow_unknown)",
        )


async def _read(conn: Connection, release: str, stale_after_s: float) -> Row:
    params = {"release": release, "max_rows": 1, "stale_s": stale_after_s}
    row = await run.row(conn, "releases/list", params)
    if row is None:
        raise NotFound(
            f"there is no release {release!r}", hint="to list the releases, run: awa release list"
        )
    return row


def _unserved(paused: list[Row], release: str) -> Iterator[str]:
    queues = [queue for row in paused if row["release"] == release for queue in row["unserved"]]
    for queue in queues[:UNSERVED_SHOWN_COUNT]:
        yield f"The queue {queue} has no other worker. Its jobs wait until you start one."
    if more := len(queues[UNSERVED_SHOWN_COUNT:]):
        yield f"Other queues without a worker: {more:,}."


def _combined(outcome: Gathered[Row]) -> Row:
    rows = list(outcome.results.values())
    if not outcome.is_fleet:
        return rows[0]
    return merge.row(outcome) | {
        **{name: sum(merge.values(rows, name)) for name in ("workers", "crashes")},
        **{
            name: max(merge.values(rows, name), default=None)
            for name in ("deployed_at", "last_seen_at", "paused_at", "paused_by", "paused_reason")
        },
        "queues": sorted({queue for row in rows for queue in row["queues"]}),
    }


def _rank(row: Row) -> tuple[bool, float]:
    return bool(row["workers"] or row["paused_at"]), (
        row["deployed_at"].timestamp() if row["deployed_at"] else float("inf")
    )
