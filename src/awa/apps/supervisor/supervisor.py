"""Keep the worker processes of `awa worker run` running.

The supervisor doesn't import the application. It restarts a process that has crashed, and replaces
one whose handlers or threads never return, or whose event loop doesn't respond. It also recycles a
process that reports a limit of its lifetime. Maintenance gets a process without handlers, so that
they can't slow it down.
"""

import asyncio
import math
import os
from collections.abc import Coroutine, Sequence
from contextlib import suppress
from time import monotonic
from typing import Any, Final, NamedTuple

from awa.apps.supervisor import metrics
from awa.apps.supervisor.crashes import CrashReports
from awa.apps.supervisor.groups import end_group_later
from awa.apps.supervisor.link import MAINTAINING_WORKERS, MAINTENANCE, STAND_IN, ProcessConfig
from awa.apps.supervisor.policy import Policy
from awa.apps.supervisor.process import REPLY_TIMEOUT_S, WorkerProcess, reap_orphans
from awa.apps.supervisor.replacement import NO_CONNECTIONS, NO_SUCCESSOR, Cause, Replacement
from awa.apps.supervisor.terminal import stop_with
from awa.apps.supervisor.unresponsive import UnresponsiveProcesses
from awa.apps.worker.support.status import WorkerStatus
from awa.core.errors import deleted_directory
from awa.core.logs import Log
from awa.core.support.waiting import Backoff
from awa.core.telemetry.metrics import Family
from awa.core.units.formatting import describe_exit, format_span, quantity

# How long a shutdown waits for the process that reports the last crashes.
LAST_REPORT_S: Final = 20.0

log = Log("awa.supervisor")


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
        self.failed_on_port: dict[int, bool] = {}
        """By number: whether the process that has ended last found its port in use."""
        self.health_url: str | None = None
        self._command = tuple(command)
        self._policy = policy or Policy()
        self._wants_apart = self._is_apart = maintenance_apart
        self._crashes = CrashReports(self.processes)
        self._start_max_s = self._policy.start_max_s
        self._is_stopping = False
        self._keeping_maintenance: asyncio.Task[None]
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
            maintenance = await self._launch(MAINTENANCE)
            self._keeping_maintenance = self._spawn(self._keep_maintenance(maintenance))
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
            if process.has_unfinished():
                end_group_later(process.pid)

    async def suspend(self) -> None:
        """Stop all processes and their programs together with this one, until it is continued."""
        groups = await asyncio.gather(*(process.groups() for process in self.processes))
        launched = [process.pid for process in self.processes]  # also meanwhile
        stop_with(sorted(set(launched).union(*groups)))
        self.healthy_s = monotonic()
        for process in self.processes:
            process.responded_s = monotonic()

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
            or process.failed_on_database
        ):
            await self._keep(process)
            return
        log.warning(
            "%s %s. The application may allow only one process, for example because its import "
            "opens a port. Worker process 1 takes over maintenance, which its handlers can slow "
            "down.",
            process,
            process.exit_reason,
        )
        self._maintain_in_workers()

    async def _free_port(self) -> None:
        """End the maintenance process, if it may have got the port between two worker processes."""
        holder = self.current.get(MAINTENANCE)
        if holder is None or [child for child in self.processes if child.is_working] != [holder]:
            return
        log.warning(
            "%s may have the port that the worker needs. Ending it. Worker process 1 takes over "
            "maintenance, which its handlers can slow down.",
            holder,
        )
        self._keeping_maintenance.cancel()
        del self.current[MAINTENANCE]
        self._maintain_in_workers()
        await self._shut_down(holder)

    def _maintain_in_workers(self) -> None:
        self._is_apart = False
        for worker in self.processes:
            self._spawn(self._pass_maintenance(worker))

    async def _pass_maintenance(self, process: WorkerProcess) -> None:
        """Add maintenance to a worker process that was launched without it, once that runs."""
        if 1 <= process.number <= MAINTAINING_WORKERS and await process.start():
            await process.request("add_maintenance", REPLY_TIMEOUT_S)

    async def _keep(self, process: WorkerProcess) -> None:
        """Keep a worker running, in this process or in those that replace it."""
        pause = Backoff(self._policy.backoff_s, self._policy.backoff_max_s)
        retiring: list[WorkerProcess] = []
        while True:
            self.current[process.number] = process
            if successor := await self._successor_of(process, retiring):
                retiring = [old for old in (*retiring, process) if not old.exited.done()]
                process = successor
                continue
            if "stopped" in process.received:
                log.info(
                    "%s has ended after a signal or a call of shutdown(). Starting another one.",
                    process,
                )
                metrics.REPLACED.add(1, "stopped")
                pause.reset()
                process = await self._launch(process.number)
                continue
            stable = monotonic() - process.began_s >= self._policy.stable_after_s
            # A job that kills its worker is stopped after a few crashes, and others shouldn't wait.
            if stable or process.started_jobs:
                pause.reset()
            wait_s = pause.advance()
            log.error("%s %s. Restarting it in %g s.", process, process.exit_reason, wait_s)
            metrics.REPLACED.add(1, "blocked" if process.killed else "crashed")
            if process.failed_on_database:  # a new container wouldn't help
                self.healthy_s = monotonic()
            if "port_taken" in process.received and not process.is_maintenance:
                await self._free_port()
            await asyncio.sleep(wait_s)
            is_unannounced = process.announces and "started" not in process.received
            process = await self._launch(process.number, announce=is_unannounced)

    async def _successor_of(
        self, process: WorkerProcess, retiring: Sequence[WorkerProcess]
    ) -> WorkerProcess | None:
        """Replace a process when that is necessary. Returns None if it ends by itself."""
        replacement = Replacement(process, retiring, self._policy)
        logged_code = None
        while cause := await self._must_be_replaced(process, replacement):
            if cause.obstacle == NO_SUCCESSOR:
                log.info("%s ends first, because its successor couldn't start beside it.", process)
            elif cause.code != logged_code:
                _log_replacement(process, cause)
            logged_code = cause.code
            if obstacle := self._obstacle(process, retiring) or cause.obstacle:
                return await self._replace_after_retiring(process, retiring, cause, obstacle)
            self._overlapping.add(process)
            successor = await self._launch(process.number)
            if await replacement.wait_for_start(successor, cause):
                _count_replacement(cause)
                self.healthy_s = monotonic()  # its first jobs may hang before the next check
                self._spawn(self._retire(process))
                return successor
            self._overlapping.discard(process)
        return None

    async def _must_be_replaced(
        self, process: WorkerProcess, replacement: Replacement
    ) -> Cause | None:
        """Return the cause when the process must be replaced, or None when it has ended."""
        while not process.exited.done():
            if replacement.is_wanted:
                await asyncio.wait((process.exited,), timeout=self._policy.drain_interval_s)
            else:
                await process.wait_for_limit(self._policy.check_interval_s)
            if os.getpid() == 1:
                reap_orphans({child.pid for child in self.processes})
            if (status := await self._check(process)) is None or process.exited.done():
                continue
            # Without any spare connections, waiting for room would never end.
            is_taken = bool(process.received.get("overlaps")) and not self._may_overlap(process)
            if cause := await replacement.check(status, is_spare_taken=is_taken):
                return cause
        return None

    def _obstacle(self, process: WorkerProcess, retiring: Sequence[WorkerProcess]) -> str | None:
        """Return why there is no room for a successor beside this process, or None."""
        if not self._may_overlap(process):
            return NO_CONNECTIONS
        older = sum(not old.exited.done() for old in retiring)
        policy = self._policy
        most = policy.predecessors_max_processes
        if policy.is_recycled:  # an old process without jobs may still wait for its threads
            most = policy.draining_max_processes
        if older >= most:
            return f"the limit of {quantity(older, 'old process')} is reached"
        return None

    async def _replace_after_retiring(
        self, process: WorkerProcess, older: Sequence[WorkerProcess], cause: Cause, obstacle: str
    ) -> WorkerProcess:
        """Let a process finish its jobs. Start its successor when it has ended.

        If the cause itself has no obstacle, it is enough that an older process exits.
        """
        _count_replacement(cause)
        retiring = self._spawn(self._retire(process))
        report_at_s = monotonic() + self._policy.replacement_wait_s
        while not retiring.done() and (cause.obstacle or self._obstacle(process, older)):
            await asyncio.wait((retiring,), timeout=self._policy.drain_interval_s)
            if monotonic() >= report_at_s:
                report_at_s = math.inf
                await _report_wait(process, cause, obstacle)
        if not retiring.done():
            self._overlapping.add(process)
            await process.note_wait(None)
        return await self._launch(process.number)

    def _may_overlap(self, process: WorkerProcess) -> bool:
        """Return whether AWA_MAX_CONNECTIONS leaves room for a process beside its replacement."""
        self._overlapping &= self.processes
        overlaps = process.received.get("overlaps")
        return overlaps is None or len(self._overlapping) < overlaps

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
        elif status and self._is_healthy(process, status):
            self.healthy_s = monotonic()
        return status

    def _is_healthy(self, process: WorkerProcess, status: WorkerStatus) -> bool:
        """Return whether a process shows that the worker can serve all its queues."""
        is_replaced = self.current.get(process.number) is not process
        return not (process.is_maintenance or is_replaced or status.lost_queues)

    async def _retire(self, process: WorkerProcess) -> None:
        """Let a replaced process finish its jobs, and end it when only lost handlers remain."""
        await process.request("stop_claiming", REPLY_TIMEOUT_S)
        while (status := await self._check(process)) is None or status.running:
            if process.exited.done():
                if "stopped" not in process.received:
                    log.error("%s %s after it was replaced.", process, process.exit_reason)
                return
            await asyncio.wait((process.exited,), timeout=self._policy.drain_interval_s)
        await self._shut_down(process)

    async def _launch(self, number: int, *, announce: bool = False) -> WorkerProcess:
        config = ProcessConfig(-1, number, self.size, announce, self.health_url, self._is_apart)
        process = await self._launch_patiently(config)
        self.processes.add(process)
        process.exited.add_done_callback(lambda _: self._ended(process))
        self._spawn(self._limit_start(process))
        if config.maintenance_apart and not self._is_apart:  # that has changed during the launch
            self._spawn(self._pass_maintenance(process))
        return process

    async def _launch_patiently(self, config: ProcessConfig) -> WorkerProcess:
        """Launch a process, and try again if that fails, as it does without the interpreter."""
        pause = Backoff(self._policy.backoff_s, self._policy.backoff_max_s)
        while True:
            try:
                return await WorkerProcess.launch(self._command, config)
            except OSError as problem:
                if self._is_stopping:
                    raise
                log.error("a worker process can't start: %s.", deleted_directory() or problem)
            await asyncio.sleep(pause.advance())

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
        self.failed_on_port[process.number] = "port_taken" in process.received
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
            log.error(message, process, process.exit_reason)

    def _spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task


def _log_replacement(process: WorkerProcess, cause: Cause) -> None:
    if cause.is_hung:
        log.warning("%s %s. Replacing it.", process, cause.words)
    else:
        log.info("%s %s. Recycling it.", process, cause.words)


async def _report_wait(process: WorkerProcess, cause: Cause, obstacle: str) -> None:
    if not process.exited.done() and await process.running_jobs():
        words = (
            f"{cause.words}, but must finish its jobs before it is replaced: {obstacle}. "
            "Meanwhile, it takes no new jobs"
        )
        log.warning("%s %s.", process, words)
        await process.note_wait(words, claims=False)


def _count_replacement(cause: Cause) -> None:
    (metrics.REPLACED if cause.is_hung else metrics.RECYCLED).add(1, cause.code)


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
