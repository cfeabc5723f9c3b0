"""Replays interleavings: each session does exactly what the test says, in exactly that order.

    async with mover.stopped_at("change.after_locks", mover.move([job], "other")) as move:
        assert await claimer.claim_ids() == []
    assert move.result() == {job: "moved"}

`stopped_at` starts an action and returns when its session has reached a pause point of the engine.
The action continues when the block ends. `blocked` does the same for a session that waits for a
lock of another session in the test. Both watch pg_locks, and fail as soon as the action ends
without having stopped. Nothing waits for time to pass.

The engine has no pause point between a statement's snapshot and its first row lock. A test adds one
with `open_inner_point`, which rewrites that function in the test's own database. Mutations remove
guards in the same way (see mutations/).
"""

import asyncio
import re
from collections.abc import AsyncIterator, Coroutine, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from time import monotonic
from typing import Any, NamedTuple, Self, TypeVar
from uuid import UUID

import pytest
from psycopg import AsyncConnection

from awa.core.db import catalog
from tests.fixtures.engine import Connection, World
from tests.fixtures.waiting import StagingFailed

T = TypeVar("T")
Action = Coroutine[Any, Any, T]

STOP_LIMIT_S = 60.0
POINT = "SELECT pg_advisory_lock(4714, hashtext(%s))"
FREE_POINT = "SELECT pg_advisory_unlock(4714, hashtext(%s))"
STOPPED_AT_POINT = """
    SELECT EXISTS (SELECT FROM pg_locks
                    WHERE pid = %s AND NOT granted AND locktype = 'advisory' AND classid = 4714
                      AND objid::bigint = hashtext(%s)::bigint & 4294967295)
"""
WAITS_FOR_SOMEBODY = "SELECT cardinality(pg_blocking_pids(%s)) > 0"


class Rewrite(NamedTuple):
    """Replaces a text in a function's file, or in a statement if the name contains a slash."""

    file: str
    old: str
    new: str


# Pause points inside statements. An uncorrelated subquery runs once, after the statement's snapshot
# and before its first row. It adds 0 to a key.
PAUSE = "(SELECT length(concat(awa.pause_point('{}'))))"
INNER_POINTS = {
    "claim.in_window": Rewrite(
        "lanes/claim_lane",
        "entry.lane_seq >= window_start",
        f"entry.lane_seq >= window_start + {PAUSE.format('claim.in_window')}",
    ),
    "claim.in_due": Rewrite(
        "lanes/claim_steps",
        "FROM unnest(page) g CROSS JOIN LATERAL ( SELECT r.lane_seq FROM awa.ready_entries r "
        "WHERE r.lane_id = p_lane AND r.lane_seq >= lower(g)",
        "FROM unnest(page) g CROSS JOIN LATERAL ( SELECT r.lane_seq FROM awa.ready_entries r "
        f"WHERE r.lane_id = p_lane AND r.lane_seq >= lower(g) + {PAUSE.format('claim.in_due')}",
    ),
    "change.in_locks": Rewrite(
        "changing/lock_waiting",
        "WHERE e.job_id = u.id) n",
        f"WHERE e.job_id = u.id + {PAUSE.format('change.in_locks')}) n",
    ),
}


def replaced(name: str, text: str, old: str, new: str) -> str:
    """Replace the only occurrence of an SQL text, regardless of line breaks and indentation."""
    pattern = re.compile(r"\s+".join(map(re.escape, old.split())))
    found = len(pattern.findall(text))
    if found != 1:
        raise LookupError(f"{name} has the text {found} times, not once: {old}")
    return pattern.sub(lambda _: new.strip(), text)


class Stage:
    """The sessions of one test on one database, and a control session."""

    def __init__(self, url: str) -> None:
        self.url = url
        self._exits = AsyncExitStack()
        self._texts = dict(catalog.definitions())
        self._statements: dict[str, str] = {}
        self._director: Connection

    async def __aenter__(self) -> Self:
        self._director = await self.connect()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._exits.aclose()

    async def connect(self) -> Connection:
        """Open another session in autocommit mode."""
        conn = await AsyncConnection.connect(self.url, autocommit=True)
        self._exits.push_async_callback(conn.close)
        return conn

    async def actor(self) -> Actor:
        """Open a session with a registered runtime."""
        actor = await Actor.on(await self.connect())
        actor.stage = self
        return actor

    async def actors(self, count: int) -> list[Actor]:
        """Open several sessions with runtimes."""
        return [await self.actor() for _ in range(count)]

    async def audit(self) -> None:
        """Check the whole store; see `World.audit`."""
        await World(self._director, UUID(int=0)).audit()

    async def fetch(self, query: str, *params: Any) -> tuple[Any, ...]:
        """Return the only row of a query, run in the control session."""
        return await World(self._director, UUID(int=0)).fetch(query, *params)

    def until_end(self) -> AsyncExitStack:
        """A block for stopped sessions.

        They continue when it ends, after all inner blocks have committed.
        """
        return AsyncExitStack()

    async def rewrite(self, rewrites: Sequence[Rewrite]) -> None:
        """Change functions of this database and statements of this process."""
        for file, old, new in rewrites:
            if file not in self._texts:
                self._restate(file, old, new)
                continue
            self._texts[file] = replaced(file, self._texts[file], old, new)
        for file in {rewrite.file for rewrite in rewrites} - self._statements.keys():
            await self._director.execute(self._texts[file].encode())

    def _restate(self, name: str, old: str, new: str) -> None:
        """Replace a statement of the program until the test ends."""
        text = self._statements.get(name) or catalog.text(name)
        if not self._statements:
            original = catalog.text
            patch = pytest.MonkeyPatch()
            self._exits.callback(patch.undo)
            patch.setattr(
                catalog, "text", lambda name: self._statements.get(name) or original(name)
            )
        self._statements[name] = replaced(name, text, old, new)

    async def open_inner_point(self, place: str) -> None:
        """Add a pause point inside a statement."""
        await self.rewrite([INNER_POINTS[place]])

    async def lift_lock_timeout(self, function: str) -> None:
        """Let a function wait for a lock for as long as the test holds it."""
        await self._director.execute(f"ALTER FUNCTION awa.{function} RESET lock_timeout".encode())

    async def hold(self, place: str) -> None:
        """Make every session stop at this pause point from now on."""
        await self._director.execute(POINT, [place])

    async def let_go(self, place: str) -> None:
        """Let the sessions that stopped at this pause point continue."""
        await self._director.execute(FREE_POINT, [place])

    async def until_stopped(self, actor: Actor, action: asyncio.Task[T], place: str | None) -> None:
        """Wait until the session has reached the pause point.

        If `place` is None, wait until it waits for a lock.
        """
        question = STOPPED_AT_POINT if place else WAITS_FOR_SOMEBODY
        params = [actor.pid, place] if place else [actor.pid]
        until_s = monotonic() + STOP_LIMIT_S
        where = f"at {place}" if place else "at a lock of another session"
        while True:
            cursor = await self._director.execute(question, params)
            found = await cursor.fetchone()
            if found and found[0]:
                return
            if action.done():
                # A missing wait for a lock is a finding. A missing pause point is a broken test.
                failure = LookupError if place else AssertionError
                raise failure(f"the session did not stop {where}: {action.result()!r}")
            if monotonic() > until_s:
                raise StagingFailed(f"the session did not stop {where} in time")


class Actor(World):
    """A session that a test can stop: a `World` with pause points."""

    stage: Stage

    @property
    def pid(self) -> int:
        """The process id of the session's backend."""
        return self.conn.info.backend_pid

    @asynccontextmanager
    async def stopped_at(self, place: str, action: Action[T]) -> AsyncIterator[asyncio.Task[T]]:
        """Start an action and stop it at a pause point.

        Inside the block the session is stopped at that point. After the block the action is done.
        """
        await self.conn.execute("SELECT set_config('awa.pause_points', %s, false)", [place])
        await self.stage.hold(place)
        async with self._stopped(action, place) as task:
            try:
                yield task
            finally:
                await self.stage.let_go(place)

    @asynccontextmanager
    async def blocked(self, action: Action[T]) -> AsyncIterator[asyncio.Task[T]]:
        """Start an action.

        The block begins when it waits for a lock, and must release that lock.
        """
        async with self._stopped(action, None) as task:
            yield task

    @asynccontextmanager
    async def _stopped(
        self, action: Action[T], place: str | None
    ) -> AsyncIterator[asyncio.Task[T]]:
        task = asyncio.create_task(action)
        try:
            await self.stage.until_stopped(self, task, place)
            yield task
        except BaseException:
            await self._give_up(task)
            raise
        await task

    async def _give_up(self, task: asyncio.Task[T]) -> None:
        """Cancel an action after a failure, so that no session keeps waiting for a lock."""
        if not task.done():
            self.conn.cancel()
        await asyncio.gather(task, return_exceptions=True)
