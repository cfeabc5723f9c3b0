"""Wait for jobs to end. All waiters of a client share one reading task and one listener.

The listener holds a lock for each *bucket* of ids with an awaited job, and only then are the ends
of its jobs announced. A transaction that is older than the lock may have found no waiter, so a job
is polled until these transactions have ended, as in `awa.core.engine.working.idle`.
"""

import asyncio
from contextlib import suppress
from contextvars import Context
from dataclasses import dataclass, field
from time import monotonic
from typing import Any, Final
from uuid import uuid4

import psycopg

from awa.core.db import own_pool, run
from awa.core.db.errors import is_lost_connection
from awa.core.db.listener import Connect, Listener
from awa.core.engine.change import no_job
from awa.core.engine.observing import metrics
from awa.core.engine.working.idle import ANNOUNCED_SLEEP_S
from awa.core.errors import AwaError, Conflict
from awa.core.job import Job, job_from_row
from awa.core.logs import Log
from awa.core.support.waiting import Backoff, wait
from awa.core.telemetry.background import suppressed
from awa.toolkit.client import ClientBase

# As in awa.announce_ends. PostgreSQL has room for about 64 locks per connection.
BUCKETS: Final = 32
ANY_BUCKET: Final = -1
READ_MAX_JOBS: Final = 200
# The first read of a job may exceed the timeout, so that `timeout=0` returns an ended job.
FIRST_READ_MAX_S: Final = 5.0
RECONNECT_S: Final = 1.0
RECONNECT_MAX_S: Final = 60.0
CANCEL_AGAIN_S: Final = 0.2

log = Log("awa.client")


@dataclass(slots=True)
class _Watch:
    """An awaited job."""

    poll: Backoff
    waiters: int = 0
    due_s: float = 0.0  # monotonic clock, when to read it
    marked_by: int | None = None  # older transactions may end the job without a notification
    announced: bool = False  # these transactions have ended
    state: str | None = None
    end: Job[Any] | Exception | None = None
    read: asyncio.Event = field(default_factory=asyncio.Event)
    ended: asyncio.Event = field(default_factory=asyncio.Event)


class Waiters:
    """The calls of one client that wait for jobs."""

    def __init__(self, client: ClientBase) -> None:
        self._client = client
        self._watches: dict[int, _Watch] = {}
        self._changed = asyncio.Event()
        self._reading: asyncio.Task[None] | None = None
        self._listening: asyncio.Task[None] | None = None
        self._listener: Listener | None = None  # once it has received a test message
        self._locked: set[int] = set()

    async def wait(self, job_id: int, timeout_s: float | None) -> Job[Any]:
        """Return the job once it has ended. Raises NotFound, DatabaseError and TimeoutError."""
        if self._reading is None or self._reading.done():
            self._changed = asyncio.Event()
            self._reading = asyncio.create_task(self._run(), name="awa waiters", context=Context())
        settings = self._client.settings
        poll = Backoff(settings.poll_min_ms / 1e3, settings.poll_max_ms / 1e3)
        watch = self._watches.setdefault(job_id, _Watch(poll))
        watch.waiters += 1
        self._changed.set()
        try:
            if not await wait(watch.ended, timeout_s):
                await wait(watch.read, FIRST_READ_MAX_S)
        finally:
            watch.waiters -= 1
            if not watch.waiters and watch.end is None:
                del self._watches[job_id]
            self._changed.set()
        if watch.end is None:
            state = f"is still {watch.state}" if watch.state else "couldn't be read"
            raise TimeoutError(f"job {job_id} {state} after {timeout_s:g} s")
        if isinstance(watch.end, Exception):
            raise watch.end
        return watch.end

    async def close(self) -> None:
        """Close the listener. Calls that still wait raise Conflict."""
        for job_id in list(self._watches):
            self._end(job_id, Conflict(f"the client was closed while it waited for job {job_id}"))
        await _cancel(self._reading)
        await _cancel(self._listening)

    async def _run(self) -> None:
        outage = Backoff(RECONNECT_S, ANNOUNCED_SLEEP_S)
        while True:
            self._changed.clear()
            try:
                await self._lock_buckets()
                await self._read_due()
                if outage.reset():
                    metrics.recovered()
            except Exception as problem:
                if is_lost_connection(problem):
                    metrics.trouble("waiting for jobs", problem, outage.next_s)
                    await asyncio.sleep(outage.advance())
                    continue
                for job_id in list(self._watches):
                    self._end(job_id, problem)
            connect = self._client.connect_listener
            if self._watches and connect and (self._listening is None or self._listening.done()):
                self._listening = asyncio.create_task(self._listen(connect), name="awa listener")
            await self._sleep()

    async def _sleep(self) -> None:
        """Wait for a change or the next read. Close the listener if nobody has needed it lately."""
        if self._watches:
            due_s = min(watch.due_s for watch in self._watches.values())
            await wait(self._changed, due_s - monotonic())
        elif not await wait(self._changed, own_pool.UNUSED_MAX_S):
            await _cancel(self._listening)
            await self._changed.wait()

    async def _lock_buckets(self) -> None:
        """Hold the locks of the awaited jobs, and record which jobs no longer need polling."""
        listener = self._listener
        buckets = {ANY_BUCKET, *(i % BUCKETS for i in self._watches)} if self._watches else set()
        polled = {i: watch for i, watch in self._watches.items() if not watch.announced}
        if listener is None or (buckets == self._locked and not polled):
            return
        params = {"lock": list(buckets - self._locked), "unlock": list(self._locked - buckets)}
        try:
            async with asyncio.timeout(self._client.settings.pool_timeout_s):
                (row,) = await listener.execute("jobs/lock_buckets", params)
        except (AwaError, psycopg.Error, TimeoutError) as problem:
            log.warning("the listener for ended jobs failed, polling instead: %r", problem)
            listener.lost.set()
            return
        if not listener.connected:
            return
        self._locked = (self._locked & buckets) | set(row["locked"])
        for job_id, watch in polled.items():
            if {ANY_BUCKET, job_id % BUCKETS} <= self._locked:
                watch.marked_by = watch.marked_by or row["txid"]
                if row["oldest_txid"] >= watch.marked_by:
                    watch.announced = True
                    watch.due_s = 0.0

    async def _read_due(self) -> None:
        now_s = monotonic()
        # Jobs that are nearly due are read too, so that waiters don't poll one by one.
        due = [(i, w) for i, w in self._watches.items() if w.due_s <= now_s + w.poll.next_s / 4]
        for first in range(0, len(due), READ_MAX_JOBS):
            await self._read(dict(due[first : first + READ_MAX_JOBS]))

    async def _read(self, watches: dict[int, _Watch]) -> None:
        # Before the read, so that a notification that arrives during it isn't overwritten.
        for watch in watches.values():
            pause_s = ANNOUNCED_SLEEP_S if watch.announced else watch.poll.advance()
            watch.due_s = monotonic() + pause_s
        with suppressed():
            async with self._client.connection() as conn:
                rows = await run.rows(conn, "jobs/awaited_jobs", {"ids": list(watches)})
        for row in rows:
            job_id = row["awaited_id"]
            watch = watches[job_id]
            watch.state = row["awaited_state"]
            watch.read.set()
            if self._watches.get(job_id) is not watch:
                continue
            if watch.state is None:
                self._end(job_id, no_job(job_id))
            elif row["id"] is not None:
                self._end(job_id, job_from_row(row))

    def _end(self, job_id: int, end: Job[Any] | Exception) -> None:
        watch = self._watches.pop(job_id)
        watch.end = end
        watch.read.set()
        watch.ended.set()

    async def _listen(self, connect: Connect) -> None:
        """Keep a listener open, and reopen it while somebody waits."""
        pause = Backoff(RECONNECT_S, RECONNECT_MAX_S)
        while self._watches:
            try:
                await self._listen_once(connect)
                pause.reset()
            except (AwaError, psycopg.Error, OSError) as problem:
                metrics.trouble("listening", problem, pause.next_s)
            await asyncio.sleep(pause.advance())

    async def _listen_once(self, connect: Connect) -> None:
        test_message = str(uuid4())

        def on_notify(channel: str, payload: str) -> None:
            # Behind a pooler nothing arrives, so no lock is left in one of its sessions.
            if payload == test_message:
                self._use(listener)
            with suppress(ValueError):  # a test message
                for job_id in self._watches.keys() & set(map(int, payload.split(","))):
                    self._watches[job_id].due_s = 0.0
                    self._changed.set()

        listener = Listener(connect, on_notify)
        try:
            await listener.open("jobs/listen")
            with suppressed():
                async with self._client.connection() as conn:
                    await run.rows(conn, "jobs/ping", {"message": test_message})
            await listener.wait_until_lost()
        finally:
            self._use(None)
            await listener.close()

    def _use(self, listener: Listener | None) -> None:
        """Change the listener. The locks are lost with the old one."""
        self._listener = listener
        self._locked = set()
        for watch in self._watches.values():
            watch.marked_by = None
            watch.announced = False
            watch.due_s = 0.0
        self._changed.set()


async def _cancel(task: asyncio.Task[None] | None) -> None:
    # The pool ignores a cancellation that arrives together with a connection.
    while task is not None and task.cancel():
        await asyncio.wait((task,), timeout=CANCEL_AGAIN_S)
