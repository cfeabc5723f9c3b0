"""The engine's maintenance tasks, which the leader runs.

Each task returns how much it did. If that reaches its limit, it runs again at once.
"""

import math
from collections.abc import Sequence
from dataclasses import replace
from datetime import datetime
from functools import partial
from typing import Final, NamedTuple
from uuid import UUID

from awa.core.db import run
from awa.core.db.reading import Query, run_query
from awa.core.db.run import Connection, Row
from awa.core.engine.concurrency_keys import admit_waiting
from awa.core.engine.inserting.task_keys import follow_workers
from awa.core.engine.maintaining import statistics_task, stranded
from awa.core.engine.maintaining.clock import DatabaseClock
from awa.core.engine.maintaining.lane_kinds import KINDS_READ_MAX_JOBS, LaneKinds
from awa.core.engine.maintaining.leases import ONCE, MaintenanceTask, RunOnce
from awa.core.engine.maintaining.overdue import OverdueLog
from awa.core.engine.maintaining.retention import WithRetention
from awa.core.engine.maintaining.standbys import UnlessStandbyReads
from awa.core.engine.observing import metrics
from awa.core.engine.working import results
from awa.core.logs import Log
from awa.core.settings import Settings
from awa.core.units.formatting import quantity

log = Log("awa")

DAY_S: Final = 86_400
PROMOTE_MAX_JOBS: Final = 2_000
ADMIT_MAX_KEYS: Final = 1_000
RESCUE_MAX_ATTEMPTS: Final = 1_000
# Few lanes at a time, because claims skip them until the transaction has ended.
ADVANCE_MAX_LANES: Final = 5
AGE_MAX_LANES: Final = 500
DELETE_MAX_JOBS: Final = 5_000
DELETE_MAX_HOOKS: Final = 1_000
COUNT_MAX: Final = 10_000
# Counting a slot with millions of rows takes longer than other maintenance tasks. After the
# leader's death, the next one waits up to this limit.
PRUNE_STATEMENT_MAX_MS: Final = 30_000


def maintenance_tasks(settings: Settings) -> list[MaintenanceTask]:
    """Return the maintenance tasks of the engine."""
    clock = DatabaseClock()
    stale_s = settings.runtime_stale_s
    stranded_s = min(stale_s / 2, stranded.INTERVAL_MAX_S)
    pruning = WithRetention(lambda kept: partial(prune, kept.completed))
    expiring = WithRetention(lambda kept: partial(results.expire, keep_s=kept.result))
    rotating = WithRetention(lambda kept: partial(rotate_due, kept.completed))
    deleting = WithRetention(lambda kept: partial(delete_jobs, kept.failed, kept.completed))

    def pace_s(task: WithRetention) -> float:
        """Return a tenth of a slot's age, so that a short retention is on time too."""
        return max(0.5, slot_age_s(task.latest.completed, SLOTS) / 10) if task.latest else math.inf

    return [
        MaintenanceTask("promotion", 0.2, PROMOTE_MAX_JOBS, promote_due),
        MaintenanceTask("admission", 0.5, ADMIT_MAX_KEYS, Admission()),
        MaintenanceTask(
            "rescue", 1.0, RESCUE_MAX_ATTEMPTS, partial(rescue_and_log, clock, stale_s)
        ),
        MaintenanceTask("stranded", stranded_s, stranded.RESCUE_MAX_ATTEMPTS, stranded.rescue),
        MaintenanceTask("cursors", 1.0, ADVANCE_MAX_LANES, advance_cursors),
        MaintenanceTask("ageing", 5.0, AGE_MAX_LANES, reading_ring(Ageing(settings.ageing_step_s))),
        MaintenanceTask("task-options", 10.0, ONCE, follow_workers),
        MaintenanceTask("unknown-kinds", 10.0, ONCE, check_unknown_kinds),
        MaintenanceTask("lane-kinds", 2.0, KINDS_READ_MAX_JOBS, reading_ring(LaneKinds())),
        replace(statistics_task.TASK, run_once=reading_ring(statistics_task.TASK.run_once)),
        MaintenanceTask("restore", 60.0, ONCE, partial(repair_after_restore, clock=clock)),
        MaintenanceTask(
            "rotation", 30.0, ONCE, rotating, keeps_pace=True, pace_s=partial(pace_s, rotating)
        ),
        MaintenanceTask(
            "prune",
            60.0,
            1,
            UnlessStandbyReads("prune", pruning, of_ring=True),
            PRUNE_STATEMENT_MAX_MS,
            keeps_pace=True,
            pace_s=partial(pace_s, pruning),
        ),
        MaintenanceTask(
            "result-retention", 30.0, 1, UnlessStandbyReads("result-retention", expiring)
        ),
        MaintenanceTask(
            "job-retention", 60.0, DELETE_MAX_JOBS, deleting, pace_s=partial(pace_s, deleting)
        ),
        MaintenanceTask(
            "overdue-deletion", 60.0, ONCE, OverdueLog(), pace_s=partial(pace_s, rotating)
        ),
        MaintenanceTask(
            "follow-up-retention",
            60.0,
            DELETE_MAX_HOOKS,
            WithRetention(lambda kept: partial(delete_expired_hooks, keep_s=kept.failed)),
        ),
        MaintenanceTask.of_statement(
            "session-retention", 60.0, 1_000, "maintaining/forget_sessions"
        ),
        MaintenanceTask.of_statement(
            "runtime-retention", 300.0, 500, "maintaining/forget_runtimes", keep_s=DAY_S
        ),
        MaintenanceTask.of_statement(
            "release-retention", 300.0, 500, "maintaining/forget_past_runtimes"
        ),
    ]


def reading_ring(run_once: RunOnce) -> RunOnce:
    """Return a maintenance task that locks the ring's tables in the same order as a prune."""

    async def in_order(conn: Connection, now: datetime | None = None) -> int:
        await run.rows(conn, "awa.begin_ring_read")
        return await run_once(conn, now=now)

    return in_order


class Admission:
    """Admits parked jobs whose concurrency key has free capacity.

    A job that ends normally admits the next one with its key. If that one was locked at the time,
    this maintenance task admits it later. Each run checks some of the keys, and the next run
    continues there.
    """

    _after: str | None = None

    async def __call__(self, conn: Connection, now: datetime | None = None) -> int:
        """Check up to `ADMIT_MAX_KEYS` keys. Returns that number if there are more."""
        # Usually there is nothing to do, so this check is cheap.
        if not await run.value(conn, "maintaining/anything_parked"):
            self._after = None
            return 0
        admitted = await admit_waiting(conn, after=self._after, max_keys=ADMIT_MAX_KEYS)
        self._after = admitted.last_key
        return ADMIT_MAX_KEYS if admitted.jobs and admitted.more else 0


class Ageing:
    """Ages the lanes in parts. Each run continues where the last one has stopped."""

    def __init__(self, step_s: float) -> None:
        self._step_s = step_s
        self._after = -1

    async def __call__(self, conn: Connection, now: datetime | None = None) -> int:
        """Return `AGE_MAX_LANES` if there may be more lanes, or else how many have changed."""
        params = {"step_s": self._step_s, "now": now, "lanes_max": AGE_MAX_LANES}
        (part,) = await run.rows(
            conn, "maintaining/age_next_lanes", {**params, "after": self._after}
        )
        has_more = part["lanes"] == AGE_MAX_LANES
        self._after = part["last_lane"] if has_more else -1
        return AGE_MAX_LANES if has_more else int(part["changed"])


async def advance_cursors(
    conn: Connection, *, max_lanes: int = ADVANCE_MAX_LANES, now: datetime | None = None
) -> int:
    """Move the cursors of some lanes past moved and cancelled jobs. Returns how many moved.

    In a queue that is paused or has no workers, no claim does this, and every reader would have to
    skip the moved jobs again.
    """
    return int(await run.value(conn, "awa.advance_cursors", {"lanes_max": max_lanes}))


async def promote(
    conn: Connection, *, max_jobs: int = PROMOTE_MAX_JOBS, now: datetime | None = None
) -> int:
    """Put up to `max_jobs` due jobs into their lanes. Returns how many."""
    return int(await run.value(conn, "awa.promote", {"limit": max_jobs, "now": now}))


async def promote_due(conn: Connection, now: datetime | None = None) -> int:
    """Put due jobs into their lanes. Usually there are none, so the first check is cheap."""
    if not await run.value(conn, "maintaining/promotion_due", {"now": now}):
        return 0
    return await promote(conn, max_jobs=PROMOTE_MAX_JOBS, now=now)


# A worker that doesn't know the kind of a job returns the job, which then waits longer each time.
# If another worker knows the kind, the job is promoted earlier. This limit keeps jobs from moving
# back and forth too often while only some workers of a queue know their kind.
PROMOTE_KNOWN_MAX_JOBS = 5_000
KINDS_MAX = 100


async def promote_known(conn: Connection, *, max_jobs: int = PROMOTE_KNOWN_MAX_JOBS) -> int:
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
    return Query("maintaining/unknown_kinds", limits, list)


async def check_unknown_kinds(conn: Connection, now: datetime | None = None) -> int:
    """Update the gauge of returned jobs, and promote those whose kind is known now."""
    kinds = await run_query(conn, unknown_kinds_query())
    metrics.set_unknown_kinds({(row["queue"], row["kind"]): row["jobs"] for row in kinds})
    return await promote_known(conn) if any(row["knowing"] for row in kinds) else 0


class Rescued(NamedTuple):
    """The counts from one rescue run."""

    runtimes_declared_dead: int
    attempts_rescued: int
    deadlines_passed: int


async def rescue(
    conn: Connection,
    *,
    stale_after_s: float,
    max_attempts: int = RESCUE_MAX_ATTEMPTS,
    now: datetime | None = None,
) -> Rescued:
    """End the attempts of dead runtimes and those past their deadline.

    A runtime is dead if it has sent no heartbeat for `stale_after_s`.
    """
    counts = await run.row(
        conn,
        "awa.rescue",
        {"stale_after_s": stale_after_s, "limit": max_attempts, "now": now},
    )
    assert counts is not None
    return Rescued(**counts)


async def rescue_and_log(
    clock: DatabaseClock, stale_s: float, conn: Connection, now: datetime | None = None
) -> int:
    """Rescue attempts, with extra time for heartbeats after a jump of the clock."""
    now = now or await clock.read(conn)
    stale_after_s = stale_s + clock.jumped_s(stale_s)
    await _end_abandoned_transactions(conn, stale_after_s, now)
    rescued = await rescue(conn, stale_after_s=stale_after_s, now=now)
    metrics.rescued(*rescued)
    if rescued.attempts_rescued or rescued.deadlines_passed:
        (details,) = await run.rows(conn, "maintaining/rescued_jobs")
        metrics.rescued_jobs(details["named"] or (), details["counts"] or ())
    # Dead runtimes and deadlines have separate limits. If one is reached, there is more to do.
    return max(rescued.attempts_rescued, rescued.deadlines_passed)


async def _end_abandoned_transactions(
    conn: Connection, stale_after_s: float, now: datetime
) -> None:
    """End the open transactions of dead workers, whose locks would block the rescue."""
    params = {"stale_after_s": stale_after_s, "now": now}
    for pid, is_ended in await run.tuples(conn, "awa.end_abandoned_transactions", params):
        if is_ended:
            log.warning("ended database session %d, whose worker stopped in a transaction", pid)
        else:
            log.error(
                "a worker has stopped in a transaction, whose locks can block the rescue of jobs, "
                "and this role can't inspect or end its database session %d; grant the role "
                "pg_read_all_stats and pg_signal_backend",
                pid,
            )


async def repair_after_restore(
    conn: Connection, now: datetime | None = None, *, clock: DatabaseClock | None = None
) -> int:
    """Repair a database that was restored into another cluster, or whose clock was set back.

    `awa migrate` also repairs a restored database, but programs can be started without it. Returns
    1 if something was repaired.
    """
    if clock:
        await clock.read(conn)  # the rescue runs rarely, but needs a reading from before a jump
    recovered = bool(await run.value(conn, "awa.recover_after_restore"))
    if recovered:
        metrics.RESTORES.add(1)
        log.warning(
            "the database was restored into another cluster; the pending positions of the lanes "
            "were rebuilt"
        )
    corrected = int(await run.value(conn, "awa.follow_clock", {"now": now}))
    if corrected:
        timestamps = quantity(corrected, "timestamp")
        log.warning("the clock of the database was set back; corrected %s", timestamps)
    return int(recovered or corrected > 0)


async def take_pending_hooks(conn: Connection, kinds: Sequence[str], *, max_rows: int) -> list[Row]:
    """Take the oldest pending `on_failed` hooks of these kinds, with the failed jobs. Deletes their
    records.
    """
    hooks = await run.rows(
        conn, "maintaining/take_pending_hooks", {"kinds": list(kinds), "limit": max_rows}
    )
    return sorted(hooks, key=lambda row: int(row["owed_id"]))


async def note_lost_follow_ups(
    conn: Connection, job_id: int, failed_at: datetime, note: str
) -> None:
    """Add a line to the traceback of a failed job whose `on_failed` jobs weren't enqueued."""
    params = {"id": job_id, "failed_at": failed_at, "note": note}
    await run.count(conn, "maintaining/note_lost_follow_ups", params)


async def record_on_failed_kinds(conn: Connection, runtime_id: UUID, kinds: Sequence[str]) -> None:
    """Record the kinds for which a runtime has `on_failed` hooks."""
    await run.count(conn, "maintaining/record_on_failed", {"id": runtime_id, "kinds": list(kinds)})


async def record_kinds(conn: Connection, runtime_id: UUID, kinds: Sequence[str]) -> None:
    """Record the kinds that a runtime can run."""
    await run.count(conn, "maintaining/record_kinds", {"id": runtime_id, "kinds": list(kinds)})


async def delete_expired_hooks(
    conn: Connection, *, keep_s: float, now: datetime | None = None
) -> int:
    """Delete `on_failed` hooks that have been pending for `keep_s`. Returns how many."""
    params = {"keep_s": keep_s, "limit": DELETE_MAX_HOOKS, "now": now}
    if dropped := await run.count(conn, "maintaining/delete_expired_hooks", params):
        metrics.FOLLOW_UPS_DROPPED.add(dropped)
        log.error(
            "the follow-ups of %s were dropped, because no worker with a matching on_failed hook "
            "ran in time",
            quantity(dropped, "failed job"),
        )
    return dropped


async def count_pending_hooks(conn: Connection) -> int:
    """Return the number of pending `on_failed` hooks, up to `COUNT_MAX`."""
    return int(await run.value(conn, "maintaining/count_pending_hooks", {"limit": COUNT_MAX}))


async def retain_finished(
    conn: Connection,
    *,
    keep_s: float,
    completed_keep_s: float,
    max_rows: int = DELETE_MAX_JOBS,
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
    return int(await run.value(conn, "maintaining/retain_finished", params))


async def delete_jobs(
    keep_s: float, completed_keep_s: float, conn: Connection, now: datetime | None = None
) -> int:
    """Delete ended jobs, and the unique keys that have outlived their jobs.

    Old dead letters are marked first, so that the deletion doesn't have to read past them.
    """
    params = {"max_rows": DELETE_MAX_JOBS, "now": now}
    letters = await run.count(conn, "maintaining/mark_kept_letters", {**params, "keep_s": keep_s})
    if letters == DELETE_MAX_JOBS:
        return letters
    jobs = await retain_finished(conn, keep_s=keep_s, completed_keep_s=completed_keep_s, now=now)
    return max(letters + jobs, await run.count(conn, "maintaining/release_kept_keys", params))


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
    ring = await run.row(conn, "maintaining/ring")
    assert ring is not None
    return ring


# The number of slots in a new schema. The table `awa.ring` contains the actual number.
SLOTS = 8
# The current slot and the one that is being truncated.
SLOTS_WITHOUT_RETENTION = 2
# A slot of this size is closed early, if the ring has a slot to spare.
SLOT_MAX_BYTES = 1024**3


async def rotate_due(keep_s: float, conn: Connection, now: datetime | None = None) -> int:
    """Open the next slot if the current one is old or large. Returns 1 if it did."""
    age_s = slot_age_s(keep_s, (await ring_state(conn))["slots"])
    result = await rotate(conn, max_age_s=age_s, max_bytes=SLOT_MAX_BYTES, now=now)
    metrics.RING_CHECKS.add(1, result)
    metrics.RING_BLOCKED.set_combined(int(result == "blocked"), max)
    await run.count(conn, "maintaining/record_retention", {"keep_s": keep_s})
    if result == "rotated":
        log.info("the ring rotated to its next slot")
    return int(result == "rotated")


async def prune(keep_s: float, conn: Connection, now: datetime | None = None) -> int:
    """Do one step towards truncating old slots. Returns 1 if there may be more to do.

    A run also ends at a slot that is in use, because its locks last until the transaction ends.
    """
    ring = await ring_state(conn)
    outcomes = []
    # Start with the slot that is usually the oldest. The canonical storage has only one slot.
    for offset in range(1, max(ring["slots"], 2)):
        slot = (ring["current_slot"] + offset) % ring["slots"]
        outcomes.append(await prune_slot(conn, slot, keep_s=keep_s, now=now))
        if outcomes[-1] in {"pruned", "more", "busy"}:
            break
    metrics.RING_PINNED.set_combined(int("pinned" in outcomes), max)
    metrics.SLOTS_PRUNED.add(outcomes.count("pruned"))
    return int(outcomes[-1] in {"pruned", "more"})


def slot_age_s(keep_s: float, slots: int) -> float:
    """Return how long a slot stays open: its share of the retention of completed jobs."""
    return keep_s / max(1, slots - SLOTS_WITHOUT_RETENTION)
