"""The process pool for tasks with `executor="process"`. `child.py` is the other side.

Each process runs one handler at a time, so killing it affects no other job.
"""

import asyncio
import os
from collections.abc import Awaitable, Callable, Container
from typing import Any, Final

from awa.apps.worker.attempts.attempt import Attempt, Stack, StopReason, WorkerLedger
from awa.apps.worker.attempts.cancellation import start_timer
from awa.apps.worker.attempts.expiry import refuse_expired
from awa.apps.worker.attempts.starts import uptime_s
from awa.apps.worker.processes import child
from awa.apps.worker.processes.channel import (
    IMPORT_MAX_S,
    SYNC_INTERVAL_S,
    Child,
    StartKeeper,
    spawn_keeper,
)
from awa.apps.worker.processes.deaths import Deaths
from awa.apps.worker.processes.kind import KindProcesses
from awa.apps.worker.processes.permits import Permit, Permits
from awa.apps.worker.processes.replies import Reply, reply_of, unpack
from awa.apps.worker.running.timeouts import timeout_in_process
from awa.apps.worker.support.exceptions import ProcessDied
from awa.core import json
from awa.core.engine.working.results import EncodedResult
from awa.core.job import HANDLER_FIELDS, Job
from awa.core.tasks.task import Task, Tasks

EXIT_MAX_S: Final = 1.0


class Processes:
    """Processes for `size` handlers that work at once, started when needed. 0 is one per core."""

    def __init__(self, tasks: Tasks, size: int) -> None:
        child.refuse_while_importing()
        self._tasks = tasks
        self._permits = Permits(size or os.process_cpu_count() or 1)
        self._idle: list[_Process] = []
        self._all: set[_Process] = set()
        self.waiting: set[Attempt] = set()
        self.deaths: Deaths = Deaths()
        self.kinds: KindProcesses = KindProcesses(self._permits.size, self.waiting, self.deaths)
        # Celery's worker forks its keepers instead.
        self.start_keeper: StartKeeper = spawn_keeper

    def pids(self) -> list[int]:
        """Return the ids of the running processes."""
        return [process.pid for process in self._all | self.kinds.all if process.pid]

    async def run(
        self,
        attempt: Attempt,
        task: Task[Any],
        job: Job[Any],
        on_begin: Callable[[], Awaitable[object]] | None = None,
    ) -> object:
        """Return or raise what the handler does. Cancelling the call kills its process.

        `on_begin` is awaited just before the handler.
        """
        self.waiting.add(attempt)
        attempt.ledger.forget_starts([attempt])
        try:
            return await self._run(attempt, task, job, on_begin)
        finally:
            self.waiting.discard(attempt)

    def stack(self, attempt: Attempt) -> Awaitable[Stack | None] | None:
        """Ask the process of an attempt for its stack. Returns None if it has no process."""
        return next(
            (process.ask("stack") for process in self._all if process.attempt is attempt), None
        )

    def hand_back_these(self, ledger: WorkerLedger, positions: Container[int]) -> None:
        """Hand back the jobs at these positions of one database that still wait for a process."""
        for attempt in list(self.waiting):
            if attempt.ledger is ledger and attempt.row.lane_seq in positions:
                self.waiting.remove(attempt)
                attempt.stop(StopReason.SHUTDOWN, 0.0)

    async def _run(
        self,
        attempt: Attempt,
        task: Task[Any],
        job: Job[Any],
        on_begin: Callable[[], Awaitable[object]] | None,
    ) -> object:
        async with self._permits.take(job.id) as permit:
            if job.should_stop():  # since it began to wait for a process
                attempt.refuse_start()
            refuse_expired(attempt)
            process = self._take()
            try:
                await process.load(task, self._tasks)
                if attempt not in self.waiting:  # middleware can delay the cancellation
                    raise asyncio.CancelledError
                self.waiting.remove(attempt)
                if uptime_s() > attempt.ledger.start_until_s:
                    attempt.refuse_start()
                if on_begin is not None:
                    await on_begin()
                if attempt.is_open():
                    attempt.ledger.note_start(attempt)
                reply = await process.run(attempt, task, job, permit)
            except BaseException as problem:
                process.kill()
                if isinstance(problem, ProcessDied) and problem.exit_reason and not attempt.why:
                    self.deaths.add([attempt], problem.exit_reason)
                raise
            self.deaths.clear(attempt.row.kind)
            is_last = isinstance(reply.value, child.Verbatim) and reply.value.is_last
            if len(self._idle) < self._permits.size and not is_last:
                self._idle.append(process)
            else:  # it is used up, or was started while other handlers waited
                process.disconnect()
        value = unpack(reply)
        if type(value) is EncodedResult and value.text != b"null":
            attempt.note_result(value)
            return json.loads(value.text)  # middleware gets the JSON value
        return value

    async def close(self, timeout_s: float) -> None:
        """End all processes. Idle ones get time for their lifespans and exit handlers."""
        processes = self._all | self.kinds.all
        if not processes:
            return
        timeout_s = timeout_s / 2 if self._tasks.lifespans else min(timeout_s / 2, EXIT_MAX_S)
        exits = [process.exited for process in processes]
        for process in processes:
            process.disconnect()
        await asyncio.wait(exits, timeout=timeout_s)
        for process in processes:
            process.kill()
        await asyncio.wait(exits, timeout=timeout_s)

    def _take(self) -> _Process:
        while self._idle:
            if (process := self._idle.pop()).is_usable:
                return process
        process = _Process(self.start_keeper)
        self._all.add(process)
        process.exited.add_done_callback(lambda _: self._all.discard(process))
        return process


class _Process(Child):
    """A process of the pool. The runner handles its messages, in the middleware's context."""

    def __init__(self, start_keeper: StartKeeper) -> None:
        self.attempt: Attempt | None = None
        self._messages: asyncio.Queue[Any] = asyncio.Queue()
        self._loaded: set[str] = set()
        self._passing_on: asyncio.TimerHandle
        super().__init__(start_keeper, self._messages.put_nowait)

    async def load(self, task: Task[Any], tasks: Tasks) -> None:
        """Import the handler, unless this process has done so."""
        if task.kind in self._loaded:
            return
        source = child.Source.of(task, tasks, is_first=not self._loaded)
        try:
            async with asyncio.timeout(IMPORT_MAX_S):
                reply = await self.ask("load", source)
        except TimeoutError:
            raise TimeoutError(f"importing the handler took over {IMPORT_MAX_S:g} s") from None
        if reply is None:
            raise self._death()
        self.pid = unpack(reply)
        self._loaded.add(task.kind)

    async def run(self, attempt: Attempt, task: Task[Any], job: Job[Any], permit: Permit) -> Reply:
        """Run the handler, and the methods that it calls on its job."""
        fields = {name: getattr(job, name) for name in HANDLER_FIELDS}
        self.send("run", fields, attempt.secrets())
        self.attempt = attempt
        self._pass_on_stop(job, (False, False))
        try:
            async with asyncio.timeout(None) as limit:
                start_timer(limit, task.timeout_s)
                while True:
                    match await self._messages.get():
                        case None:
                            raise self._death()
                        case "ended", Reply() as reply:
                            return reply
                        case "progress", progress:
                            attempt.report(progress)
                        case "follow_up", prepared:
                            attempt.add_follower(prepared)
                        case "waits", job_id, begins:
                            permit.note_wait(job_id, begins)
                        case "call", question, name, args, kwargs:
                            permit.note_wait(job.id, name == "wait_for_callback")
                            reply = await reply_of(getattr(job, name), args, kwargs)
                            self.send("reply", question, reply)
                            permit.note_wait(job.id, False)
        except ProcessDied as died:
            died.exit_reason = self.exit_reason
            raise
        except TimeoutError:
            raise await timeout_in_process(attempt, task) from None
        finally:
            self.attempt = None
            self._passing_on.cancel()

    def _death(self) -> Exception:
        return self.problem or ProcessDied(f"the process of the handler {self.exit_reason}")

    def _pass_on_stop(self, job: Job[Any], sent: tuple[bool, bool]) -> None:
        if (now := (job.is_cancelled(), job.should_stop())) != sent:
            self.send("stop", *now)
        self._passing_on = asyncio.get_running_loop().call_later(
            SYNC_INTERVAL_S, self._pass_on_stop, job, now
        )
