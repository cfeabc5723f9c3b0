"""Random concurrent load on the engine, and a check of the result.

    python -m tests.stress.engine URL SECONDS [--seed N]

Producers have short and long transactions. Claimers serve several queues in one transaction.
Attempts end with every outcome. Jobs are moved, cancelled and retried. Some of these transactions
are rolled back. Meanwhile jobs are promoted and slots are rotated and pruned.

Afterwards, no position and no attempt was served twice, and every committed job is in exactly one
place, which is the result of its last change.
"""

import argparse
import asyncio
import random
from collections import Counter
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from time import monotonic
from typing import Any
from uuid import UUID, uuid4

from psycopg import AsyncConnection

from awa.core.db.errors import is_transient
from awa.core.engine import change as engine
from awa.core.engine.inserting.enqueue import enqueue_many, enqueue_one
from awa.core.engine.maintaining import maintenance_tasks
from awa.core.engine.working import runtimes
from awa.core.engine.working.claim import ClaimedJob, claim
from awa.core.engine.working.finish import Ending, finish
from awa.core.errors import AwaError
from tests.fixtures.engine import cancel_waiting, moved, new_job

QUEUES = ("alpha", "beta", "gamma")
STALLED_S = 60.0
LEFT = (
    "SELECT count(*) FROM awa.jobs WHERE state IN ('available', 'running', 'scheduled', "
    "'retryable')"
)
Connection = AsyncConnection[Any]


class RolledBack(Exception):
    """Rolls back a transaction on purpose."""


@dataclass
class Totals:
    """All committed changes, as recorded by the test."""

    url: str
    until: float
    least: dict[str, int]  # minimum counts before the test ends, even on a slow machine
    rng: random.Random
    enqueued: set[int] = field(default_factory=set)
    served: Counter[int] = field(default_factory=Counter)  # by position
    attempts: Counter[tuple[int, int]] = field(
        default_factory=Counter
    )  # by job and attempt, without returned jobs
    completed: Counter[int] = field(default_factory=Counter)  # by job
    counts: Counter[str] = field(default_factory=Counter)
    producing: bool = True
    working: bool = True

    @property
    def should_continue(self) -> bool:
        """Return whether the load should continue."""
        return monotonic() < self.until or any(
            self.counts[what] < n for what, n in self.least.items()
        )

    async def connect(self) -> Connection:
        return await AsyncConnection.connect(self.url, autocommit=True)

    def chance(self, share: float) -> bool:
        return self.rng.random() < share

    async def pause(self, most_s: float) -> None:
        await asyncio.sleep(self.rng.random() * most_s)


async def stress(
    url: str, seconds: float, *, seed: int = 0, least: dict[str, int] | None = None
) -> Totals:
    """Run the load for this long and until the counts in `least` are reached, then check the
    result.

    Raises AssertionError if the totals don't agree.
    """
    totals = Totals(url, monotonic() + seconds, least or {}, random.Random(seed))
    runtime_id = uuid4()
    async with await totals.connect() as conn:
        await runtimes.register(conn, runtime_id, ["worker"], {})
    roles: list[Callable[[Totals, int], Awaitable[None]]] = [
        *([_produce] * 6),
        *([_move] * 2),
        _cancel,
        _retry,
    ]
    maintenance = asyncio.create_task(_run_maintenance(totals))
    workers = [asyncio.create_task(_work(totals, runtime_id)) for _ in range(3)]
    await asyncio.gather(*(role(totals, n) for n, role in enumerate(roles)))
    totals.producing = False
    await asyncio.gather(*workers)
    totals.working = False
    await maintenance
    await _close(totals)
    return totals


async def _produce(totals: Totals, number: int) -> None:
    """Half of the producers start their transaction early. Two of six keep it open for up to a
    second.
    """
    conn = await totals.connect()
    while totals.should_continue:
        made: list[int] = []
        try:
            async with conn.transaction():
                if totals.chance(0.5):
                    await conn.execute("SELECT pg_current_xact_id()")
                    await totals.pause(0.004)
                for _ in range(totals.rng.choice([1, 1, 1, 5, 30])):
                    made += await _enqueue_some(totals, conn)
                    if totals.chance(0.2):
                        await totals.pause(0.05)
                if number < 2:
                    await totals.pause(1.0)
                if totals.chance(0.25):
                    raise RolledBack
        except RolledBack:
            totals.counts["enqueue rolled back"] += 1
            continue
        totals.enqueued.update(made)
        totals.counts["enqueued"] += len(made)
        await totals.pause(0.01)
    await conn.close()


async def _enqueue_some(totals: Totals, conn: Connection) -> list[int]:
    queue = totals.rng.choice(QUEUES)
    job = new_job(queue=queue, priority=totals.rng.choice([1, 2, 3]), max_attempts=4)
    if totals.chance(0.5):
        return [(await enqueue_one(conn, job)).job_id]
    inserted = await enqueue_many(conn, [job] * totals.rng.choice([1, 2, 10]))
    return [one.job_id for one in inserted]


async def _work(totals: Totals, runtime_id: UUID) -> None:
    """Work until all producers have finished and no jobs are left, or their number no longer
    shrinks.
    """
    conn = await totals.connect()
    left, since_s = -1, monotonic()
    while left != 0 and monotonic() < since_s + STALLED_S:
        taken: list[ClaimedJob] = []
        try:
            async with conn.transaction():
                if totals.chance(0.7):
                    await conn.execute("SELECT pg_current_xact_id()")
                    await totals.pause(0.004)
                for queue in totals.rng.sample(QUEUES, len(QUEUES)):
                    limit = totals.rng.choice([1, 7, 50])
                    taken += (await claim(conn, queue, limit, runtime_id)).jobs
                    if totals.chance(0.1):
                        await totals.pause(0.005)
                if totals.chance(0.05):
                    raise RolledBack
        except RolledBack:
            totals.counts["claim rolled back"] += 1
            continue
        for job in taken:
            totals.served[job.lane_seq] += 1
        if totals.chance(0.3):
            await totals.pause(0.05)
        await _finish(totals, conn, runtime_id, taken)
        if taken or totals.producing:
            since_s = monotonic()
        else:
            before, left = left, await _left(conn)
            since_s = since_s if left == before else monotonic()
        if not taken:
            await asyncio.sleep(0.005)
    await conn.close()


async def _left(conn: Connection) -> int:
    """Return the number of waiting and running jobs."""
    ((left,),) = await (await conn.execute(LEFT)).fetchall()
    return int(left)


async def _finish(
    totals: Totals, conn: Connection, runtime_id: UUID, jobs: list[ClaimedJob]
) -> None:
    weights = [80, 6, 4, 4, 3, 3] if totals.producing else [1, 0, 0, 0, 0, 0]
    outcomes = ["completed", "retried", "failed", "cancelled", "snoozed", "returned"]
    endings = [
        Ending(
            j.lane_id,
            j.claim_no,
            j.lane_seq,
            outcome,
            0.01,
            {"error": "x"} if outcome == "retried" else None,
        )
        for j, outcome in zip(jobs, totals.rng.choices(outcomes, weights, k=len(jobs)), strict=True)
    ]
    owned = await finish(conn, runtime_id, endings)
    for job, ending in zip(jobs, endings, strict=True):
        if job.lane_seq in owned and ending.outcome not in ("snoozed", "returned"):
            totals.attempts[job.job_id, job.attempt] += 1
            totals.completed[job.job_id] += ending.outcome == "completed"
    totals.counts.update(f"ended {e.outcome}" for e in endings if e.lane_seq in owned)
    if totals.chance(0.1):
        again = await finish(conn, runtime_id, endings)
        assert not again, f"ended twice: {again}"


async def _move(totals: Totals, number: int) -> None:
    conn = await totals.connect()
    while totals.should_continue:
        some = _some(totals, 50)
        queue, priority = totals.rng.choice([*QUEUES, None]), totals.rng.choice([1, 2, 3, None])
        try:
            async with conn.transaction():
                locked = await engine.lock_waiting(conn, some)
                if totals.chance(0.2):
                    await totals.pause(0.03)
                done = await engine.relocate(conn, locked, queue=queue, priority=priority)
                if totals.chance(0.1):
                    raise RolledBack
        except RolledBack:
            continue
        except AwaError as error:
            if not is_transient(error):
                raise
            totals.counts["move retried"] += 1
            continue
        totals.counts.update(f"move {one.outcome}" for one in done)
        await totals.pause(0.01)
    await conn.close()


async def _cancel(totals: Totals, number: int) -> None:
    conn = await totals.connect()
    while totals.should_continue:
        some = _some(totals, 3)
        async with conn.transaction():
            waiting = await cancel_waiting(conn, await engine.lock_waiting(conn, some))
        running = await engine.cancel_running(conn, [id_ for id_ in some if id_ not in waiting])
        totals.counts["cancelled waiting"] += len(waiting)
        totals.counts["cancelled running"] += len(running)
        await totals.pause(0.05)
    await conn.close()


async def _retry(totals: Totals, number: int) -> None:
    conn = await totals.connect()
    while totals.should_continue:
        totals.counts["retried manually"] += len(
            moved(await engine.retry_jobs(conn, _some(totals, 10)))
        )
        await totals.pause(0.05)
    await conn.close()


async def _run_maintenance(totals: Totals) -> None:
    """Promote, rotate and prune without retention until the workers have finished."""
    conn = await totals.connect()
    while totals.working:
        totals.counts["promoted"] += await maintenance_tasks.promote(conn, max_jobs=100)
        totals.counts[
            f"ring {await maintenance_tasks.rotate(conn, max_age_s=0.2, max_bytes=1 << 40)}"
        ] += 1
        slot = totals.rng.randrange(8)
        totals.counts[
            f"slot {await maintenance_tasks.prune_slot(conn, slot, keep_s=0.5, carry_limit=200)}"
        ] += 1
        await totals.pause(0.02)
    await conn.close()


def _some(totals: Totals, most: int) -> list[int]:
    known = sorted(totals.enqueued)[-2000:]
    return totals.rng.sample(known, min(most, len(known)))


async def _close(totals: Totals) -> None:
    async with await totals.connect() as conn:
        await maintenance_tasks.promote(conn, max_jobs=100_000)
        cursor = await conn.execute("SELECT id, state FROM awa.jobs")
        places = await cursor.fetchall()
    ids = Counter(id_ for id_, _ in places)
    twice = {id_: n for id_, n in ids.items() if n > 1}
    assert not twice, f"in two places: {twice}"
    assert not (set(ids) - totals.enqueued), "a rolled-back job exists"
    doubled = {seq for seq, n in totals.served.items() if n > 1}
    assert not doubled, f"positions served twice: {doubled}"
    repeated = {key for key, n in totals.attempts.items() if n > 1}
    assert not repeated, f"attempts run twice: {repeated}"
    over = {id_ for id_, n in totals.completed.items() if n > 1}
    assert not over, f"completed twice: {over}"
    waiting = [
        id_ for id_, state in places if state in ("available", "running", "scheduled", "retryable")
    ]
    assert not waiting, f"left behind: {waiting[:20]} of {len(waiting)}"
    # Completed jobs may be pruned. All others must exist.
    missing = totals.enqueued - set(ids) - {id_ for id_, _ in totals.attempts}
    assert not missing, f"lost: {sorted(missing)[:20]} of {len(missing)}"
    totals.counts.update(served=len(totals.served))


def main() -> None:
    """Run the load on a migrated database, and print the results."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("url")
    parser.add_argument("seconds", type=float)
    parser.add_argument("--seed", type=int, default=0)
    given = parser.parse_args()
    totals = asyncio.run(stress(given.url, given.seconds, seed=given.seed))
    for name, count in sorted(totals.counts.items()):
        print(f"{count:>9,}  {name}")


if __name__ == "__main__":
    main()
