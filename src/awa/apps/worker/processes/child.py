"""A process of the pool: it imports handlers and runs them in its main thread.

The methods of the job run in the worker, so this process needs no database connection.
"""

import asyncio
import os
import signal
import sys
import threading
import time
from collections.abc import Awaitable, Callable, Mapping
from contextlib import AbstractContextManager, ExitStack, nullcontext
from contextvars import copy_context
from functools import partial
from multiprocessing import spawn
from queue import SimpleQueue
from types import FrameType
from typing import Any, NamedTuple, Unpack
from uuid import UUID

from awa.apps.worker.attempts.follow_ups import make_follow_up
from awa.apps.worker.attempts.return_values import encode_returned
from awa.apps.worker.attempts.stacks import stack_of_thread
from awa.apps.worker.processes.channel import (
    SYNC_INTERVAL_S,
    Parent,
)
from awa.apps.worker.processes.replies import Reply, pack_error, unpack
from awa.apps.worker.running.flask_contexts import own_flask_context
from awa.apps.worker.running.lifespans import in_this_thread
from awa.apps.worker.running.sqlalchemy_cursors import ENGINE_MODULE, watch_engines
from awa.apps.worker.running.sqlalchemy_sessions import (
    ORM_MODULE,
    SessionScope,
    ThreadSessions,
    watch_sessions,
)
from awa.apps.worker.running.thread_calls import watch_threads
from awa.apps.worker.support.exceptions import is_port_taken
from awa.apps.worker.support.frameworks import prepare_frameworks
from awa.core import json
from awa.core.arguments.signature import Signature
from awa.core.callback import CallbackToken
from awa.core.errors import Conflict, deleted_directory, text_of
from awa.core.interpreter.cycles import frames_of, free_unused
from awa.core.job import CURRENT_JOB, Job
from awa.core.options import JobOptions, check_metadata
from awa.core.outcome import Outcome, checked_progress
from awa.core.query.redaction.job_secrets import JobSecrets
from awa.core.support import waiting
from awa.core.tasks.origin import Address
from awa.core.tasks.prepare import Call, Draftable
from awa.core.tasks.scopes import application_code
from awa.core.tasks.task import ProcessContext, Task, Tasks, call_through
from awa.core.telemetry.job_logs import watch_logs

_importing = threading.Event()


class Source(NamedTuple):
    """Where a process finds the handler of a kind. `main` describes the script that defines it."""

    kind: str
    address: Address
    is_function_task: bool
    main: dict[str, Any]
    setup: list[Callable[[], object]]
    contexts: list[ProcessContext]
    lifespans: list[Address]
    middleware: list[Address]

    @classmethod
    def of(cls, task: Task[Any], tasks: Tasks, *, is_first: bool) -> Source:
        """Return the source of a task's function. The first one also prepares the process."""
        assert task.origin is not None
        address = task.origin.address()
        script = sys.modules["__main__"]
        # Celery's tasks have async handlers, which use the pool through a task of their own.
        is_sync = not task.is_async and any(known.kind == task.kind for known in tasks)
        middleware = [origin.address() for origin in tasks.sync_middleware if is_sync]
        lifespans = [origin.address() for origin in tasks.lifespans if is_first]
        main: dict[str, Any] = {"sys_argv": sys.argv}
        needs_script = "__main__" in map(Address.module, (address, *middleware, *lifespans))
        if needs_script and script.__spec__ is not None:
            main["init_main_from_name"] = script.__spec__.name
        elif needs_script:
            main["init_main_from_path"] = script.__file__
        setup = tasks.process_setup if is_first else []
        contexts = tasks.process_contexts
        is_function = task.signature is not None
        return cls(task.kind, address, is_function, main, setup, contexts, lifespans, middleware)


class Verbatim(NamedTuple):
    """A handler's value that reaches the worker as it is. `is_last` retires the process."""

    value: Any
    is_last: bool = False


def refuse_while_importing() -> None:
    """Raise Conflict if importing a handler starts a worker, which would start more processes."""
    if _importing.is_set():
        raise Conflict(
            'the module of a task with executor="process" starts a worker when it is imported',
            hint='move that code below `if __name__ == "__main__":`',
        )


def serve(socket_fd: int, as_job: Callable[[], AbstractContextManager[None]]) -> None:
    """Serve the worker until it disconnects. The keeper calls this."""
    link = _Link(socket_fd)
    waiting.observers.append(link.report_wait)
    os.register_at_fork(after_in_child=waiting.observers.clear)
    watch_logs(link)
    handlers: dict[str, Callable[[Job[Any]], Any]] = {}
    with asyncio.Runner() as runner, ExitStack() as opened:
        while (work := link.work.get()) is not None:
            frames: list[FrameType] = []
            # The exception is caught inside, because `contextlib` fails on a frozen dataclass.
            with nullcontext() if isinstance(work, tuple) else as_job():
                try:
                    if isinstance(work, tuple):
                        source = work[1]
                        handlers[source.kind] = _load(source, runner, opened)
                        reply = Reply(os.getpid())
                    else:
                        reply = Reply(copy_context().run(handlers[work.kind], work))
                except BaseException as problem:
                    reply = pack_error(_explained(problem) if isinstance(work, tuple) else problem)
                    frames = frames_of(problem)
                free_unused(frames)  # now, or the cleanup would use up the next job's timeout
            sys.stdout.flush()
            if isinstance(work, tuple):
                link.send("reply", work[0], reply)
            else:
                link.end(reply)
            del work, reply  # an idle process must not keep the last job in memory


def _load(source: Source, runner: asyncio.Runner, opened: ExitStack) -> Callable[[Job[Any]], Any]:
    _importing.set()
    try:
        spawn.prepare(source.main)
        for step in source.setup:
            step()
        function = source.address.find()
        lifespans = [address.find() for address in source.lifespans]
        middleware = [address.find() for address in source.middleware]
    finally:
        _importing.clear()
    with ExitStack() as opening:
        for lifespan in lifespans:
            opening.enter_context(in_this_thread(lifespan, runner))
        opened.push(opening.pop_all())
    signature = Signature(function) if source.is_function_task else None
    handler = partial(call_through, middleware, function if signature is None else signature.call)
    return partial(_run, handler, signature, source.contexts, runner)


def _explained(problem: BaseException) -> BaseException:
    """Add the next step to the error of an import or a lifespan that can't work here."""
    if isinstance(problem, ImportError | FileNotFoundError) and (advice := deleted_directory()):
        return ImportError(f"a process of the pool can't load the application: {advice}")
    if not is_port_taken(problem):
        return problem
    explained = Conflict(
        "a process of the pool can't load the application, because that opens a port which is "
        f"already in use: {text_of(problem)}",
        hint="catch the OSError where the port is opened; for metrics, use awa.metrics_registry "
        "and --health-port instead",
    )
    explained.__cause__ = problem
    return explained


def _run(
    handler: Callable[[Job[Any]], Any],
    signature: Signature | None,
    contexts: list[ProcessContext],
    runner: asyncio.Runner,
    job: Job[Any],
) -> object:
    CURRENT_JOB.set(job)
    prepare_frameworks()
    if ENGINE_MODULE in sys.modules:
        watch_engines()
    if ORM_MODULE in sys.modules:
        watch_sessions()
    with application_code(), ExitStack() as stack:
        if job.kind != "celery":  # its tasks share the state of their process, as in Celery
            stack.enter_context(SessionScope())
            stack.enter_context(ThreadSessions())
            stack.enter_context(own_flask_context())
        for context in contexts:
            stack.enter_context(context(job))
        value = handler(job)
        if isinstance(value, Awaitable):
            value = runner.run(_awaited(value), context=copy_context())
        if isinstance(value, BaseException) and not isinstance(value, Outcome):
            raise value
    return value if isinstance(value, Verbatim | Outcome) else _encoded(value, signature, job)


def _encoded(value: object, signature: Signature | None, job: Job[Any]) -> object:
    """Convert a result to JSON here, so that an oversized result never reaches the worker."""
    encoded = encode_returned(value, signature, job.metadata)
    return json.loads(encoded.text) if encoded.writes is None else encoded


async def _awaited(value: Awaitable[object]) -> object:
    watch_threads(asyncio.get_running_loop())
    async with SessionScope(is_part=True, may_continue=True):
        return await value


class _Link(Parent):
    """The channel to the worker, with the job that is running."""

    def __init__(self, socket_fd: int) -> None:
        super().__init__(socket_fd)
        self.work: SimpleQueue[tuple[int, Source] | Job[Any] | None] = SimpleQueue()
        self.job: _ProcessJob | None = None
        self.cancelled = self.stopping = False
        self._progress: dict[str, Any] | None = None  # not sent yet
        self._reported_s = 0.0
        self._keeper_pid = os.getppid()
        self.listen(self._received)

    def running_secrets(self) -> list[JobSecrets]:
        return [] if (job := self.job) is None else [job._secrets()]

    def call(self, name: str, /, *args: object, **kwargs: object) -> Any:
        """Call a method of the job in the worker."""
        return unpack(self.ask("call", name, args, kwargs).result())

    def send(self, *message: object) -> None:
        with self._sending:
            self._send_progress()
            super().send(*message)

    def end(self, reply: Reply) -> None:
        """Send the last message about a job, also if its threads are still running."""
        with self._sending:
            self.job = None
            self.send("ended", reply)

    def report(self, progress: dict[str, Any]) -> None:
        """Send the progress now or soon. A tight loop must not flood the worker."""
        with self._sending:
            pending, self._progress = self._progress, progress
            if time.monotonic() - self._reported_s >= SYNC_INTERVAL_S:
                self._send_progress()
            elif pending is None:
                threading.Timer(SYNC_INTERVAL_S, self._send_progress).start()

    def report_wait(self, job_id: int, begins: bool) -> None:
        """Tell the pool that the handler begins or ceases to wait for another job."""
        with self._sending:
            if self.job is not None and self.job.id != job_id:
                self.send("waits", job_id, begins)

    def _send_progress(self) -> None:
        with self._sending:
            if self._progress is not None:
                super().send("progress", self._progress)
                self._progress = None
                self._reported_s = time.monotonic()

    def _received(self, message: Any) -> None:
        match message:
            case "load", question, source:
                self.work.put((question, source))
            case "run", fields, secrets:
                self.cancelled = self.stopping = False
                self.job = _ProcessJob(self, fields, secrets)
                self.work.put(self.job)
            case "stop", cancelled, stopping:
                self.cancelled = cancelled
                self.stopping = stopping
            case "stack", question:
                self.send("reply", question, stack_of_thread(threading.main_thread().ident or 0))
            case None:
                if self.job is not None:  # a living keeper ends the job's programs
                    has_keeper = os.getppid() == self._keeper_pid
                    os.kill(os.getpid() if has_keeper else 0, signal.SIGKILL)
                self.work.put(None)


class _ProcessJob(Job[Any]):
    """The job that a handler in this process receives."""

    _link: _Link
    _hidden: JobSecrets

    def __init__(self, link: _Link, fields: dict[str, Any], secrets: JobSecrets) -> None:
        super().__init__(**fields)
        object.__setattr__(self, "_link", link)
        object.__setattr__(self, "_hidden", secrets)

    def _secrets(self) -> JobSecrets:
        return self._hidden

    @property
    def _worker(self) -> _Link:
        if self._link.job is not self:  # a thread has outlived its handler
            raise self._not_running()
        return self._link

    def is_cancelled(self) -> bool:
        return self._worker.cancelled

    def should_stop(self) -> bool:
        return self._worker.stopping

    def set_progress(self, percent: float, message: str | None = None) -> None:
        progress = checked_progress(percent, message)
        self._worker.report(progress)
        object.__setattr__(self, "progress", progress)

    def update_metadata(self, changes: Mapping[str, Any]) -> None:
        plain = check_metadata(changes)
        self._worker.call("update_metadata", plain)
        self.metadata.update(plain)

    def follow_up(self, args: object, **options: Unpack[JobOptions]) -> None:
        if isinstance(args, Call | Draftable):  # they contain their task, which can't be pickled
            self._worker.send("follow_up", make_follow_up(args, options, Tasks()))
        else:
            self._worker.call("follow_up", args, **options)

    def flush_progress_sync(self) -> None:
        self._worker.call("flush_progress")

    def register_callback_sync(self, **options: float) -> CallbackToken:
        token: CallbackToken = self._worker.call("register_callback", **options)
        return token

    def wait_for_callback_sync(self, token: str | UUID) -> Any:
        return self._worker.call("wait_for_callback", token)

    async def flush_progress(self) -> None:
        self.flush_progress_sync()

    async def register_callback(self, **options: float) -> CallbackToken:
        return self.register_callback_sync(**options)

    async def wait_for_callback(self, token: str | UUID) -> Any:
        return self.wait_for_callback_sync(token)
