"""A process for the jobs of one kind. `kind.py` is the other side.

It imports the application as a worker process does, and calls middleware and handlers in the same
way, many at once. The worker keeps the attempts, and makes their calls to the database.
"""

from __future__ import annotations

import asyncio
import faulthandler
import os
import pickle
import sys
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from contextlib import AbstractContextManager, ExitStack, suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple, cast
from uuid import UUID

from awa.apps.worker.attempts.attempt import Attempt, StopReason, WorkerLedger
from awa.apps.worker.attempts.return_values import encode_returned
from awa.apps.worker.attempts.stacks import stack_of_handler
from awa.apps.worker.processes.channel import (
    SYNC_INTERVAL_S,
    Parent,
)
from awa.apps.worker.processes.kind import Application, Start
from awa.apps.worker.processes.replies import Reply, pack_error, unpack
from awa.apps.worker.running.event_loop import run_worker_loop
from awa.apps.worker.running.executors import OnLoop, call_handler
from awa.apps.worker.running.job import RunningJob
from awa.apps.worker.running.lifespans import Lifespans
from awa.apps.worker.running.thread_calls import watch_threads
from awa.apps.worker.running.workflows import journals_in
from awa.apps.worker.support.frameworks import prepare_frameworks
from awa.apps.worker.support.threads import Threads, from_thread
from awa.core.arguments.signature import Signature
from awa.core.db import run
from awa.core.db.pool import Pool, connection
from awa.core.errors import AwaError, DatabaseError
from awa.core.job import CURRENT_JOB
from awa.core.query.redaction.job_secrets import JobSecrets
from awa.core.query.redaction.masking import Mask
from awa.core.telemetry.job_logs import watch_logs

if TYPE_CHECKING:
    from awa.apps.worker.support.workflow_parts import Entry, Owner, RunnableStep


ALIVE_INTERVAL_S: Final = 1.0

type AsJob = Callable[..., AbstractContextManager[None]]


def serve(socket_fd: int, as_job: AsJob) -> None:
    """Serve the worker until it disconnects. The keeper calls this."""
    faulthandler.enable()
    link = Parent(socket_fd)
    if (message := link.receive()) is None:
        return
    _, question, load = message
    try:
        application: Application = load()
    except BaseException as problem:
        link.send("reply", question, pack_error(problem))
        return
    run_worker_loop(_Server(link, application, as_job).serve(question))


class _Running(NamedTuple):
    attempt: Attempt
    task: asyncio.Task[None]


class _Server:
    """Runs the jobs that the worker sends, each of which it identifies by a number."""

    def __init__(self, link: Parent, application: Application, as_job: AsJob) -> None:
        self.application = application
        self._as_job = as_job
        self._unfinished = ExitStack()  # while it is open, the programs end with this process
        self._has_handed_back = False
        self._link = link
        self._running: dict[int, _Running] = {}
        self._mask = Mask.of(application.settings.masked_keys)
        watch_logs(self)

    def running_secrets(self) -> list[JobSecrets]:
        return [running.attempt.secrets() for running in self._running.copy().values()]

    async def serve(self, question: int) -> None:
        """Answer the request to load, and run jobs until the worker disconnects."""
        self._threads = Threads()
        watch_threads(asyncio.get_running_loop())
        self.pools = await self.application.open_pools()
        messages: asyncio.Queue[Any] = asyncio.Queue()
        async with Lifespans(self.application.tasks):
            prepare_frameworks()
            in_loop = asyncio.get_running_loop().call_soon_threadsafe
            self._link.listen(lambda message: in_loop(messages.put_nowait, message))
            self._link.send("reply", question, Reply(os.getpid()))
            self._keep_alive()
            while (message := await messages.get()) is not None:
                await self._received(message)
            self._has_handed_back |= bool(self._running)

    async def _received(self, message: Any) -> None:
        match message:
            case "run", number, Start() as start:
                if not (self._running or self._has_handed_back):
                    self._unfinished.enter_context(self._as_job(spares_daemons=True))
                attempt = self._attempt(number, start)
                task = asyncio.create_task(self._run(number, attempt))
                self._running[number] = _Running(attempt, task)
                await asyncio.sleep(0)  # a request to stop must find the handler running
            case "stop", number, why, stopping, until_s, is_unwanted if number in self._running:
                attempt = self._running[number].attempt
                attempt.ledger.stopping = stopping
                attempt.ledger.steps_until_s = until_s
                attempt.note_workflow(is_cancelled=is_unwanted)
                if why is not None and attempt.why is None:
                    is_urgent = why in (StopReason.SHUTDOWN, StopReason.DEADLINE)
                    attempt.stop(why, 0 if is_urgent else self.application.settings.cancel_grace_s)
            case "stack", question, number:
                running = self._running.get(number)
                stack = await stack_of_handler(running.attempt if running else None)
                self._link.send("reply", question, stack)

    def _attempt(self, number: int, start: Start) -> Attempt:
        worker = _Worker(self, partial(self._call, number))
        ledger = WorkerLedger(start.runtime_id, start.row.claimed_at, worker.flush, worker)
        ledger.mask = self._mask
        ledger.on_timeout = lambda _, *error: self._link.send("timeout", number, *error)
        ledger.journals = cast("Any", worker)
        attempt = Attempt(start.row, ledger, start.claimed_s)
        attempt.start(self.application.tasks)
        return attempt

    async def _run(self, number: int, attempt: Attempt) -> None:
        self._link.send("started", number)
        self._keep_reporting(number)
        tasks = self.application.tasks
        reply: Reply | None
        try:
            task = tasks.need(attempt.row.kind)
            job = RunningJob(attempt, attempt.read_args(task))
            CURRENT_JOB.set(job)
            on_loop = OnLoop(asyncio.current_task())
            result = await call_handler(attempt, task, job, on_loop, self._threads)
            reply = _pack_result(result, task.signature, attempt)
        except BaseException as problem:
            attempt.free_variables(problem)
            reply = None if isinstance(problem, asyncio.CancelledError) else pack_error(problem)
        attempt.run_in(None)
        # Like a runner, keep the slot of a stopped attempt while a thread still works for it.
        while attempt.why is not None and attempt.calling_thread() is not None:  # noqa: ASYNC110
            await asyncio.sleep(SYNC_INTERVAL_S)
        sys.stdout.flush()
        del self._running[number]
        self._has_handed_back |= attempt.why is StopReason.SHUTDOWN
        if not (self._running or self._has_handed_back):
            self._unfinished.close()
        if of_steps := attempt.secrets().of_steps:
            self._link.send("secrets", number, of_steps)
        self._link.send("ended", number, attempt.take_reports(), reply)
        del reply  # an exception's traceback refers to this frame

    def _keep_alive(self) -> None:
        self._link.send("alive")
        asyncio.get_running_loop().call_later(ALIVE_INTERVAL_S, self._keep_alive)

    def _keep_reporting(self, number: int) -> None:
        if number in self._running:
            self._report(number)
            asyncio.get_running_loop().call_later(SYNC_INTERVAL_S, self._keep_reporting, number)

    def _report(self, number: int) -> None:
        attempt = self._running[number].attempt
        if attempt.unsaved or attempt.unsaved_changes:
            self._link.send("reports", number, attempt.take_reports())

    async def _call(self, number: int, name: str, *args: object) -> Any:
        """Call a method of the attempt's callbacks or journal in the worker."""
        if number not in self._running:  # a task or thread has outlived its handler
            raise AwaError("this attempt has already ended")
        self._report(number)
        return unpack(await asyncio.wrap_future(self._link.ask("call", number, name, args)))


def _pack_result(result: object, signature: Signature | None, attempt: Attempt) -> Reply:
    """Return a handler's result with its classes if possible, because workflows keep them."""
    if isinstance(result, BaseException):
        return pack_error(result)
    with suppress(Exception):
        pickle.loads(pickle.dumps(result))
        return Reply(result)
    return Reply(encode_returned(result, signature, attempt.row.metadata))


class _Worker:
    """The worker's callbacks and journals, as one attempt in this process sees them."""

    now = None
    verifies = ends_children = False

    def __init__(self, server: _Server, call: Callable[..., Awaitable[Any]]) -> None:
        self._server = server
        self._call = call
        self._loop = asyncio.get_running_loop()
        self.load = partial(call, "load")
        self.record = partial(call, "record")
        self.poll_signals = partial(call, "poll_signals")
        self.remove = partial(call, "remove")
        self.ended_at = partial(call, "ended_at")

    async def flush(self, attempt: Attempt) -> None:
        await self._call("flush")

    async def register(self, attempt: Attempt, timeout_seconds: float) -> Any:
        return await self._call("register", timeout_seconds)

    async def wait(self, attempt: Attempt, callback: object) -> Any:
        return await self._call("wait", callback)

    def from_thread[T](self, coroutine: Coroutine[Any, Any, T]) -> T:
        return from_thread(self._loop, coroutine)

    def continues_at_once(self) -> bool:
        return False

    def run(
        self, owner: Owner, entry: Entry, step: RunnableStep, call: Callable[..., Awaitable[None]]
    ) -> Awaitable[int | None]:
        return self._in_transaction(owner, entry, step, call) if step.takes_transaction else call()

    async def _in_transaction(
        self, owner: Owner, entry: Entry, step: RunnableStep, call: Callable[..., Awaitable[None]]
    ) -> int | None:
        """Run a step on a connection of this process, because its code uses the connection."""
        pool = await _pool_of(owner.runtime_id, self._server.pools)
        return await journals_in(pool, self._server.application.tasks).run(owner, entry, step, call)


async def _pool_of(runtime_id: UUID, pools: Sequence[Pool]) -> Pool:
    """Return the pool of the database in which a runtime is registered."""
    if len(pools) == 1:
        return pools[0]
    problem: AwaError = DatabaseError("no database of the fleet knows this worker")
    for pool in pools:
        try:
            async with connection(pool) as conn:
                if await run.value(conn, "worker/has_runtime", {"id": runtime_id}):
                    return pool
        except AwaError as unreachable:
            problem = unreachable
    raise problem
