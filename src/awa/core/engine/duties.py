"""The recurring duties of the maintenance leader that belong to the engine.

Each duty returns how much it did. If that reaches its limit, it runs again at once.
"""

from collections.abc import Sequence
from datetime import datetime
from typing import Final, NamedTuple
from uuid import UUID

from awa.core.db import run
from awa.core.db.reading import Query, run_query
from awa.core.db.run import Connection, Row
from awa.core.engine import metrics
from awa.core.engine.clock import DatabaseClock
from awa.core.engine.leases import RunOnce
from awa.core.engine.limited import admit_waiting
from awa.core.settings import Settings

BOUND_KEYS: Final = 1_000


def admission_duty() -> RunOnce:
    """Return the duty that admits parked jobs whose concurrency key has free capacity.

    A job that ends normally admits the next one with its key. If that one was locked at the time,
    this duty admits it later. Each run checks some of the keys, and the next run continues there.
    """
    after: str | None = None

    async def run_once(conn: Connection, now: datetime | None = None) -> int:
        """Check up to `BOUND_KEYS` keys. Returns that number if there are more."""
        nonlocal after
        # Usually there is nothing to do, so this check is cheap.
        if not await run.value(conn, "engine/anything_parked"):
            after = None
            return 0
        found = await admit_waiting(conn, after=after, max_keys=BOUND_KEYS)
        after = found.last_key
        return BOUND_KEYS if found.jobs and found.more else 0

    return run_once


async def age_lanes(conn: Connection, *, step_s: float | None, now: datetime | None = None) -> int:
    """Raise the priority of lanes by one for every `step_s` seconds that their oldest job has
    waited. Returns the number of changed lanes.
    """
    return int(await run.value(conn, "awa.age_lanes", {"step_s": step_s, "now": now}))


def ageing_duty(settings: Settings) -> RunOnce:
    """Return the duty that raises lanes with long waiting times."""

    async def run_once(conn: Connection, now: datetime | None = None) -> int:
        return await age_lanes(conn, step_s=settings.ageing_step_s, now=now)

    return run_once


async def advance_cursors(conn: Connection, *, max_lanes: int) -> int:
    """Move the cursors of up to `max_lanes` lanes past moved and cancelled jobs. Returns how many
    moved.
    """
    return int(await run.value(conn, "awa.advance_cursors", {"lanes_max": max_lanes}))


# Few lanes at a time, because claims skip them until the transaction has ended.
BOUND_LANES = 5


async def advance_some_cursors(conn: Connection, now: datetime | None = None) -> int:
    """Move the cursors of a few lanes.

    In a queue that is paused or has no workers, no claim does this, and every reader would have to
    skip the moved jobs again.
    """
    return await advance_cursors(conn, max_lanes=BOUND_LANES)


BOUND_PROMOTED = 2_000


async def promote(
    conn: Connection, *, max_jobs: int = BOUND_PROMOTED, now: datetime | None = None
) -> int:
    """Put up to `max_jobs` due jobs into their lanes. Returns how many."""
    return int(await run.value(conn, "awa.promote", {"limit": max_jobs, "now": now}))


async def promote_due(conn: Connection, now: datetime | None = None) -> int:
    """Put due jobs into their lanes. Usually there are none, so the first check is cheap."""
    if not await run.value(conn, "engine/promotion_due", {"now": now}):
        return 0
    return await promote(conn, max_jobs=BOUND_PROMOTED, now=now)


# A worker that doesn't know the kind of a job returns the job, which then waits longer each time.
# If another worker knows the kind, the job is promoted earlier. This limit keeps jobs from moving
# back and forth too often while only some workers of a queue know their kind.
BOUND_KNOWN = 5_000
KINDS_MAX = 100


async def promote_known(conn: Connection, *, max_jobs: int = BOUND_KNOWN) -> int:
    """Promote up to `max_jobs` jobs that were returned because of their kind, if a worker now knows
    it. Returns how many.
    """
    return int(await run.value(conn, "awa.promote_known", {"limit": max_jobs}))


def unknown_kinds_query() -> Query[list[Row]]:
    """Return the query for the kinds of returned jobs.

    Its rows have queue, kind, workers (of the queue), knowing (how many of them know the kind),
    jobs and since.
    """
    limits = {"max_kinds": KINDS_MAX, "count_max": COUNT_MAX}
    return Query("engine/unknown_kinds", limits, list)


async def check_unknown_kinds(conn: Connection, now: datetime | None = None) -> int:
    """Update the gauge of returned jobs, and promote those whose kind is known now."""
    found = await run_query(conn, unknown_kinds_query())
    metrics.set_unknown_kinds({(row["queue"], row["kind"]): row["jobs"] for row in found})
    return await promote_known(conn) if any(row["knowing"] for row in found) else 0


BOUND_ATTEMPTS = 1_000


class Rescued(NamedTuple):
    """The counts from one rescue run."""

    runtimes_declared_dead: int
    attempts_rescued: int
    deadlines_passed: int


async def rescue(
    conn: Connection,
    *,
    stale_after_s: float,
    max_attempts: int = BOUND_ATTEMPTS,
    now: datetime | None = None,
) -> Rescued:
    """End the attempts of dead runtimes and those past their deadline.

    A runtime is dead if it has sent no heartbeat for `stale_after_s`.
    """
    found = await run.row(
        conn,
        "awa.rescue",
        {"stale_after_s": stale_after_s, "limit": max_attempts, "now": now},
    )
    assert found is not None
    return Rescued(**found)


def rescue_duty(settings: Settings, clock: DatabaseClock) -> RunOnce:
    """Return the duty that rescues attempts."""

    async def run_once(conn: Connection, now: datetime | None = None) -> int:
        now = now or await clock.read(conn)
        stale_s = settings.runtime_stale_s + clock.jumped_s(settings.runtime_stale_s)
        done = await rescue(conn, stale_after_s=stale_s, max_attempts=BOUND_ATTEMPTS, now=now)
        metrics.rescued(*done)
        if done.attempts_rescued or done.deadlines_passed:
            (found,) = await run.rows(conn, "engine/rescued_jobs")
            metrics.rescued_jobs(found["named"] or (), found["counts"] or ())
        # Dead runtimes and deadlines have separate limits. If one is reached, there is more to do.
        return max(done.attempts_rescued, done.deadlines_passed)

    return run_once


def restore_duty(clock: DatabaseClock) -> RunOnce:
    """Return the duty that repairs a restored database and watches its clock."""

    async def run_once(conn: Connection, now: datetime | None = None) -> int:
        await clock.read(conn)  # the rescue runs rarely, but needs a reading from before a jump
        return await repair_after_restore(conn, now)

    return run_once


async def repair_after_restore(conn: Connection, now: datetime | None = None) -> int:
    """Repair a database that was restored into another cluster, or whose clock was set back.

    `awa migrate` also repairs a restored database, but programs can be started without it. Returns
    1 if something was repaired.
    """
    recovered = bool(await run.value(conn, "awa.recover_after_restore"))
    if recovered:
        metrics.restored()
    corrected = int(await run.value(conn, "awa.follow_clock", {"now": now}))
    if corrected:
        metrics.clock_set_back(corrected)
    return int(recovered or corrected > 0)


BOUND_FOLLOW_UPS = 1_000
COUNT_MAX = 10_000


async def take_pending_hooks(conn: Connection, kinds: Sequence[str], *, max_rows: int) -> list[Row]:
    """Take the oldest pending `on_failed` hooks of these kinds, with the failed jobs. Deletes their
    records.
    """
    taken = await run.rows(
        conn, "engine/take_pending_hooks", {"kinds": list(kinds), "limit": max_rows}
    )
    return sorted(taken, key=lambda row: int(row["owed_id"]))


async def record_on_failed_kinds(conn: Connection, runtime_id: UUID, kinds: Sequence[str]) -> None:
    """Record the kinds for which a runtime has `on_failed` hooks."""
    await run.count(conn, "engine/record_on_failed", {"id": runtime_id, "kinds": list(kinds)})


async def record_kinds(conn: Connection, runtime_id: UUID, kinds: Sequence[str]) -> None:
    """Record the kinds that a runtime can run."""
    await run.count(conn, "engine/record_kinds", {"id": runtime_id, "kinds": list(kinds)})


async def delete_expired_hooks(
    conn: Connection,
    *,
    keep_s: float,
    max_rows: int = BOUND_FOLLOW_UPS,
    now: datetime | None = None,
) -> int:
    """Delete `on_failed` hooks that have been pending for `keep_s`. Returns how many."""
    params = {"keep_s": keep_s, "limit": max_rows, "now": now}
    return await run.count(conn, "engine/delete_expired_hooks", params)


async def count_pending_hooks(conn: Connection) -> int:
    """Return the number of pending `on_failed` hooks, up to `COUNT_MAX`."""
    return int(await run.value(conn, "engine/count_pending_hooks", {"limit": COUNT_MAX}))


BOUND_JOBS = 5_000


async def retain_finished(
    conn: Connection,
    *,
    keep_s: float,
    completed_keep_s: float,
    max_rows: int = BOUND_JOBS,
    now: datetime | None = None,
) -> int:
    """Delete up to `max_rows` ended jobs after their retention. Returns how many.

    Completed jobs without a row of their own are deleted with their ring slot.
    """
    params = {
        "keep_s": keep_s,
        "completed_keep_s": completed_keep_s,
        "max_rows": max_rows,
        "now": now,
    }
    return int(await run.value(conn, "engine/retain_finished", params))


BOUND_RUNTIMES = 500
BOUND_SESSIONS = 1_000
RUNTIME_KEEP_S = 24 * 3600.0
HOUR_S = 3600
DAY_S = 86_400


def job_retention_duty(settings: Settings) -> RunOnce:
    """Return the duty that deletes ended jobs, and the unique keys that have outlived theirs."""

    async def run_once(conn: Connection, now: datetime | None = None) -> int:
        deleted = await retain_finished(
            conn,
            keep_s=settings.failed_retention_hours * HOUR_S,
            completed_keep_s=settings.completed_retention_hours * HOUR_S,
            max_rows=BOUND_JOBS,
            now=now,
        )
        params = {"max_rows": BOUND_JOBS, "now": now}
        return max(deleted, await run.count(conn, "engine/release_kept_keys", params))

    return run_once


def follow_up_retention_duty(settings: Settings) -> RunOnce:
    """Return the duty that deletes pending `on_failed` hooks after the retention of failed jobs."""

    async def run_once(conn: Connection, now: datetime | None = None) -> int:
        keep_s = settings.failed_retention_hours * HOUR_S
        dropped = await delete_expired_hooks(conn, keep_s=keep_s, now=now)
        metrics.count_dropped_follow_ups(dropped)
        return dropped

    return run_once


async def delete_old_runtimes(conn: Connection, now: datetime | None = None) -> int:
    """Delete runtimes that ended a day ago and own no open attempt."""
    params = {"keep_s": RUNTIME_KEEP_S, "limit": BOUND_RUNTIMES, "now": now}
    return await run.count(conn, "engine/forget_runtimes", params)


async def delete_expired_sessions(conn: Connection, now: datetime | None = None) -> int:
    """Delete expired browser sessions."""
    return await run.count(conn, "engine/forget_sessions", {"limit": BOUND_SESSIONS, "now": now})


CARRY_LIMIT = 1_000


async def rotate(
    conn: Connection, *, max_age_s: float, max_bytes: int, now: datetime | None = None
) -> str:
    """Open the next ring slot if it is time. Returns rotated, young, empty or blocked."""
    return str(
        await run.value(
            conn, "awa.rotate", {"max_age_s": max_age_s, "max_bytes": max_bytes, "now": now}
        )
    )


async def prune_slot(
    conn: Connection,
    slot: int,
    *,
    keep_s: float,
    carry_limit: int = CARRY_LIMIT,
    now: datetime | None = None,
) -> str:
    """Do one step towards truncating a slot.

    Returns more (call again in another transaction), pinned (a session still uses an old snapshot),
    pruned, empty, current, young, live or busy.
    """
    params = {"slot": slot, "keep_s": keep_s, "carry_limit": carry_limit, "now": now}
    return str(await run.value(conn, "awa.prune_slot", params))


async def ring_state(conn: Connection) -> Row:
    """Return current_slot, slots, opened_at and trusted_from."""
    found = await run.row(conn, "engine/ring")
    assert found is not None
    return found


# The number of slots in a new schema. The table `awa.ring` contains the actual number.
SLOTS = 8
# The current slot and the one that is being truncated.
SLOTS_WITHOUT_RETENTION = 2
SLOT_MAX_BYTES = 1024**3


def rotation_duty(settings: Settings) -> RunOnce:
    """Return the duty that opens the next slot."""

    async def run_once(conn: Connection, now: datetime | None = None) -> int:
        state = await ring_state(conn)
        age_s = slot_age_s(settings, state["slots"])
        result = await rotate(conn, max_age_s=age_s, max_bytes=SLOT_MAX_BYTES, now=now)
        metrics.ring(result)
        return int(result == "rotated")

    return run_once


def prune_duty(settings: Settings) -> RunOnce:
    """Return the duty that truncates old slots, one step per run.

    A run also ends at a slot that is in use, because its locks last until the transaction ends.
    """

    async def run_once(conn: Connection, now: datetime | None = None) -> int:
        state = await ring_state(conn)
        keep_s = settings.completed_retention_hours * HOUR_S
        pinned = False
        # Start with the slot that was closed first. The canonical storage has only one slot.
        for step in range(1, max(state["slots"], 2)):
            slot = (state["current_slot"] + step) % state["slots"]
            result = await prune_slot(conn, slot, keep_s=keep_s, now=now)
            pinned = pinned or result == "pinned"
            if result in {"pruned", "more", "busy"}:
                metrics.pruned(result, pinned=pinned)
                return int(result != "busy")
        metrics.pruned("none", pinned=pinned)
        return 0

    return run_once


def slot_age_s(settings: Settings, slots: int) -> float:
    """Return how long a slot stays open: its share of the retention of completed jobs."""
    return settings.completed_retention_hours * HOUR_S / max(1, slots - SLOTS_WITHOUT_RETENTION)
