"""Keep the worker processes of `awa worker run` running.

The supervisor doesn't import the application. It restarts a process that has crashed, and replaces
one that has lost slots to handlers that never return, or whose event loop doesn't respond. It
also recycles a process that reports a limit of its lifetime. Maintenance gets a process without
handlers, so that they can't slow it down.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Coroutine, Sequence
from contextlib import suppress
from dataclasses import dataclass
from time import monotonic
from typing import Any, Final, NamedTuple

from awa.apps.supervisor import metrics
from awa.apps.supervisor.crashes import CrashReports
from awa.apps.supervisor.link import MAINTENANCE, STAND_IN, ProcessConfig
from awa.apps.supervisor.process import REPLY_TIMEOUT_S, WorkerProcess, reap_orphans
from awa.apps.supervisor.unresponsive import UnresponsiveProcesses
from awa.apps.worker.support.status import WorkerStatus
from awa.core.errors import DatabaseError, SchemaNotMigrated
from awa.core.logs import Log
from awa.core.telemetry.metrics import Family
from awa.core.units.formatting import describe_exit, format_span, quantity

# A worker that can't start for these reasons doesn't need a new container.
DATABASE_ERRORS: Final = (DatabaseError.code, SchemaNotMigrated.code)
# How long a shutdown waits for the process that reports the last crashes.
LAST_REPORT_S: Final = 20.0

log = Log("awa.supervisor")


@dataclass(frozen=True, slots=True, kw_only=True)
class Policy:
    """When the supervisor restarts or replaces a process."""

    check_interval_s: float = 5.0
    drain_interval_s: float = 0.2
    """The interval between checks of a process that claims no more jobs."""
    draining_max_processes: int = 3
    """The number of recycled predecessors of a process that may still be finishing jobs."""
    backoff_s: float = 1.0
    backoff_max_s: float = 60.0
    stable_after_s: float = 60.0
    """After this time, a crash doesn't count as a repetition of the previous one."""
    lost_slots_max_s: float = 60.0
    """A process with lost slots is replaced after this time. Some handlers return late."""
    blocked_max_s: float = 300.0
    """A process whose event loop hasn't responded for this long is killed."""
    start_max_s: float = 300.0
    """A process that hasn't started by then is replaced. The next one gets twice as long."""


class StartFailed(Exception):
    """The first process ended before it worked. `error` is its error, if it reported one."""

    def __init__(self, exit_code: int, error: dict[str, Any] | None) -> None:
        super().__init__(exit_code)
        self.exit_code = exit_code
        self.error = error


class Stopped(NamedTuple):
    """The result of a shutdown."""

    handed_back: int
    """Unfinished attempts that were returned to their queues."""
    killed: list[int]
    """The numbers of the processes that had to be killed."""


class Supervisor:
    """Runs `command` for each worker process, and once more if `maintenance_apart` is set."""

    def __init__(
        self,
        command: Sequence[str],
        processes: int,
        policy: Policy | None = None,
        *,
        maintenance_apart: bool = False,
    ) -> None:
        self.size = processes
        self.processes: set[WorkerProcess] = set()
        self.current: dict[int, WorkerProcess] = {}
        """The processes by number, without those that have been replaced."""
        self.healthy_s = monotonic()
        """When a worker process was last healthy. A database outage counts as healthy."""
        self.health_url: str | None = None
        self._command = tuple(command)
        self._policy = policy or Policy()
        self._wants_apart = self._is_apart = maintenance_apart
        self._crashes = CrashReports(self.processes)
        self._start_max_s = self._policy.start_max_s
        self._is_stopping = False
        self._overlapping: set[WorkerProcess] = set()
        self._totals = metrics.Totals()
        self._tasks: set[asyncio.Task[None]] = set()

    @property
    def lacks_maintenance(self) -> bool:
        """True from the end of the maintenance process until its restart."""
        process = self.current.get(MAINTENANCE)
        return process is not None and process.exited.done()

    async def start(self) -> None:
        """Start the first process, and the others once it works. Raises StartFailed."""
        self._is_apart = self._wants_apart
        self._is_stopping = False
        self.current.pop(MAINTENANCE, None)  # left over from before a reload
        first = await self._launch(1, announce=True)
        # A job can silence or kill the process before it has reported its start.
        silence = UnresponsiveProcesses(self.processes, self._command, self._policy.blocked_max_s)
        vouching = self._spawn(silence.run())
        while not await first.start() and not first.started_jobs:
            if not first.killed or self._is_stopping:
                vouching.cancel()
                raise StartFailed(first.exited.result(), first.received.get("failed"))
            first = await self._launch(1, announce=True)
        self._spawn(self._crashes.run())
        self._spawn(self._keep(first))
        if self._is_apart:
            self._spawn(self._keep_maintenance(await self._launch(MAINTENANCE)))
        for number in range(2, self.size + 1):
            self._spawn(self._keep(await self._launch(number)))

    async def stop(self) -> Stopped:
        """Shut down all processes gracefully, and kill those that take too long."""
        self._is_stopping = True
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        processes = list(self.processes)
        # systemd stops the whole unit when the kernel has killed one of its processes.
        reporting = self._spawn(self._crashes.run())
        await asyncio.gather(*map(self._shut_down, processes))
        reporting.cancel()
        if self._crashes.are_pending:
            await self._report_last_crashes()
        return Stopped(
            sum(process.handed_back for process in processes),
            [child.number for child in processes if child.killed and not child.is_maintenance],
        )

    async def kill(self) -> None:
        """End all processes at once."""
        self._is_stopping = True
        self._crashes.discard()
        processes = list(self.processes)
        running = await asyncio.gather(*(process.running_jobs() for process in processes))
        for process, jobs in zip(processes, running, strict=True):
            _kill(process, "was killed because of the second signal", jobs)

    def metrics_text(self, *more: Sequence[Family]) -> bytes:
        """Return the latest metrics of all processes, and others, in Prometheus's text format."""
        metrics.PROCESSES.set(sum(p.is_working and not p.is_maintenance for p in self.processes))
        return self._totals.text([*(process.metrics for process in self.processes), *more])

    async def _keep_maintenance(self, process: WorkerProcess) -> None:
        """Keep maintenance running, in a worker process if the application refuses another one."""
        if (
            await process.start()
            or process.exited.result() < 0
            or "stopped" in process.received
            or process.received.get("failed", {}).get("code") in DATABASE_ERRORS
        ):
            await self._keep(process)
            return
        log.warning(
            "%s %s. The application may allow only one process, for example because its import "
            "opens a port. Restarting worker process 1 with maintenance, which its handlers can "
            "slow down.",
            process,
            _reason(process),
        )
        self._is_apart = False
        self.current[1].terminate()

    async def _keep(self, process: WorkerProcess) -> None:
        """Keep a worker running, in this process or in those that replace it."""
        crashes = 0
        retiring: list[WorkerProcess] = []
        while True:
            self.current[process.number] = process
            if await self._must_be_replaced(process, retiring):
                if not self._may_overlap(process):
                    _count_replacement(process)
                    await self._retire(process)
                    process = await self._launch(process.number)
                    continue
                self._overlapping.add(process)
                replacement = await self._launch(process.number)
                if await replacement.start():
                    _count_replacement(process)
                    self._spawn(self._retire(process))
                    retiring = [old for old in (*retiring, process) if not old.exited.done()]
                    process = replacement
                else:
                    self._overlapping.discard(process)
                    log.error("%s %s", replacement, _reason(replacement))
                    await asyncio.wait((process.exited,), timeout=self._policy.check_interval_s)
                continue
            if "stopped" in process.received:
                log.info(
                    "%s has ended after a signal or a call of shutdown(). Starting another one.",
                    process,
                )
                metrics.REPLACED.add(1, "stopped")
                crashes = 0
                process = await self._launch(process.number)
                continue
            stable = monotonic() - process.began_s >= self._policy.stable_after_s
            # A job that kills its worker is stopped after a few crashes, and others shouldn't wait.
            crashes = 1 if stable or process.started_jobs else crashes + 1
            wait_s = min(self._policy.backoff_s * 2 ** (crashes - 1), self._policy.backoff_max_s)
            log.error("%s %s. Restarting it in %g s.", process, _reason(process), wait_s)
            metrics.REPLACED.add(1, "blocked" if process.killed else "crashed")
            if process.received.get("failed", {}).get("code") in DATABASE_ERRORS:
                self.healthy_s = monotonic()
            await asyncio.sleep(wait_s)
            is_unannounced = process.announces and "started" not in process.received
            process = await self._launch(process.number, announce=is_unannounced)

    def _may_overlap(self, process: WorkerProcess) -> bool:
        """Return whether AWA_MAX_CONNECTIONS leaves room for a process beside its replacement."""
        self._overlapping &= self.processes
        overlaps = process.received.get("overlaps")
        return overlaps is None or len(self._overlapping) < overlaps

    async def _must_be_replaced(
        self, process: WorkerProcess, retiring: Sequence[WorkerProcess]
    ) -> bool:
        """Return True when the process must be replaced, or False when it ended.

        `retiring` are its predecessors. Until they have ended, lost slots don't cause a
        replacement.
        """
        lost_since_s: float | None = None
        while not process.exited.done():
            if "limit" in process.received:
                await asyncio.wait((process.exited,), timeout=self._policy.drain_interval_s)
            else:
                await process.wait_for_limit(self._policy.check_interval_s)
            if os.getpid() == 1:
                reap_orphans({child.pid for child in self.processes})
            status = await self._check(process)
            if status and "limit" in process.received and await self._has_room(status, retiring):
                log.info("%s %s. Recycling it.", process, process.received["limit"][1])
                return True
            if status is None or not status.lost:
                lost_since_s = None
                continue
            lost_since_s = lost_since_s or monotonic()
            if not all(predecessor.exited.done() for predecessor in retiring):
                continue
            if monotonic() - lost_since_s >= self._policy.lost_slots_max_s:
                log.warning(
                    "%s has lost %d of %d slots to handlers that don't return. Replacing it.",
                    process,
                    status.lost,
                    status.slots,
                )
                return True
        return False

    async def _has_room(self, status: WorkerStatus, retiring: Sequence[WorkerProcess]) -> bool:
        """Return whether a successor may start beside the jobs that are still running.

        One long job must not stop the queue, but many long jobs must not leave ever more processes
        running.
        """
        if not (running := status.busy - status.lost):
            return True
        others = [jobs for process in retiring if (jobs := await process.running_jobs())]
        few = len(others) < self._policy.draining_max_processes
        return few and running + sum(others) < status.slots

    async def _check(self, process: WorkerProcess) -> WorkerStatus | None:
        """Return the state of the worker, if it runs. Kills a process that is blocked."""
        if not process.is_working:
            return None
        status = await process.status()
        blocked_s = process.silent_s
        if status is not None:
            blocked_s = max(blocked_s, status.loop_blocked_s)
        if blocked_s >= self._policy.blocked_max_s and not process.exited.done():
            log.error("%s hasn't responded for %s. Killing it.", process, format_span(blocked_s))
            process.kill()
            await process.exited
        elif status and not process.is_maintenance and status.lost < max(status.slots, 1):
            self.healthy_s = monotonic()
        return status

    async def _retire(self, process: WorkerProcess) -> None:
        """Let a replaced process finish its jobs, and end it when only lost handlers remain."""
        await process.request("stop_claiming", REPLY_TIMEOUT_S)
        while (status := await self._check(process)) is None or status.busy > status.lost:
            if process.exited.done():
                if "stopped" not in process.received:
                    log.error("%s %s after it was replaced.", process, _reason(process))
                return
            await asyncio.wait((process.exited,), timeout=self._policy.drain_interval_s)
        await self._shut_down(process)

    async def _launch(self, number: int, *, announce: bool = False) -> WorkerProcess:
        config = ProcessConfig(-1, number, self.size, announce, self.health_url, self._is_apart)
        process = await WorkerProcess.launch(self._command, config)
        self.processes.add(process)
        process.exited.add_done_callback(lambda _: self._ended(process))
        self._spawn(self._limit_start(process))
        return process

    async def _limit_start(self, process: WorkerProcess) -> None:
        """Kill a process that hangs while it starts. A start that is only slow succeeds later."""
        limit_s = self._start_max_s
        try:
            await asyncio.wait_for(process.start(), limit_s)
        except TimeoutError:
            log.error(
                "%s hasn't started within %s. Replacing it. Unless it has logged a wait for the "
                "database, check the application's imports and lifespans.",
                process,
                format_span(limit_s),
            )
            self._start_max_s = 2 * limit_s
            process.kill()

    async def _report_last_crashes(self) -> None:
        """Start a process only to report crashes, because no other one is left."""
        stand_in = await self._launch(STAND_IN)
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(LAST_REPORT_S):
                    if await stand_in.start():
                        await self._crashes.send(stand_in)
        finally:
            stand_in.kill()
            await stand_in.exited
        if self._crashes.are_pending:
            log.error("a crash couldn't be reported. The leader rescues its jobs a little later.")

    def _ended(self, process: WorkerProcess) -> None:
        self.processes.discard(process)
        self._totals.keep(process.metrics)
        if not (process.exited.cancelled() or (process.killed and self._is_stopping)):
            killed = "was killed by its supervisor (SIGKILL), because it didn't respond"
            self._crashes.add(
                process, killed if process.killed else describe_exit(process.exited.result())
            )

    async def _shut_down(self, process: WorkerProcess) -> None:
        was_working = process.is_working
        if not await process.shut_down():
            _kill(process, "didn't stop in time and was killed", await process.running_jobs())
            await process.exited
        elif was_working and "stopped" not in process.received:
            message = "%s %s during its shutdown. The maintenance leader rescues its jobs."
            log.error(message, process, _reason(process))

    def _spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task


def _count_replacement(process: WorkerProcess) -> None:
    if "limit" in process.received:
        metrics.RECYCLED.add(1, process.received["limit"][0])
    else:
        metrics.REPLACED.add(1, "lost_slots")


def _kill(process: WorkerProcess, reason: str, running: int | None) -> None:
    """Kill a process, and log what happens to its running jobs. Their number may be unknown."""
    if process.exited.done():
        return
    process.kill()
    jobs = "running jobs" if running is None else quantity(running, "running job")
    consequence = f"The maintenance leader rescues its {jobs}."
    if running == 0:
        consequence = (
            "Its jobs were requeued." if process.handed_back else "No job was still running."
        )
    log.error("%s %s. %s", process, reason, consequence)


def _reason(process: WorkerProcess) -> str:
    """Describe why a process ended."""
    if process.killed:
        return "was killed"
    failed = process.received.get("failed")
    if failed:
        return f"failed: {failed['message'].removesuffix('.')}"
    return describe_exit(process.exited.result())
