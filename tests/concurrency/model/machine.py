"""A state machine that performs random actions of producers, workers, operators and the leader.

Six sessions take turns: a slow and a quick producer, worker and mover. The slow ones may keep
transactions open while the others continue. Every action runs by itself, so the model can predict
its result exactly: which jobs a claim returns, which jobs a move finds, and what a late finish
changes. The whole store is audited after each action.
"""

import asyncio
import json
from collections import Counter
from collections.abc import Coroutine
from itertools import count
from typing import Any, TypeVar
from uuid import UUID

import hypothesis.strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant
from psycopg import AsyncConnection

from awa.core.engine.working import runtimes
from tests.concurrency.model.keys import Keys
from tests.concurrency.model.reference import PLACES, QUEUES, Job, Reference, Session
from tests.conftest import STORAGE
from tests.fixtures.engine import World

T = TypeVar("T")

# Deleting rows is faster than creating a database, and keeps the sessions' query plans.
TABLES = [
    "ready_entries",
    *(["ready_tombstones", "lane_claims", "attempt_closures"] if STORAGE == "lanes" else []),
    "attempts",
    "deferred_jobs",
    "callbacks",
    "concurrency_admissions",
    "finished_jobs",
    "unique_keys",
    "runtimes",
    "lanes",
    "queue_meta",
]
RESET = "; ".join(
    [
        *(f"DELETE FROM awa.{table}" for table in TABLES),
        "UPDATE awa.ring SET current_slot = 0, opened_at = clock_timestamp()",
        *(
            [
                "UPDATE awa.ring_slots SET retired_txid = NULL, seen_at = NULL, counted = NULL, is_clear = false"
            ]
            if STORAGE == "lanes"
            else []
        ),
        "SELECT setval('awa.job_positions', 1, false), setval('awa.lanes_lane_id_seq', 1, false)",
    ]
)
NAMES = ("producer 1", "producer 2", "worker 1", "worker 2", "mover 1", "mover 2")
NEVER_HANG = "-c statement_timeout=120000"
# A job that holds a place of its concurrency key is available or running, has no other place, and
# is within the limit. The query has no parameter, so that the server plans it only once.
PLACES_WRONG = f"""
    SELECT coalesce(array_agg(DISTINCT a.job_id), '{{}}')
      FROM awa.concurrency_admissions a
      LEFT JOIN awa.jobs j ON j.id = a.job_id
     WHERE j.state IS NULL OR j.state NOT IN ('available', 'running')
         OR a.place > ('{json.dumps(PLACES)}'::jsonb ->> a.key)::int
        OR EXISTS (SELECT FROM awa.deferred_jobs d WHERE d.job_id = a.job_id)
        OR EXISTS (SELECT FROM awa.concurrency_admissions b WHERE b.job_id = a.job_id
            AND b.place <> a.place)
"""
# An available or running job with a concurrency key holds one of that key's places.
PLACES_MISSING = """
    SELECT coalesce(array_agg(j.id), '{}')
      FROM awa.jobs j
     CROSS JOIN LATERAL (SELECT r.concurrency_key AS key FROM awa.ready_entries r
                          WHERE r.job_id = j.id ORDER BY r.lane_seq DESC LIMIT 1) k
     WHERE j.state IN ('available', 'running') AND k.key IS NOT NULL
       AND NOT EXISTS (SELECT FROM awa.deferred_jobs d WHERE d.job_id = j.id)
       AND NOT EXISTS (SELECT FROM awa.concurrency_admissions a WHERE a.key = k.key
           AND a.job_id = j.id)
"""
COUNTING = """
    SELECT count(*) FROM pg_locks l
     WHERE l.locktype = 'advisory' AND l.classid = 4717 AND l.granted
         AND l.objid::bigint = hashtext(%s)::bigint & 4294967295
       AND l.database = (SELECT oid FROM pg_database WHERE datname = current_database())
           AND l.pid <> %s
"""
HELD_LANES = """
    SELECT l.objid::int, a.pid FROM pg_locks l JOIN pg_stat_activity a USING (pid)
     WHERE l.locktype = 'advisory' AND l.classid = 4712 AND l.granted
       AND l.database = (SELECT oid FROM pg_database WHERE datname = current_database())
"""


class SharedSessions:
    """Database sessions that all examples share, because opening them takes long."""

    def __init__(self, url: str) -> None:
        self.loop = asyncio.new_event_loop()
        self.conns = self.loop.run_until_complete(self._connect(url))

    async def _connect(self, url: str) -> list[AsyncConnection[Any]]:
        return [
            await AsyncConnection.connect(url, autocommit=True, options=NEVER_HANG)
            for _ in range(1 + len(NAMES))
        ]

    def leave(self) -> None:
        """Close all sessions."""
        for conn in self.conns:
            self.loop.run_until_complete(conn.close())
        self.loop.close()


class Machine(RuleBasedStateMachine):
    """The sessions, the model and the audit. The rules are in the base classes."""

    def __init__(self, sessions_: SharedSessions) -> None:
        super().__init__()
        self.sessions_ = sessions_
        self.model = Reference()
        self.sessions: dict[str, Session] = {}  # empty until `open_the_stage` has run
        self.is_sound = False

    def run(self, action: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine on the event loop of the sessions."""
        self.is_sound = False
        return self.sessions_.loop.run_until_complete(action)

    @initialize(jobs=st.integers(2, 8))
    def open_the_stage(self, jobs: int) -> None:
        """Start with an empty store that has one lane with a few jobs."""
        self.run(self._open(jobs))

    async def _open(self, jobs: int) -> None:
        admin, *conns = self.sessions_.conns
        await admin.execute(RESET)
        for conn in self.sessions_.conns:
            await conn.execute("SELECT setseed(0)")
        self._runtimes = count(1)
        self.operator = await self._world_on(admin)
        self.sessions = {
            name: Session(name, await self._world_on(conn))
            for name, conn in zip(NAMES, conns, strict=True)
        }
        self.keys = Keys(self.sessions.values())
        self.producers, self.workers, self.movers = (
            [session for session in self.sessions.values() if session.name.startswith(role)]
            for role in ("producer", "worker", "mover")
        )
        for id_ in await self.operator.enqueue(jobs, queue=QUEUES[0], max_attempts=3):
            self.model.add(id_, Job(QUEUES[0], 2, "available", 3))

    async def _world_on(self, conn: AsyncConnection[Any]) -> World:
        """Register a runtime whose id is the same in each run of an example."""
        world = World(conn, UUID(int=next(self._runtimes)))
        await runtimes.register(conn, world.runtime_id, ["worker"], {})
        return world

    def teardown(self) -> None:
        """End all open transactions, and check that every waiting job can be claimed."""
        sound = self.is_sound
        if self.sessions:
            self.run(self._close(sound=sound))

    async def _close(self, *, sound: bool) -> None:
        for session in self.sessions.values():
            await self.conclude(session, commit=sound)
        if sound:
            await self._drain()

    async def _drain(self) -> None:
        """Claim all jobs. A lost job would appear in the views but never be claimed."""
        self.check(await self.operator.audit())
        served: list[int] = []
        queues = {job.queue for job in self.model.jobs.values()} - self.model.paused
        for queue in self.model.most:
            await self.operator.limit(queue, max_running=None)
        # Running jobs and jobs of paused queues keep their places.
        await self.operator.cancel_running(self.model.running())
        for queue in self.model.paused:
            await self.operator.cancel(
                id_ for id_ in self.model.having("available") if self.model.jobs[id_].queue == queue
            )
        while await self._serve_once(queues, served):
            pass
        waiting = [
            id_ for id_ in self.model.having("available") if self.model.jobs[id_].queue in queues
        ]
        assert sorted(served) == sorted(waiting)

    async def _serve_once(self, queues: set[str], served: list[int]) -> bool:
        """Claim once from each queue and admit jobs that wait for a concurrency key."""
        found = await self.operator.admit() > 0
        for queue in queues:
            while batch := await self.operator.claim(limit=50, queue=queue):
                served += [job.job_id for job in batch]
                keys = Counter(self.model.jobs[job.job_id].key for job in batch)
                assert all(keys[key] <= places for key, places in PLACES.items())
                await self.operator.finish(batch)
                found = True
        return found

    @invariant()
    def every_job_is_in_its_one_place(self) -> None:
        """Check that each job is in one place, and that the views agree."""
        if self.sessions:
            self.check(self.run(self.operator.audit()))
            self.run(self._check_places())
            self.run(self.check_keys())
            self.is_sound = True

    async def _check_places(self) -> None:
        assert await self.operator.fetch(PLACES_WRONG) == ([],)
        assert await self.operator.fetch(PLACES_MISSING) == ([],)
        for key, running in self.model.running_of_keys().items():
            assert running <= PLACES[key], f"{running} jobs of the key {key} run"

    async def counts_elsewhere(self, session: Session, queue: str) -> bool:
        """Return whether another session's open claim holds the queue's lock."""
        own = session.world.conn.info.backend_pid
        (locks,) = await self.operator.fetch(COUNTING, queue, own)
        return bool(locks)

    async def check_keys(self) -> None:
        """Check the unique keys. A subclass implements it."""

    def check(self, found: dict[int, Any]) -> None:
        """Compare the views with the model."""
        expected = self.model.places()
        wrong = {
            id_: (found.get(id_), expected.get(id_))
            for id_ in found.keys() | expected.keys()
            if found.get(id_) != expected.get(id_)
        }
        assert not wrong, f"found, expected: {wrong}"

    async def begin(self, session: Session) -> None:
        """Open a transaction in this session."""
        if not session.is_open:
            await session.world.conn.execute("BEGIN")
            session.is_open = True

    async def conclude(self, session: Session, *, commit: bool) -> None:
        """End the session's transaction, and apply its changes to the model if it commits."""
        if not session.is_open:
            return
        await session.world.conn.execute("COMMIT" if commit else "ROLLBACK")
        effects = session.effects
        self.keys.settle(session, commit=commit)
        session.holds, session.effects = set(), []
        session.pending, session.attempts = [], []
        if commit:
            for effect in effects:
                effect()

    def held_by_others(self, session: Session | None = None) -> set[int]:
        """Return the jobs whose rows are locked by other open transactions."""
        others = (other for other in self.sessions.values() if other is not session)
        return {job_id for other in others for job_id in other.holds}

    def pick(self, picks: list[int]) -> list[int]:
        """Choose some of the existing jobs."""
        known = sorted(self.model.jobs, reverse=True)
        return sorted({known[pick % len(known)] for pick in picks}) if known else []

    async def lanes_of_others(self, session: Session) -> set[int]:
        """Return the lanes that open claims of other sessions hold."""
        cursor = await self.operator.conn.execute(HELD_LANES)
        own = session.world.conn.info.backend_pid
        return {lane for lane, pid in await cursor.fetchall() if pid != own}

    async def new_runtime(self, session: Session) -> None:
        """Register the session again, as a restarted program does."""
        session.world.runtime_id = UUID(int=next(self._runtimes))
        await runtimes.register(self.operator.conn, session.world.runtime_id, ["worker"], {})
