"""A worker: start its parts, register it, replace it after it was declared dead, and shut it down.

Without queues it only sends heartbeats, for processes that run only maintenance.
"""

import asyncio
import contextlib
import math
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from functools import partial
from time import monotonic
from typing import Final
from uuid import UUID, uuid4

from awa.apps.worker.attempts.attempt import ENDED, UNWIND_S, Attempt, StopReason, WorkerLedger
from awa.apps.worker.attempts.cancellation import drop, read_control
from awa.apps.worker.attempts.interruptions import cut_off
from awa.apps.worker.attempts.programs import settle_programs
from awa.apps.worker.attempts.results import RETURNED
from awa.apps.worker.attempts.starts import StartPage, uptime_s
from awa.apps.worker.claiming.controls import Controls
from awa.apps.worker.claiming.idle_check import check_idle_queues
from awa.apps.worker.claiming.listening import Events, ListenerLoop
from awa.apps.worker.claiming.other_queues import OtherQueuesLoop, make_loops, other_queues_loop
from awa.apps.worker.claiming.queue_loop import QueueLoop
from awa.apps.worker.claiming.rules import NewRules
from awa.apps.worker.crashes.suspects import Probation, Suspects
from awa.apps.worker.health.heartbeat import Heartbeat, allow_starts
from awa.apps.worker.health.watchdog import Watchdog
from awa.apps.worker.pending_follow_ups import PendingFollowUps, kinds_with_on_failed, known_kinds
from awa.apps.worker.processes.pool import Processes
from awa.apps.worker.relay.relay import Relay
from awa.apps.worker.reporting.finisher import Finisher
from awa.apps.worker.running.callbacks import CallbackClient
from awa.apps.worker.running.execution import past_deadline, past_timeout
from awa.apps.worker.running.hooks import Hooks
from awa.apps.worker.running.lifespans import Lifespans
from awa.apps.worker.running.runners import THREAD_CHECK_S
from awa.apps.worker.running.thread_calls import (
    HUNG_AFTER_S,
    attempts_with_calls,
    has_young_calls,
    watch_threads,
)
from awa.apps.worker.running.timeouts import keeps_unique_key
from awa.apps.worker.running.workflows import Journals, cancel_unwanted_children
from awa.apps.worker.support.connections import Connections
from awa.apps.worker.support.frameworks import prepare_frameworks
from awa.apps.worker.support.lifetime import Lifetime
from awa.apps.worker.support.options import QueueOptions, total_slots
from awa.apps.worker.support.pacing import ClaimBarrier, Retry
from awa.apps.worker.support.services import spawn
from awa.apps.worker.support.status import WorkerStatus
from awa.apps.worker.support.threads import Threads
from awa.core.db.listener import Connect, Listener
from awa.core.db.own_pool import OwnPool
from awa.core.db.pool import Pool, connection
from awa.core.db.reserved_connection import ReservedConnection
from awa.core.engine.inserting.task_keys import declare_tasks, follow_workers
from awa.core.engine.maintaining import retention
from awa.core.engine.observing import metrics
from awa.core.engine.working import runtimes
from awa.core.engine.working.idle import Sleeper
from awa.core.errors import AwaError
from awa.core.logs import Log, enable_loggers
from awa.core.query.redaction.masking import Mask
from awa.core.settings import Settings
from awa.core.support.waiting import end_tasks, wait
from awa.core.tasks.task import Event, Hook, Tasks

# How long a shutdown waits for the last results to be sent. Kubernetes ends a process 5 seconds
# after the default timeout.
FINAL_REPORT_S: Final = 2.0
# Workflows start steps during this part of the shutdown time. The rest is for finishing them.
NEW_STEPS_SHARE: Final = 0.5

log = Log("awa.worker")


class Worker:
    """One runtime in this process. `connect` opens the connection for notifications; None polls.

    `max_workers` is the number of slots for all queues together; None gives each queue its own.
    `schedules` are the names of the schedules that the program `app` declares; they aren't retired
    while it runs. `sleepers` are woken by the same connection as the queues.
    """

    def __init__(
        self,
        pool: Pool,
        tasks: Tasks,
        queues: Sequence[QueueOptions],
        settings: Settings,
        *,
        roles: Sequence[str] = ("worker",),
        max_workers: int | None = None,
        connect: Connect | None = None,
        listens_elsewhere: bool = False,
        app: str | None = None,
        schedules: Sequence[str] | None = None,
        hooks: Mapping[Event, Sequence[Hook]] | None = None,
        sleepers: Sequence[Sleeper] = (),
    ) -> None:
        self._connections = Connections(pool, settings, len(queues), roles)
        self.pool: OwnPool = self._connections.pool
        self.reserved: ReservedConnection = self._connections.reserved
        self.tasks = tasks
        self.settings = settings
        self.roles: tuple[str, ...] = tuple(roles)
        self.threads: Threads = Threads()
        self._lifespans = Lifespans(tasks)
        self.processes: Processes = Processes(tasks, settings.process_pool_size)
        self.lifetime: Lifetime | None = None
        self.suspects: Suspects = Suspects(self, Probation(), self._is_idle)
        self.barrier: ClaimBarrier = ClaimBarrier()
        self.callbacks: CallbackClient = CallbackClient(self.pool, settings)
        self.journals: Journals = Journals(self.pool, pool, tasks)
        self.heartbeat: Heartbeat = Heartbeat(self)
        self.watchdog: Watchdog = Watchdog(self)
        self.hooks: Hooks | None = Hooks(hooks) if hooks and any(hooks.values()) else None
        self.finisher: Finisher = Finisher(
            self.pool, self.heartbeat.soon, self._ended, self.hooks, self._is_saturated
        )
        self._max_workers = max_workers
        self.queues: dict[str, QueueLoop] = self._make_queues(queues)
        self.other_queues: OtherQueuesLoop | None = other_queues_loop(self.queues)
        self._new_rules = NewRules(self, self.queues.values(), self.processes)
        self._controls = Controls(self, self.queues, self.processes)
        self._sleepers = {
            sleeper.name: sleeper
            for sleeper in (*sleepers, *(q.wake for q in self.queues.values()))
        }
        self.ledger: WorkerLedger
        self.stopping: bool = False
        self.ends_its_process: bool = False  # so its shutdown would end the threads of its jobs
        self.end_s: float = math.inf  # monotonic clock, when a shutdown must be over
        self.relay: Relay = Relay(
            self.reserved, lambda: self.runtime_id, self._sleepers, has_handlers=bool(queues)
        )
        events = Events(self._ready, self._control, self._listening, self.relay.receive)
        self._listener = ListenerLoop(
            connect, self.reserved, events, is_elsewhere=listens_elsewhere
        )
        self._declares = app, schedules
        self._beating: list[asyncio.Task[None]] = []
        self._services: list[asyncio.Task[None]] = []
        self._claiming: list[asyncio.Task[None]] = []
        self._finishing: list[asyncio.Task[None]] = []
        self._calling_hooks: list[asyncio.Task[None]] = []
        self._relaying: list[asyncio.Task[None]] = []
        self._hurry = asyncio.Event()
        self._is_leaving = False

    @property
    def runtime_id(self) -> UUID:
        """The current id. It changes if this runtime was declared dead."""
        return self.ledger.runtime_id

    def status(self) -> WorkerStatus:
        """Return the current state. Any thread may call it, even if the event loop is blocked."""
        queues = tuple(loop.status(self.settings.cancel_grace_s) for loop in self.queues.values())
        return WorkerStatus(
            self.runtime_id if hasattr(self, "ledger") else None,
            total_slots([loop.options for loop in self.queues.values()], self._max_workers),
            sum(queue.busy for queue in queues),
            sum(queue.lost for queue in queues),
            self.watchdog.blocked_s,
            self.stopping,
            queues,
            self.watchdog.abandoned.threads,
            self.watchdog.abandoned.block_a_pool,
            max((monotonic() - a.claimed_s for a in self.running() if not a.ended), default=0.0),
            max((monotonic() - attempt.stopped_s for attempt in self._lost()), default=0.0),
            self.watchdog.abandoned.ages_s,
            self.watchdog.abandoned.pool_blocked_s,
            self.watchdog.abandoned.key_kept_s,
        )

    async def start(self) -> None:
        """Register and begin. Raises AwaError if the database or a lifespan isn't ready."""
        enable_loggers()
        self.journals.prepare()
        async with contextlib.AsyncExitStack() as undo:
            if self.queues:
                watch_threads(asyncio.get_running_loop())
                await self._lifespans.open()
                undo.push_async_callback(self._lifespans.close, self.settings.shutdown_timeout_s)
                prepare_frameworks()
            await self._connections.open()
            undo.push_async_callback(self.pool.close)
            runtime_id = uuid4()
            undo.push_async_callback(self._unregister, runtime_id, UNWIND_S)  # it may be stored
            self.ledger = await self._register(runtime_id)
            if self.queues:
                await cancel_unwanted_children(self.pool)
            await self.suspects.containment.start()
            undo.pop_all()
        metrics.started(self.runtime_id, self.roles, self.queues)
        self.watchdog.start()
        self._spawn(self._beating, "heartbeat", self.heartbeat.run)
        if self.queues:
            pending = PendingFollowUps(self, self.queues)
            self._spawn(self._services, "pending follow-ups", pending.run)
            self._spawn(self._services, "new rules", self._new_rules.run)
            self._spawn(self._services, "controls", self._controls.run)
            self._spawn(self._services, "suspects", self.suspects.run)
            self._spawn(self._services, "crashing kinds", self.suspects.containment.run)
            sleepers = [loop.wake for loop in self.queues.values()]
            self._spawn(self._beating, "idle queues", partial(check_idle_queues, self, sleepers))
        self._spawn(self._services, "listening", self._listener.run)
        self._spawn(self._services, "commit times", self.relay.load.keep_measuring)
        self._spawn(self._relaying, "relay", self.relay.run)
        self._spawn(self._finishing, "finisher", self.finisher.run)
        if self.hooks is not None:
            self._spawn(self._calling_hooks, "hooks", self.hooks.run)
        for loop in self.queues.values():
            self._spawn(self._claiming, f"queue {loop.queue}", loop.run)

    def stop_claiming(self) -> None:
        """Claim no more jobs. Running ones continue."""
        for loop in self.queues.values():
            loop.stop()

    def announce_shutdown(self, timeout_s: float) -> None:
        """Tell handlers and workflows that they have this much time. Any thread may call it."""
        ledger = self.ledger
        until_s = monotonic() + timeout_s * NEW_STEPS_SHARE
        ledger.steps_until_s = min(ledger.steps_until_s, until_s)
        ledger.stopping = True

    async def shutdown(
        self, timeout_s: float, last: Callable[[], Awaitable[None]] | None = None
    ) -> int:
        """Stop, and return how many attempts were handed back.

        Handlers get `timeout_s` to finish, unless `hurry` is called. The whole shutdown takes
        at most a few seconds longer. `last` runs before the connections are closed.
        """
        until_s = monotonic() + timeout_s
        self.end_s = until_s + UNWIND_S + FINAL_REPORT_S
        self.stopping = True
        self.announce_shutdown(timeout_s)
        self.stop_claiming()
        self.relay.stop()
        if self.ledger.open:
            self.heartbeat.soon()  # reports the shutdown
        running = [attempt for attempt in self.running() if not attempt.ended]
        await end_tasks(self._claiming, max(timeout_s, UNWIND_S))
        before = self.finisher.returned - self._count_requeued(running)
        for loop in self.queues.values():
            loop.hand_back()
            loop.runners.close()
        await self._join(until_s - monotonic())
        await self._join_threads(until_s)
        await self._take_from_handlers()
        self.finisher.stop()
        await end_tasks(self._finishing, self.end_s - monotonic())
        returned = max(self.finisher.returned - before, 0)
        await settle_programs(self.ledger, self._stopped_halfway(running), self.pool)
        if self.hooks is not None:
            self.hooks.close()
            # Leave time to unregister.
            await end_tasks(self._calling_hooks, self.end_s - FINAL_REPORT_S / 2 - monotonic())
        await self.heartbeat.close((self.end_s - monotonic()) / 2)
        self.watchdog.stop()
        self._is_leaving = True  # a heartbeat on its way will find the runtime ended
        await self._unregister(self.runtime_id, self.end_s - monotonic())
        self.ledger.leave_page()
        await end_tasks(self._relaying, min(self.end_s - monotonic(), UNWIND_S))
        await end_tasks(self._beating, 0.0)
        if last is not None:
            await last()
        await end_tasks(self._services, 0.0)
        await self.pool.close(max(self.end_s - monotonic(), 0.0))
        await self._stop_executors()
        await self._lifespans.close(max(self.end_s - monotonic(), UNWIND_S))
        self.report_slots()
        metrics.stopped(self.runtime_id, returned)
        return returned

    def _stopped_halfway(self, running: list[Attempt]) -> list[Attempt]:
        """Return the attempts that the shutdown has stopped, and those whose code still runs."""
        stopped = [attempt for attempt in running if attempt.saw_stop]
        return [*stopped, *self.ledger.cut_off_s, *self.running(), *attempts_with_calls()]

    def _count_requeued(self, attempts: list[Attempt]) -> int:
        """Return how many of these attempts' jobs are back in their queue.

        A workflow can be handed back during the last claim, which may then take it again.
        """
        returned = {
            attempt.row.job_id
            for attempt in attempts
            if attempt.state is ENDED and attempt.ending is RETURNED
        }
        unended = {attempt.row.job_id for attempt in self.ledger if not attempt.ended}
        return len(returned - unended)

    def hurry(self) -> None:
        """End the time that a shutdown gives to running handlers."""
        self._hurry.set()

    async def declared_dead(self, ledger: WorkerLedger) -> None:
        """Drop all attempts, which now belong to others, and register under a new id."""
        if ledger.dead or self._is_leaving:
            return
        dropped = drop(ledger.declare_dead(), StopReason.LOST, self.settings.cancel_grace_s)
        retry = Retry("registering again")
        while True:
            try:
                self.ledger = await self._register(uuid4())
                break
            except AwaError as problem:
                await retry.after(problem)
        metrics.declared_dead(ledger.runtime_id, self.runtime_id, dropped)

    def running(self) -> list[Attempt]:
        """Return the attempts whose handlers are running. May be called from any thread."""
        return [attempt for loop in self.queues.values() for attempt in tuple(loop.runners.running)]

    def tracked(self) -> set[Attempt]:
        """Return the attempts that wait for a runner, run, or wait for their end to be stored."""
        unended = [a for loop in self.queues.values() for a in loop.recount() if not a.ended]
        return {*unended, *self.finisher.unstored()}

    def watch_closely(self) -> None:
        """Watch for a blocked event loop, because handlers are about to run."""
        self.pool.expect_work()
        self.watchdog.wake()

    def trouble(self) -> runtimes.WorkerProblems:
        """Return what keeps this worker from running jobs."""
        return self.watchdog.trouble

    def beat_soon(self) -> None:
        """Send the next heartbeat now."""
        self.heartbeat.soon()

    def report_slots(self) -> None:
        """Report how many attempts and slots each queue uses. May be called from any thread."""
        for loop in self.queues.values():
            metrics.set_running(loop.queue, loop.slots.taken)
            loop.latest_claim.warn_if_stuck()
            now = loop.status(self.settings.cancel_grace_s)
            metrics.set_slots(loop.queue, now.slots, now.busy, now.lost)

    def stop_at_deadline(self, attempt: Attempt) -> None:
        """End an attempt whose deadline has passed, whatever its handler still does."""
        ending = past_deadline(attempt, self.tasks)
        attempt.stop(StopReason.DEADLINE, 0.0)
        self.finisher.end(attempt, ending, 0.0)

    def _end_at_timeout(self, attempt: Attempt, message: str, busy_s: float) -> None:
        self.finisher.end(attempt, past_timeout(attempt, message), busy_s)

    def _make_queues(self, queues: Sequence[QueueOptions]) -> dict[str, QueueLoop]:
        return make_loops(self, queues, self._max_workers)

    async def _stop_executors(self) -> None:
        self.threads.stop()
        await self.processes.close(self.end_s - monotonic())

    async def _register(self, runtime_id: UUID) -> WorkerLedger:
        named = [loop for loop in self.queues.values() if loop is not self.other_queues]
        queues = {loop.queue: loop.options.max_workers for loop in named}
        app, schedules = self._declares
        on_failed = kinds_with_on_failed(self.tasks) if self.queues else []
        published = self.tasks.published()
        by_path = [task.kind for task in published if task.is_django]
        kinds = sorted({*known_kinds(self.tasks), *by_path}) if self.queues else []
        async with connection(self.pool) as conn:
            sent_s = uptime_s()
            db_now = await runtimes.register(
                conn,
                runtime_id,
                self.roles,
                queues,
                runtimes.installed_version(),
                app=app,
                schedules=schedules,
                on_failed=on_failed,
                kinds=kinds,
                max_workers=self._max_workers,
                isolates=True,
                releases_turns=True,
                release=self.settings.release,
            )
            await self._connections.record(conn, runtime_id)
            await retention.declare(conn, runtime_id, self.settings)
            if self.other_queues is not None:
                await self.other_queues.register(conn, runtime_id)
            await declare_tasks(conn, runtime_id, published)
        ledger = WorkerLedger(runtime_id, db_now, self.heartbeat.flush, self.callbacks)
        ledger.on_failed = on_failed
        ledger.on_timeout = self._end_at_timeout
        ledger.keeps_unique_key = partial(keeps_unique_key, self.pool)
        ledger.kinds = kinds
        ledger.journals = self.journals
        ledger.stopping = self.stopping
        ledger.processes = self.processes
        ledger.mask = Mask.of(self.settings.masked_keys)
        allow_starts(ledger, sent_s, self.settings)
        ledger.join_page(StartPage.of_process)
        return ledger

    async def _join(self, timeout_s: float) -> None:
        """Wait for the handlers of all queues, unless `hurry` is called."""
        timeout_s = max(timeout_s, 0.0)
        lost = self._lost()
        joined = asyncio.gather(*(q.runners.join(timeout_s, lost) for q in self.queues.values()))
        hurry = asyncio.create_task(self._hurry.wait())
        await asyncio.wait((joined, hurry), return_when=asyncio.FIRST_COMPLETED)
        hurry.cancel()
        joined.cancel()

    async def _join_threads(self, until_s: float) -> None:
        """Wait for threads that outlive their attempts, unless `hurry` is called."""
        self.ledger.threads_until_s = until_s
        had_threads = self._has_threads_to_join()
        log_at_s = monotonic() + UNWIND_S
        while monotonic() < until_s and not self._hurry.is_set():
            has_threads = self._has_threads_to_join()
            # Check twice, because a call that has ended may have made room for a queued one.
            if not (has_threads or had_threads):
                return
            if has_threads and monotonic() >= log_at_s:
                log.info("waiting up to the shutdown timeout for threads that outlive their jobs")
                log_at_s = math.inf
            had_threads = has_threads
            await wait(self._hurry, min(THREAD_CHECK_S, until_s - monotonic()))

    def _has_threads_to_join(self) -> bool:
        """Return whether a retry waits for a thread, or the exit would end a slow one.

        A retry waits only while this worker is registered.
        """
        timed_out = [attempt for attempt in self.running() if attempt.has_left_thread]
        if any(attempt.awaits_thread for attempt in timed_out):
            return True
        earliest_s = monotonic() - HUNG_AFTER_S
        has_young_handlers = any(attempt.stopped_s > earliest_s for attempt in timed_out)
        return self.ends_its_process and (has_young_handlers or has_young_calls())

    def _lost(self) -> list[Attempt]:
        """Return the attempts that have ended although their handlers are still running."""
        grace_s = self.settings.cancel_grace_s
        return [attempt for attempt in self.running() if attempt.is_lost(grace_s)]

    async def _take_from_handlers(self) -> None:
        """Stop running handlers, and hand back the jobs of those that don't end."""
        lost = self._lost()
        running = [attempt for attempt in self.running() if attempt not in lost]
        cut_off(running, self.processes.waiting)
        for attempt in running:
            attempt.stop(StopReason.SHUTDOWN, 0.0)
        if running:
            joining = (loop.runners.join(UNWIND_S, lost) for loop in self.queues.values())
            await asyncio.gather(*joining)
        for attempt in running:
            self.finisher.end(attempt, RETURNED, 0.0)

    async def _unregister(self, runtime_id: UUID, timeout_s: float) -> None:
        """Unregister. If that fails, a rescue ends the runtime later."""
        with contextlib.suppress(AwaError, TimeoutError):
            async with asyncio.timeout(timeout_s), self.reserved.connection() as conn:
                await runtimes.stop(conn, runtime_id)
                await follow_workers(conn)

    def _is_idle(self) -> bool:
        """Return whether no job runs, apart from lost handlers, and all ends are stored."""
        attempts = {attempt for loop in self.queues.values() for attempt in loop.runners.attempts()}
        return not (attempts.difference(self._lost()) or self.finisher.unstored())

    def _is_saturated(self) -> bool:
        return any(loop.slots.taken > loop.slots.limit for loop in self.queues.values())

    def _ready(self, queue: str) -> None:
        if (sleeper := self._sleepers.get(queue)) is not None:
            sleeper.announced()

    def _ended(self, queues: Iterable[str]) -> None:
        if self.lifetime is not None:
            self.lifetime.check_memory()
        for queue in queues:
            if (loop := self.queues.get(queue)) is not None:
                loop.attempts_ended()
            elif self.other_queues is not None:
                self.other_queues.jobs_ended(queue)

    def _control(self, message: str) -> None:
        """Verify a notification in the database, because any role can send one."""
        control = read_control(message)
        try:
            self.heartbeat.verify(control.get("cancelled", ()))
            self.callbacks.answered(control)
            if (loop := self.queues.get(control.get("turns", ""))) is not None:
                loop.wake.receive(control)
        except (AttributeError, TypeError, ValueError) as error:
            log.debug("ignored a malformed notification: %r", error)
        if control.get("stacks") == str(self.ledger.runtime_id):
            self.heartbeat.stacks_soon()
        if control.get("crashes"):
            self.suspects.containment.check_soon()
        if control.get("rules"):
            self._new_rules.announce()
        self._controls.receive(control)

    def _listening(self, listener: Listener | None) -> None:
        self._controls.listen(listener is not None)
        self._new_rules.listen(listener is not None)
        if self.other_queues is not None:
            self.other_queues.listen(listener is not None)
        for sleeper in self._sleepers.values():
            sleeper.listen(listener)
        if listener is not None:
            self.relay.check_lease()

    def _spawn(
        self, tasks: list[asyncio.Task[None]], name: str, run: Callable[[], Awaitable[None]]
    ) -> None:
        spawn(tasks, name, run, lambda: not self.stopping and tasks is not self._services)
