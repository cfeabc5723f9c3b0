"""Run the jobs of a kind outside of the worker, so that their crashes end no other kind's jobs.

Unlike a process of the pool, a kind's process runs many jobs at once, with their middleware. So a
kind that is suspected wrongly works as before. `kind_child.py` is the other side.
"""

import asyncio
import math
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from itertools import count
from typing import Any, ClassVar, Final, NamedTuple
from uuid import UUID

from awa.apps.worker.attempts.attempt import Attempt, Executor, Reports, Stack
from awa.apps.worker.attempts.crash_records import crash_in_process
from awa.apps.worker.attempts.expiry import refuse_expired
from awa.apps.worker.attempts.results import RETURNED
from awa.apps.worker.attempts.starts import uptime_s
from awa.apps.worker.processes.channel import IMPORT_MAX_S, SYNC_INTERVAL_S, Child, spawn_keeper
from awa.apps.worker.processes.deaths import Deaths
from awa.apps.worker.processes.replies import Reply, pack_error, reply_of, unpack
from awa.apps.worker.support.exceptions import ProcessDied
from awa.core.db.pool import Pool
from awa.core.engine.working.claim import ClaimedJob
from awa.core.job import Job
from awa.core.logs import Log
from awa.core.settings import Settings
from awa.core.tasks.task import Task, Tasks

IDLE_MAX_S: Final = 60.0
# As for a worker: a process whose event loop doesn't respond for this long is killed.
BLOCKED_MAX_S: Final = 300.0
_CHILD: Final = "awa.apps.worker.processes.kind_child"

log = Log("awa.worker")


class Application(NamedTuple):
    """The application, as a kind's process has imported it."""

    tasks: Tasks
    settings: Settings
    open_pools: Callable[[], Awaitable[Sequence[Pool]]]
    """Opens the pool of each database, as a worker does for its handlers."""


class Start(NamedTuple):
    """An attempt that a kind's process has to run."""

    row: ClaimedJob
    runtime_id: UUID
    claimed_s: float


class KindProcesses:
    """A process for each kind that needs one, and up to `size` more for jobs that run alone.

    `waiting` gets the attempts that wait for the start of their process.
    """

    load: ClassVar[Callable[[], Application] | None] = None
    """Imports the application in a new process. None if the application has started the worker."""

    def __init__(self, size: int, waiting: set[Attempt], deaths: Deaths) -> None:
        self._size = size
        self.all: set[KindProcess] = set()
        self._waiting = waiting
        self._deaths = deaths
        self._shared: dict[str, KindProcess] = {}
        self._spare: list[KindProcess] = []
        self._alone: list[Attempt] = []
        self._can_load = True

    def can_run(self, task: Task[Any]) -> bool:
        """Return whether a kind's process can run this task. Celery tasks need their own worker."""
        is_celery = getattr(task.handler, "__module__", "") == "awa.contrib.celery.handlers"
        has_loader = KindProcesses.load is not None and self._can_load
        return has_loader and not task.in_process and not is_celery

    def is_ready(self, kind: str) -> bool:
        """Return whether a kind has a process that can start jobs."""
        process = self._shared.get(kind)
        return process is not None and process.is_usable and process.is_loaded

    def has_spare(self) -> bool:
        """Return whether one more job can get a process for itself."""
        self._alone = [other for other in self._alone if other.is_open() and not other.ended]
        return len(self._alone) < self._size

    def assign(self, attempt: Attempt, *, is_alone: bool) -> None:
        """Make an attempt run in the process of its kind, or in a process without other jobs."""
        if is_alone:
            self._alone.append(attempt)
        attempt.run_in(InKindProcess(attempt, self._run_alone if is_alone else self._run_shared))

    async def _run_shared(self, sent: InKindProcess) -> object:
        return await self._run_in(self.process_of(sent.attempt.row.kind), sent)

    async def _run_alone(self, sent: InKindProcess) -> object:
        self._spare = [process for process in self._spare if process.is_usable]
        process = self._spare.pop() if self._spare else self._start()
        try:
            return await self._run_in(process, sent)
        finally:
            self._spare.append(process)

    async def _run_in(self, process: KindProcess, sent: InKindProcess) -> object:
        """Return or raise what the handler does. A crash is returned as the end of the attempt."""
        attempt = sent.attempt
        ledger = sent.attempt.ledger
        ledger.forget_starts([attempt])
        self._waiting.add(attempt)
        try:
            while not (process.is_loaded or process.exited.done() or attempt.why):
                await asyncio.wait([process.exited], timeout=SYNC_INTERVAL_S)
        finally:
            self._waiting.discard(attempt)
        is_late = uptime_s() > ledger.start_until_s
        if attempt.why or ledger.stopping or is_late or not process.is_usable:
            attempt.refuse_start()
        refuse_expired(attempt)
        ledger.note_start(attempt)
        return await process.run(sent)

    def process_of(self, kind: str) -> KindProcess:
        """Return the process of a kind, and start it if necessary."""
        if kind not in self._shared or not self._shared[kind].is_usable:
            self._shared[kind] = self._start()
        return self._shared[kind]

    def _start(self) -> KindProcess:
        assert KindProcesses.load is not None
        process = KindProcess(KindProcesses.load, self._deaths)
        self.all.add(process)
        process.exited.add_done_callback(lambda _: self._ended(process))
        return process

    def _ended(self, process: KindProcess) -> None:
        self.all.discard(process)
        if process.load_problem is not None and self._can_load:
            self._can_load = False
            log.warning("crashing kinds get no process of their own: %s", process.load_problem)


class InKindProcess(Executor):
    """An attempt for a kind's process. `end` gets the reply, or None if it was cancelled."""

    _numbers: ClassVar = count()

    def __init__(self, attempt: Attempt, run: Callable[[InKindProcess], Awaitable[object]]) -> None:
        self.attempt = attempt
        self.number: int = next(self._numbers)
        self.process: Child | None = None
        self.end: asyncio.Future[Reply | None] = asyncio.Future()
        self.has_started = False
        self.calls: list[asyncio.Task[None]] = []
        self._run = run
        self._passed_on: tuple[object, ...] = None, False, math.inf, False

    def run(self, attempt: Attempt, task: Task[Any], job: Job[Any]) -> Awaitable[object]:
        return self._run(self)

    def stop(self, attempt: Attempt, grace_s: float) -> None:
        self.pass_on_stop()

    async def stack(self, attempt: Attempt) -> Stack | None:
        return [] if self.process is None else await self.process.ask("stack", self.number)

    def pass_on_stop(self) -> None:
        """Send new reasons to stop to the process, which grants the grace period."""
        attempt = self.attempt
        ledger = self.attempt.ledger
        reasons = attempt.why, ledger.stopping, ledger.steps_until_s, attempt.is_unwanted
        if self.process is not None and reasons != self._passed_on:
            self._passed_on = reasons
            self.process.send("stop", self.number, *reasons)


class KindProcess(Child):
    """A process that imports the application and runs jobs, until it has been idle for a while."""

    def __init__(self, load: Callable[[], Application], deaths: Deaths) -> None:
        super().__init__(partial(spawn_keeper, module=_CHILD), self._received)
        self.is_loaded: bool = False
        self.load_problem: str | None = None
        self._deaths = deaths
        self._sent: dict[int, InKindProcess] = {}
        self._kill_reason: str | None = None
        self._timer = asyncio.get_running_loop().call_later(IMPORT_MAX_S, self._kill_blocked)
        self.ask("load", load).add_done_callback(self._loaded)

    async def run(self, sent: InKindProcess) -> object:
        """Run the middleware and the handler, and pass on requests to stop."""
        attempt = sent.attempt
        number = sent.number
        self._sent[number] = sent
        sent.process = self
        if len(self._sent) == 1:
            self._restart_timer()
        self.send("run", number, Start(attempt.row, attempt.ledger.runtime_id, attempt.claimed_s))
        try:
            while not sent.end.done():
                sent.pass_on_stop()
                await asyncio.wait([sent.end], timeout=SYNC_INTERVAL_S)
        finally:
            for call in self._sent.pop(number).calls:
                call.cancel()
            if not self._sent:
                self._restart_timer()
        if (reply := sent.end.result()) is None:
            raise asyncio.CancelledError
        return unpack(reply)

    def _loaded(self, reply: asyncio.Future[Reply | None]) -> None:
        match reply.result():
            case Reply(pid, None):
                self.pid = pid
                self.is_loaded = True
                self._restart_timer()
            case Reply(_, error) if error is not None:
                self.load_problem = f"importing the application raised {error['error']}"
            case None if self._crash is not None:
                self.load_problem = f"the process {self._crash}"

    @property
    def _crash(self) -> str | None:
        """How the process has crashed. None if it lives, or if the worker has dismissed it."""
        return self._kill_reason if self.is_dismissed else self.exit_reason

    def _kill_blocked(self) -> None:
        self._kill_reason = "was killed by its worker (SIGKILL), because it didn't respond"
        self.kill()

    def _restart_timer(self) -> None:
        self._timer.cancel()
        later = asyncio.get_running_loop().call_later
        if self._sent:
            self._timer = later(BLOCKED_MAX_S, self._kill_blocked)
        elif self.is_usable:
            self._timer = later(IDLE_MAX_S, self.disconnect)

    def _end_attempts(self, exit_reason: str | None) -> None:
        """End the attempts of a process that is gone. Without a reason, the worker has ended it."""
        unended = [sent for sent in self._sent.values() if not sent.end.done()]
        started = [sent.attempt for sent in unended if sent.has_started]
        if started and exit_reason is not None:
            self._deaths.add(started, exit_reason)
        for sent in unended:
            if not sent.has_started:
                reply = Reply(RETURNED)
            elif exit_reason is None:
                reply = pack_error(ProcessDied("the worker has ended the handler's process"))
            else:
                row = sent.attempt.row
                is_broken = self._deaths.is_broken(row.kind)
                ending = crash_in_process(row, exit_reason, len(started), is_kind_broken=is_broken)
                reply = Reply(ending)
            sent.end.set_result(reply)

    def _received(self, message: Any) -> None:
        match message:
            case None:
                self._timer.cancel()
                if self.problem is not None:
                    log.error("the process for a crashing kind failed", exc_info=self.problem)
                self._end_attempts(self._crash)
            case "call", question, number, name, args:
                if (sent := self._sent.get(number)) is not None:
                    call = asyncio.create_task(self._call(sent.attempt, question, name, args))
                    sent.calls = [task for task in (*sent.calls, call) if not task.done()]
            case ("alive",) if self._sent:
                self._restart_timer()
            case _, number, *_ if number not in self._sent:
                pass
            case "started", number:
                self._sent[number].has_started = True
            case "reports", number, Reports() as reports:
                self._sent[number].attempt.apply_reports(reports)
            case "timeout", number, error, busy_s:
                self._sent[number].attempt.end_at_timeout(error, busy_s)
            case "secrets", number, of_steps:
                self._sent[number].attempt.secrets().of_steps = of_steps
            case "ended", number, Reports() as reports, reply:
                self._sent[number].attempt.apply_reports(reports)
                self._deaths.clear(self._sent[number].attempt.row.kind)
                self._sent[number].end.set_result(reply)

    async def _call(self, attempt: Attempt, call: int, name: str, args: Sequence[object]) -> None:
        if name == "flush":
            method: Callable[..., Any] = attempt.flush
        elif name in ("register", "wait"):
            method = partial(getattr(attempt.ledger.callbacks, name), attempt)
        else:
            method = getattr(attempt.ledger.journals, name)
        self.send("reply", call, await reply_of(method, args, {}))
