"""Workers of several databases that share the slots of one process.

Each queue has one `Slots`, as in a plain worker. The databases wait for room in turn, and each
claim reserves its share. A claim that takes too long loses its reservation, so a database that
doesn't respond holds no slots.
"""

import asyncio
import math
from collections import deque
from collections.abc import Awaitable, Callable, Container, Sequence
from itertools import repeat
from typing import Any, Final

from awa.apps.worker.attempts.attempt import Attempt
from awa.apps.worker.attempts.results import RETURNED, AttemptResult
from awa.apps.worker.claiming.other_queues import OtherQueuesLoop
from awa.apps.worker.claiming.queue_loop import QueueLoop
from awa.apps.worker.claiming.shared_slots import SharedSlots
from awa.apps.worker.claiming.slots import Slots
from awa.apps.worker.crashes.suspects import Probation
from awa.apps.worker.processes.pool import Processes
from awa.apps.worker.running.runners import OnEnd, Runners, remove_from
from awa.apps.worker.runtime import Worker
from awa.apps.worker.support.options import OtherQueues, QueueOptions
from awa.apps.worker.support.pacing import Rate
from awa.apps.worker.support.threads import Threads
from awa.core.engine.observing import metrics
from awa.core.settings import Settings
from awa.core.support.waiting import wait
from awa.core.tasks.task import Tasks

# A claim keeps its reservation for three times as long as the last one took, within these limits.
RESERVE_MIN_S: Final = 0.5
RESERVE_MAX_S: Final = 3.0


class SharedCapacity:
    """The slots, threads and processes that the workers of a fleet share."""

    def __init__(
        self, tasks: Tasks, settings: Settings, databases: int, max_workers: int | None
    ) -> None:
        self.databases = databases
        self.total = None if max_workers is None else SharedSlots(max_workers)
        self.queues: dict[str, SharedQueue] = {}
        self.threads = Threads()
        self.processes = Processes(tasks, settings.process_pool_size)
        self.probation = Probation()
        self.may_claim = asyncio.Event()


class MemberWorker(Worker):
    """The worker of one database. In a fleet of one, it has the queues of a plain worker."""

    def __init__(self, shared: SharedCapacity, *args: Any, **options: Any) -> None:
        self._shared = shared
        super().__init__(*args, **options)

    def report_slots(self) -> None:
        """Report the attempts and slots of all databases together."""
        if not self._shared.queues:
            super().report_slots()
        for name, queue in self._shared.queues.items():
            loops = tuple(queue.loops)
            statuses = [loop.status(self.settings.cancel_grace_s) for loop in loops]
            busy = sum(status.busy for status in statuses)
            lost = sum(status.lost for status in statuses)
            metrics.set_running(name, sum(loop.slots.taken for loop in loops))
            metrics.set_slots(name, queue.slots.limit, busy, lost)

    def _make_queues(self, queues: Sequence[QueueOptions]) -> dict[str, QueueLoop]:
        shared = self._shared
        self.threads = shared.threads
        self.processes = shared.processes
        self.suspects.probation = shared.probation
        if shared.databases == 1:
            return super()._make_queues(queues)
        shared.queues = shared.queues or {
            config.queue: SharedQueue(config, shared) for config in queues
        }
        loops: dict[str, QueueLoop] = {}
        for config in queues:
            new_loop = MemberOthersLoop if isinstance(config, OtherQueues) else MemberLoop
            loops[config.queue] = new_loop(self, config, shared.queues[config.queue])
        return loops

    async def _stop_executors(self) -> None:
        """Leave the threads and processes running. Other workers may still use them."""

    def _spawn(
        self, tasks: list[asyncio.Task[None]], name: str, run: Callable[[], Awaitable[None]]
    ) -> None:
        async def after_start() -> None:
            await self._shared.may_claim.wait()
            await run()

        super()._spawn(tasks, name, after_start if tasks is self._claiming else run)


class SharedQueue:
    """The slots and the rate of one queue. Reserved slots count as taken."""

    def __init__(self, options: QueueOptions, shared: SharedCapacity) -> None:
        self.total = None if isinstance(options, OtherQueues) else shared.total
        self.slots = Slots(
            options.max_workers, self.total, weight=options.weight, least=options.min_workers
        )
        self.rate = None if options.rate_limit is None else Rate(options.rate_limit)
        self.loops: set[MemberLoop] = set()
        self.wanting: set[MemberSlots] = set()
        self.turn = asyncio.Lock()
        self.reserved = 0
        self.idle_runners = options.max_workers
        self.line: deque[MemberRunners] = deque()  # one entry for each attempt that waits

    @property
    def room(self) -> int:
        """The number of jobs that may be claimed now."""
        room = self.slots.room
        return room if self.rate is None else min(room, self.rate.room() - self.reserved)

    def reserve(self, slots: int) -> None:
        """Change the number of reserved slots."""
        self.reserved += slots
        self.slots.taken += slots
        if self.total is not None:
            self.total.changed(slots)
        self.slots.wake_if_free()

    def admit(self) -> None:
        """Start waiting attempts in the order of their claims."""
        while self.idle_runners and self.line:
            self.line.popleft().start_next()


class MemberSlots(Slots):
    """One database's view of the slots of a queue."""

    def __init__(self, queue: SharedQueue, stopping: asyncio.Event) -> None:
        self._queue = queue
        self._stopping = stopping
        self._responds = True
        self._has_backlog = False
        self._expiry: asyncio.TimerHandle | None = None
        self.excess = 0  # jobs of a late claim that would break the rate or max_workers
        super().__init__(queue.slots.limit)

    @property
    def wants(self) -> bool:
        """True while this database is expected to have more jobs."""
        return self in self._queue.wanting

    @wants.setter
    def wants(self, wants: bool) -> None:
        wanting = self._queue.wanting
        (wanting.add if wants else wanting.discard)(self)
        self._queue.slots.wants = bool(wanting)

    @property
    def room(self) -> int:
        """This database's share of the free slots."""
        queue = self._queue
        among = max(len(queue.wanting if self._has_backlog else queue.loops), 1)
        share = math.ceil((self.limit + queue.slots.ahead) / among)
        return min(queue.room, share if self._responds else 1)

    async def wait_for_room(self, *, backlog: bool) -> None:
        """Wait for this database's turn, and then for room."""
        queue = self._queue
        self._has_backlog = backlog
        queue.wanting.add(self)
        async with queue.turn:
            while (rate := queue.rate) and rate.room() <= queue.reserved:
                queue.slots.wants = False
                seconds = queue.slots.round_trip_s if queue.reserved else rate.wait_s()
                if await wait(self._stopping, seconds):
                    return
            queue.slots.goes_ahead = all(loop.slots.goes_ahead for loop in queue.loops)
            while not self._stopping.is_set():
                await queue.slots.wait_for_room(backlog=backlog)
                if queue.room > 0:
                    return
                if rate and rate.room() <= queue.reserved:
                    return

    def ask(self, attempts: int) -> None:
        """Reserve slots for a claim; 0 when it has ended."""
        if attempts and self._responds:
            self.asked = attempts
            self._responds = False
            self._queue.reserve(attempts)
            patience_s = min(max(3 * self.round_trip_s, RESERVE_MIN_S), RESERVE_MAX_S)
            self._expiry = asyncio.get_running_loop().call_later(patience_s, self.ask, 0)
            return
        if self._expiry is not None:
            self._expiry.cancel()
        if not self._responds:
            self.wants = False
        asked = self.asked
        self.asked = 0
        self._queue.reserve(-asked)

    def claim_took(self, seconds: float) -> None:
        """Record a successful claim."""
        self.round_trip_s = seconds
        self._responds = True
        self._queue.slots.claim_took(seconds)

    def claim_had(self, jobs: int, args_bytes: int) -> None:
        """Record the size of a claim, which also limits the claims from the other databases."""
        super().claim_had(jobs, args_bytes)
        self._queue.slots.claim_had(jobs, args_bytes)

    def take(self, attempts: int) -> None:
        """Record claimed attempts."""
        queue = self._queue
        is_limited = not self.asked and (queue.rate or queue.total)
        self.excess = max(attempts - max(queue.room, 0), 0) if is_limited else 0
        self.taken += attempts
        queue.slots.take(attempts)

    def free(self, attempts: int = 1) -> None:
        """Record attempts that have ended."""
        self.taken -= attempts
        self._queue.slots.free(attempts)

    def reset_prefetch(self) -> None:
        """Claim nothing in advance from any database until further jobs have ended."""
        self._queue.slots.reset_prefetch()

    def interrupt(self) -> None:
        """End the wait of the database whose turn it is."""
        self._queue.slots.interrupt()


class MemberRunners(Runners):
    """The runners of one database. An attempt starts when the queue has a slot for it."""

    def __init__(self, worker: Worker, queue: SharedQueue, on_end: OnEnd) -> None:
        def ended(attempt: Attempt, ending: AttemptResult, busy_s: float) -> None:
            queue.idle_runners += 1
            queue.admit()
            on_end(attempt, ending, busy_s)

        super().__init__(queue.slots.limit, worker.tasks, worker.threads, ended, worker.hooks)
        self._queue = queue
        self._waiting: deque[Attempt] = deque()

    @property
    def buffered(self) -> deque[Attempt]:
        """Claimed attempts that wait for a slot."""
        return self._waiting

    def prefetched(self) -> list[Attempt]:
        """Return the attempts that wait for a slot."""
        return list(self._waiting)

    def remove(self, positions: Container[int]) -> list[Attempt]:
        """Remove and return the unstarted attempts at these positions, and pass on their slots."""
        with_slot = super().remove(positions)
        without_slot = remove_from(self._waiting, positions)
        self._queue.idle_runners += len(with_slot)
        self._queue.admit()
        return with_slot + without_slot

    def add(self, attempts: list[Attempt]) -> None:
        """Run these attempts after those that all databases have claimed before."""
        self._waiting.extend(attempts)
        self._queue.line.extend(repeat(self, len(attempts)))
        self._queue.admit()

    def start_next(self) -> None:
        """Give a slot to the next attempt, unless it was handed back."""
        if self._waiting:
            self._queue.idle_runners -= 1
            self._buffer.append(self._waiting.popleft())
            self._wake_one()

    def close(self) -> None:
        """Hand back the attempts that have a slot but haven't started."""
        super().close()
        while self._buffer:
            self._on_end(self._buffer.popleft(), RETURNED, 0.0)


class MemberLoop(QueueLoop):
    """The loop of one queue in one database."""

    slots: MemberSlots

    def __init__(self, worker: Worker, options: QueueOptions, queue: SharedQueue) -> None:
        super().__init__(worker, options)
        self._queue = queue
        self._rate = queue.rate
        self.slots = MemberSlots(queue, self._stopping)
        self.runners = MemberRunners(worker, queue, self._ended)
        self._may_claim_ahead = self._may_claim_ahead and queue.total is None
        self.slots.goes_ahead = self._may_claim_ahead

    async def run(self) -> None:
        """Claim jobs until `stop`."""
        self._queue.loops.add(self)
        await asyncio.sleep(0)  # the first claim must count the loops that start with this one
        await super().run()

    def _keep_runnable(self, attempts: list[Attempt]) -> list[Attempt]:
        runnable = len(attempts) - self.slots.excess
        for attempt in attempts[runnable:]:
            self._ended(attempt, RETURNED, 0.0)
        return super()._keep_runnable(attempts[:runnable])


class MemberOthersLoop(MemberLoop, OtherQueuesLoop):
    """The loop of the queues that aren't named, in one database."""
