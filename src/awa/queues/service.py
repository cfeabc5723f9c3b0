"""Pause, resume, limit and drain queues."""

from collections.abc import Mapping
from datetime import datetime
from typing import Any, Final, Literal, TypeAlias, cast

from awa import batch
from awa.core.checks import (
    REASON_MAX_CHARS,
    check_actor,
    check_queue,
    check_reason,
    check_shards,
    check_whole_number,
)
from awa.core.db import run
from awa.core.db.reasons import because
from awa.core.db.run import Connection, Row
from awa.core.errors import NotFound, ValidationError, invalid_field
from awa.core.options import UNCHANGED, Unchanged
from awa.core.query.advising import remarks
from awa.core.rows import Result
from awa.core.states import WAITING_STATES
from awa.core.units import rates
from awa.core.units.formatting import limit_words
from awa.toolkit import merge
from awa.toolkit.fleet import takes_target
from awa.toolkit.pauses import dropped_pause

MAX_RUNNING_MAX: Final = 1_000_000
RATE_LIMIT_MAX: Final = 1_000_000
RATE_PERIOD_MIN_S: Final = 0.1
RATE_PERIOD_MAX_S: Final = rates.PERIOD_MAX_S

Limit: TypeAlias = int | Literal[Unchanged.UNCHANGED] | None

LIST_HINT: Final = "to list the queues, run: awa queue list"


class QueueState(Result):
    """The pause, shards and limits of a queue.

    Attributes:
        queue: The queue name.
        paused: Whether workers are kept from starting its jobs.
        paused_by: Who paused it.
        paused_at: When it was paused.
        paused_reason: Why it was paused.
        enqueue_shards: The number of shards over which new jobs are spread.
        max_running: How many of its jobs may run at the same time, or None without a limit.
        rate_limit: How many of its jobs may start per period, or None without a limit.
        rate_period_s: The period of the rate limit, in seconds.
    """

    queue: str
    paused: bool
    paused_by: str | None
    paused_at: datetime | None
    paused_reason: str | None
    enqueue_shards: int
    max_running: int | None
    rate_limit: int | None
    rate_period_s: float | None


class QueueSettings(QueueState):
    """All settings of a queue. It also has all fields of `QueueState`.

    Attributes:
        description: The text that describes the queue to operators, or None.
    """

    description: str | None


class QueueStats(QueueState):
    """A queue's `QueueState`, with the exact number of jobs under the name of each job state.

    Attributes:
        oldest_available_at: Since when the oldest available job has been waiting.
        oldest_available_age_s: How long that job has been waiting, in seconds.
    """

    available: int
    scheduled: int
    retryable: int
    running: int
    waiting_external: int
    completed: int
    failed: int
    cancelled: int
    oldest_available_at: datetime | None
    oldest_available_age_s: float | None


def queue_limits(
    max_running: Limit = UNCHANGED,
    rate_limit: Limit = UNCHANGED,
    rate_period_seconds: float | None = None,
    *,
    period_field: str = "rate_period_seconds",
) -> dict[str, Any]:
    """Return the changed limits by column, checked. Raises ValidationError."""
    changes: dict[str, Any] = {}
    if max_running is not UNCHANGED:
        changes["max_running"] = _limit(max_running, "max_running", MAX_RUNNING_MAX)
    if rate_limit is not UNCHANGED:
        changes["rate_limit"] = _limit(rate_limit, "rate_limit", RATE_LIMIT_MAX)
        changes["rate_period_s"] = None
        if rate_limit is not None:
            changes["rate_period_s"] = _period(
                1.0 if rate_period_seconds is None else rate_period_seconds, period_field
            )
    if rate_period_seconds is not None and changes.get("rate_limit") is None:
        raise invalid_field(period_field, "requires a rate_limit")
    if not changes:
        raise ValidationError(
            "no limit was given", hint="pass max_running, rate_limit or both; null removes a limit"
        )
    return changes


def _limit(value: Any, field: str, highest: int) -> int | None:
    return None if value is None else check_whole_number(value, field, 1, highest)


def _period(seconds: Any, field: str) -> float:
    if isinstance(seconds, bool) or not isinstance(seconds, int | float):
        raise invalid_field(field, f"expected a number of seconds, got {seconds!r}")
    if not RATE_PERIOD_MIN_S <= seconds <= RATE_PERIOD_MAX_S:
        bounds = f"{RATE_PERIOD_MIN_S:g} to {RATE_PERIOD_MAX_S:g}"
        raise invalid_field(field, f"must be {bounds}, got {seconds}")
    return float(seconds)


@takes_target(merge.row)
async def pause(
    conn: Connection, queue: str, paused_by: str | None = None, reason: str | None = None
) -> QueueSettings:
    """Pause a queue. Pausing it again keeps the first actor and reason, and warns."""
    by = None if paused_by is None else check_actor(paused_by, field="paused_by")
    params = {"paused_by": by, "reason": check_reason(reason)}
    settings = await _configure(conn, "queues/pause_queue", queue, params)
    warnings = dropped_pause(settings, by, reason) + await taken_jobs(conn, settings)
    return _with_warnings(settings, warnings)


@takes_target(merge.row)
async def resume(
    conn: Connection, queue: str, *, reason: str | None = None, hint: str | None = LIST_HINT
) -> QueueSettings:
    """Resume a queue. Raises NotFound if it was never paused or configured."""
    async with because(conn, reason):
        row = await run.row(conn, "queues/resume_queue", {"queue": check_queue(queue)})
        if row is None:
            await require(conn, queue, hint=hint)
            message = f"the queue {queue!r} has never been paused, so there is nothing to resume"
            raise NotFound(message, hint=hint)
        return _settings(row)


@takes_target(merge.row)
async def set_enqueue_shards(conn: Connection, queue: str, shards: int) -> QueueSettings:
    """Spread new jobs of each priority over `shards` lanes, 1 to 64."""
    params = {"shards": check_shards(shards)}
    return await _configure(conn, "queues/set_enqueue_shards", queue, params)


@takes_target(merge.row)
async def set_limits(
    conn: Connection,
    queue: str,
    changes: Mapping[str, Any],
    *,
    reason: str | None = None,
    divided_by: int | None = None,
) -> QueueSettings:
    """Store the result of `queue_limits`. Other limits don't change.

    In a fleet, pass the result of `shares.dividing`.
    """
    params = {
        "divided_by": divided_by,
        "set_max_running": "max_running" in changes,
        "set_rate": "rate_limit" in changes,
        **dict.fromkeys(("max_running", "rate_limit", "rate_period_s")),
        **changes,
    }
    async with because(conn, reason):
        settings = await _configure(conn, "queues/set_queue_limits", queue, params)
    return _with_warnings(settings, await taken_jobs(conn, settings))


async def locked(conn: Connection, queue: str) -> Row:
    """Return the limits and the pause of a queue, and lock them until the transaction ends."""
    row = await run.row(conn, "queues/lock", {"queue": queue})
    return row or dict.fromkeys(("max_running", "rate_limit", "rate_period_s", "paused_at"))


@takes_target()
async def share_words(conn: Connection, queue: str) -> str:
    """Describe this database's share of a queue's limits, or return "" if it has them whole."""
    rows = await run.rows(conn, "queues/own_limits", {"queue": queue})
    return (
        f"The fleet divides the limit, so in this database the queue {limit_words(rows[0])}."
        if rows
        else ""
    )


async def taken_jobs(conn: Connection, queue: QueueState) -> list[str]:
    """Name the operations that take jobs away from the pause or the limits of a queue."""
    if not queue["paused"] and queue["max_running"] is None and queue["rate_limit"] is None:
        return []
    restriction: Literal["pause", "limit"] = "pause" if queue["paused"] else "limit"
    return await batch.jobs_taken_from_queue(conn, queue["queue"], restriction)


def _with_warnings(settings: QueueSettings, warnings: list[str]) -> QueueSettings:
    return remarks.added(settings, [*settings.get("warnings", ()), *warnings])


async def _configure(conn: Connection, statement: str, queue: str, params: Row) -> QueueSettings:
    """Change a setting. The result has `warnings` if this has created the queue."""
    warnings = await remarks.about_setting(conn, check_queue(queue))
    (row,) = await run.rows(conn, statement, {"queue": queue, **params})
    return remarks.added(_settings(row), warnings)


def _settings(row: Row) -> QueueSettings:
    row.pop("woken", None)
    return cast("QueueSettings", row)


async def require(conn: Connection, queue: str, *, hint: str | None = LIST_HINT) -> None:
    """Raise NotFound unless the queue has settings or ever had jobs."""
    exists = await run.value(conn, "queues/queue_exists", {"queue": check_queue(queue)})
    await existing(conn, queue, exists, hint)


async def existing[T](
    conn: Connection, queue: str, result: T | None, hint: str | None = LIST_HINT
) -> T:
    """Return what was found for a queue. Raises NotFound with a similar name if it is empty."""
    if not result:
        raise await remarks.no_queue(conn, queue, hint)
    return result


@takes_target(merge.rows_by("queue"))
async def stats(conn: Connection, queue: str | None = None) -> list[QueueStats]:
    """Return all queues, or the one with this name if it exists."""
    return cast("list[QueueStats]", await run.rows(conn, "queues/queue_stats", {"queue": queue}))


@takes_target(merge.row)
async def stats_of(conn: Connection, queue: str) -> QueueStats:
    """Return one queue. Raises NotFound."""
    return (await existing(conn, queue, await stats(conn, check_queue(queue))))[0]


async def drain(
    bulk: batch.Bulk, queue: str, reason: str | None = None, before: datetime | None = None
) -> batch.Result:
    """Cancel all waiting jobs of a queue, or those enqueued `before` a confirmation was asked for.

    Running jobs, and those that await a callback, finish.
    """
    reason = check_reason(reason) or "the queue was drained"
    waiting: Row = {"queue": check_queue(queue), "states": sorted(WAITING_STATES)}
    waiting |= {} if before is None else {"created_at_lt": before}
    by = "" if bulk.actor is None else f" (cancelled by {bulk.actor})"
    spec = {"reason": reason[: REASON_MAX_CHARS - len(by)] + by}
    return await bulk.run("cancel", waiting, spec, reason)
