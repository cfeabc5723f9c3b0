"""A leader that carries out operations and can be stopped in the middle of a chunk."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from time import monotonic
from typing import Any
from urllib.parse import quote
from uuid import UUID

from awa.batch.run.runner import Runner
from awa.batch.submit.submit import submit
from awa.core.engine.maintaining import leases
from awa.core.settings import Settings
from tests.batch.kit import Row, add_jobs, check_sums, lead, pool_of, run_to_end
from tests.concurrency.stage import STOP_LIMIT_S, Stage
from tests.fixtures.engine import Connection
from tests.fixtures.waiting import StagingFailed

IN_A_CHUNK = "change.after_locks"
AFTER_ENDED = "change.after_ended"
STOPPED = """
    SELECT max(pid) FROM pg_locks
     WHERE NOT granted AND locktype = 'advisory' AND classid = 4714
         AND objid::bigint = hashtext(%s)::bigint & 4294967295
       AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
"""
BLOCKED = """
    SELECT max(pid) FROM pg_stat_activity
     WHERE datname = current_database() AND cardinality(pg_blocking_pids(pid)) > 0
"""


class Leader:
    """The holder of the lease, with one operation and a second session that controls it."""

    def __init__(self, stage: Stage, conn: Connection, runner: Runner) -> None:
        self._stage = stage
        self.conn = conn
        self.runner = runner

    async def begun(self, *, jobs: int = 150, state: str = "running", **more: Any) -> Row:
        """Submit an operation and bring it into a state.

        A running one has not changed a job yet.
        """
        await add_jobs(self.conn, jobs)
        request = ({"kind": "work"}, {"priority": 1})
        operation = await submit(self.conn, "set_priority", *request, **more)
        while operation["state"] != state:
            assert await self.runner.step()
            operation = await self.sums(operation)
        return operation

    async def sums(self, operation: Row) -> Row:
        """Return the operation after checking its accounting."""
        return await check_sums(self.conn, UUID(str(operation["id"])))

    async def to_end(self) -> None:
        """Run steps until nothing is left to do."""
        await run_to_end(self.runner)

    @asynccontextmanager
    async def in_a_chunk(self, place: str = IN_A_CHUNK) -> AsyncIterator[int]:
        """Stop a step in the middle of its chunk while the block runs.

        Yields the backend's process id.
        """
        await self._stage.hold(place)
        async with self._stopped(STOPPED, place) as pid:
            try:
                yield pid
            finally:
                await self._stage.let_go(place)

    @asynccontextmanager
    async def blocked(self) -> AsyncIterator[int]:
        """Start a step that waits for a lock, which the block must release."""
        async with self._stopped(BLOCKED) as pid:
            yield pid

    @asynccontextmanager
    async def _stopped(self, query: str, *params: str) -> AsyncIterator[int]:
        step = asyncio.create_task(self.runner.step())
        try:
            yield await self._until(query, params, step)
        except BaseException:
            step.cancel()
            await asyncio.gather(step, return_exceptions=True)
            raise
        self.last = await asyncio.gather(step, return_exceptions=True)

    async def _until(self, query: str, params: tuple[str, ...], step: asyncio.Task[bool]) -> int:
        until_s = monotonic() + STOP_LIMIT_S
        while True:
            (pid,) = await self._stage.fetch(query, *params)
            if pid is not None:
                return int(pid)
            assert not step.done(), f"the step did not stop: {step.result()!r}"
            if monotonic() > until_s:
                raise StagingFailed("the step did not stop in time")


@asynccontextmanager
async def leading(stage: Stage, **limits: Any) -> AsyncIterator[Leader]:
    """Take the lease as a new leader; the previous one loses it."""
    separator = "&" if "?" in stage.url else "?"
    places = f"{IN_A_CHUNK},{AFTER_ENDED},erase.before_end,rerun.before_end,dedupe.after_locks"
    places += ",last_attempts.after_locks"
    settings = quote(f"-c awa.pause_points={places}")
    async with pool_of(f"{stage.url}{separator}options={settings}") as pool:
        conn = await stage.connect()
        waits_ms = leases.LOCK_WAIT_MAX_MS
        # A blocked step may wait for as long as the test takes.
        leases.LOCK_WAIT_MAX_MS = leases.STATEMENT_MAX_MS  # type: ignore[misc]
        try:
            yield Leader(
                stage, conn, Runner(pool, await lead(conn), Settings(**limits), first_rows=100)
            )
        finally:
            leases.LOCK_WAIT_MAX_MS = waits_ms  # type: ignore[misc]
