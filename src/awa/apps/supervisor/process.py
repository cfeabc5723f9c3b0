"""One worker process, as its supervisor sees it."""

import asyncio
import json
import os
import signal
import socket
from collections.abc import Container, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from time import monotonic
from typing import IO, Any, Final
from uuid import UUID

from pydantic import TypeAdapter

from awa.apps.supervisor.forks import Fork, start_process
from awa.apps.supervisor.groups import witness
from awa.apps.supervisor.link import KILL_AFTER_S, MAINTENANCE, ProcessConfig
from awa.apps.worker.attempts.starts import has_unfinished, new_file, read_runtimes, read_starts
from awa.apps.worker.processes.keeper import end_group
from awa.apps.worker.support.status import WorkerStatus
from awa.core.errors import DatabaseError, SchemaNotMigrated
from awa.core.support.waiting import in_daemon_thread
from awa.core.telemetry.metrics import Family
from awa.core.units.formatting import describe_exit

MESSAGE_MAX_BYTES: Final = 64 * 1024 * 1024
LAST_MESSAGES_S: Final = 1.0
REPLY_TIMEOUT_S: Final = 2.0
# A process that is about to be killed has this long to report its running jobs.
LAST_REPLY_S: Final = 0.5
DATABASE_ERRORS: Final = (DatabaseError.code, SchemaNotMigrated.code)
ONE_PORT_HINT: Final = (
    "only one process can open a port; for metrics, use awa.metrics_registry and --health-port"
)

_STATUS: Final = TypeAdapter(WorkerStatus)


class WorkerProcess:
    """A worker process, and the latest message of each name that it sent."""

    def __init__(
        self,
        config: ProcessConfig,
        process: asyncio.subprocess.Process | Fork,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
        starts_file: IO[bytes],
    ) -> None:
        self.number = config.number
        self.announces = config.announce
        self.pid = process.pid
        self.began_s = self.responded_s = monotonic()
        self.killed = False
        self.received: dict[str, Any] = {}
        self.starts: dict[UUID, list[int]] = {}
        """After its end: the runtimes that it has left behind, and their started attempts."""
        self.replacement_waits: str | None = None
        """The reason why it can't be replaced yet, as a predicate."""
        self.is_stalled = False
        """It claims no jobs during that wait."""
        self._starts_file = starts_file
        self._process = process
        self._reader = reader
        self._writer = writer
        self._expected: dict[str, asyncio.Future[Any]] = {}
        self._reading = asyncio.create_task(self._read())
        self.exited: asyncio.Task[int] = asyncio.create_task(self._exit())

    @classmethod
    async def launch(cls, command: Sequence[str], config: ProcessConfig) -> WorkerProcess:
        """Start a process. Sets the file descriptors of `config`."""
        ours, theirs = socket.socketpair()
        reader, writer = await asyncio.open_connection(sock=ours, limit=MESSAGE_MAX_BYTES)
        starts = new_file()
        with theirs, _ctrl_c_blocked():
            fds = theirs.fileno(), starts.fileno(), witness().fileno()
            config = replace(config, socket_fd=fds[0], starts_fd=fds[1], witness_fd=fds[2])
            environment = {**os.environ, **config.to_environment()}
            try:
                process = await start_process(*command, env=environment, pass_fds=fds)
            except OSError:
                writer.close()
                starts.close()
                raise
        return cls(config, process, reader, writer, starts)

    def __str__(self) -> str:
        name = "the maintenance process" if self.is_maintenance else f"worker process {self.number}"
        return f"{name} (pid {self.pid})"

    @property
    def is_maintenance(self) -> bool:
        """Return whether this is the process without handlers."""
        return self.number == MAINTENANCE

    @property
    def is_working(self) -> bool:
        """Return whether the worker has started and hasn't ended."""
        return "started" in self.received and not self.exited.done()

    @property
    def is_starting(self) -> bool:
        """Return whether the worker hasn't started yet."""
        return "started" not in self.received and not self.exited.done()

    @property
    def failed_on_database(self) -> bool:
        """Return whether it has ended because of the database, which no restart can repair."""
        return self.received.get("failed", {}).get("code") in DATABASE_ERRORS

    @property
    def exit_reason(self) -> str:
        """Why the process has ended, as a predicate."""
        if self.killed:
            return "was killed"
        if failed := self.received.get("failed"):
            hint = f" ({ONE_PORT_HINT})" if "port_taken" in self.received else ""
            return f"failed: {failed['message'].removesuffix('.')}{hint}"
        return describe_exit(self.exited.result())

    @property
    def started_jobs(self) -> int:
        """The number of jobs that were running when the process ended."""
        return sum(map(len, self.starts.values()))

    @property
    def handed_back(self) -> int:
        """The number of unfinished jobs that the process requeued during its shutdown."""
        return sum(self.received.get(name) or 0 for name in ("handed_back", "stopped"))

    @property
    def metrics(self) -> list[Family]:
        """The latest metrics that the process has sent."""
        return [Family(*family) for family in self.received.get("metrics") or ()]

    @property
    def silent_s(self) -> float:
        """The time since the latest message."""
        return monotonic() - self.responded_s

    def runtimes(self) -> list[UUID]:
        """Return the runtimes of the process while it lives."""
        return [] if self._starts_file.closed else read_runtimes(self._starts_file)

    async def start(self, timeout_s: float | None = None) -> bool:
        """Wait until the worker runs. Returns False if the process or the time ended instead."""
        if "started" not in self.received:
            await self._wait_for("started", timeout_s)
        return self.is_working

    async def wait_for_limit(self, timeout_s: float) -> None:
        """Wait until the process reaches a limit of its lifetime, or ends."""
        await self._wait_for("limit", timeout_s)

    async def request(self, name: str, timeout_s: float, *arguments: object) -> Any:
        """Request a value. Returns None if the process doesn't reply in time."""
        if name not in self._expected:
            self._writer.write(f"{name} {json.dumps(arguments)}\n".encode())
        return await self._wait_for(name, timeout_s)

    async def status(self, timeout_s: float = REPLY_TIMEOUT_S) -> WorkerStatus | None:
        """Return what the worker is doing, or None if it isn't running or doesn't reply."""
        reply = await self.request("status", timeout_s) if self.is_working else None
        return None if reply is None else _STATUS.validate_python(reply)

    async def note_wait(self, reason: str | None, *, claims: bool = True) -> None:
        """Record why the process can't be replaced yet. It passes the reason on to `awa doctor`."""
        self.is_stalled = not claims
        if reason != self.replacement_waits:
            self.replacement_waits = reason
            await self.request("replacement_waits", REPLY_TIMEOUT_S, reason)

    def terminate(self) -> None:
        """Tell the worker to shut down gracefully."""
        with suppress(ProcessLookupError):
            self._process.terminate()

    def kill(self) -> None:
        """End the process at once."""
        self.killed = True
        with suppress(ProcessLookupError):
            self._process.kill()

    def has_unfinished(self) -> bool:
        """Return whether the process has reported an attempt that can run again if it ends."""
        if self._starts_file.closed:
            return False
        # A handler that outlives its attempt has no cell. After a shutdown, no runtime is left.
        status = self.received.get("status") if self.runtimes() else None
        has_threads = bool(status and (status["busy"] or status["abandoned"]))
        return has_threads or has_unfinished(self._starts_file.fileno())

    async def groups(self) -> list[int]:
        """Return the process groups of the process and of its pool."""
        pool = await self.request("pool_pids", LAST_REPLY_S) if self.is_working else None
        return [self.pid, *(pool or ())]

    async def running_jobs(self) -> int | None:
        """Return how many jobs are running, or None if the process doesn't reply at once."""
        if "started" not in self.received or self.handed_back:
            return 0
        status = await self.status(LAST_REPLY_S)
        return None if status is None else status.running

    async def shut_down(self) -> bool:
        """Shut down gracefully. Returns False if the process doesn't end in time."""
        self.terminate()
        timeout_s = self.received.get("started", {}).get("shutdown_timeout_s", 0.0)
        until_s = monotonic() + timeout_s + KILL_AFTER_S - LAST_REPLY_S
        # A process whose event loop is blocked can't handle the signal, but replies to requests.
        if self.is_working:
            await self.request("stopping", 0.0)
        await asyncio.wait((self.exited,), timeout=until_s - REPLY_TIMEOUT_S - monotonic())
        if self.is_working:
            await self.request("handed_back", 0.0)
        await asyncio.wait((self.exited,), timeout=until_s - monotonic())
        return self.exited.done()

    async def _wait_for(self, name: str, timeout_s: float | None) -> Any:
        message = self._expected.setdefault(name, asyncio.get_running_loop().create_future())
        await asyncio.wait(
            (message, self.exited), timeout=timeout_s, return_when=asyncio.FIRST_COMPLETED
        )
        return message.result() if message.done() else None

    async def _exit(self) -> int:
        with self._starts_file as file:
            code = await self._process.wait()
            self.starts = read_starts(file)
            if self.has_unfinished():
                await in_daemon_thread(end_group, self.pid)
        # The last messages may still be unread. A daemon that a handler has forked may keep the
        # connection open.
        await asyncio.wait((self._reading,), timeout=LAST_MESSAGES_S)
        self._reading.cancel()
        self._writer.close()
        return code

    async def _read(self) -> None:
        with suppress(OSError):
            while line := await self._reader.readline():
                self.responded_s = monotonic()
                message = json.loads(line)
                name = message["name"]
                value = message["value"]
                self.received[name] = value
                if (expected := self._expected.pop(name, None)) is not None:
                    expected.set_result(value)


def reap_orphans(workers: Container[int]) -> None:
    """Remove the ended children of this process, except workers, whose exit codes asyncio reads.

    The first process of a container inherits the programs that handlers leave behind.
    """
    with suppress(ChildProcessError):
        while ended := os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT):
            if ended.si_pid in workers:
                return
            os.waitpid(ended.si_pid, 0)


@contextmanager
def _ctrl_c_blocked() -> Iterator[None]:
    """Start a process that ignores Ctrl-C until it has a handler for it."""
    before = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT})
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)
