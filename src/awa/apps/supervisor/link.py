"""The connection between a worker process and its supervisor, as the worker process sees it.

It runs in a thread, so that it also works while the event loop is blocked. If the supervisor dies,
the worker shuts down gracefully, unless the supervisor's whole process group was killed.
"""

import atexit
import faulthandler
import io
import json
import os
import signal
import socket
import sys
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass
from multiprocessing import current_process
from typing import Any, Final

from awa.apps.supervisor import groups
from awa.apps.supervisor.terminal import keep_input_from_programs
from awa.apps.worker.attempts.starts import StartPage
from awa.core.log_writer import never_stalling
from awa.core.logs import Log

# The supervisor sets this variable for its worker processes only.
CONFIG_VARIABLE: Final = "AWA_WORKER_PROCESS"
# A worker process that doesn't end this long after the shutdown timeout is killed. Together with
# the default timeout, this is less than the 30 s that Kubernetes waits.
KILL_AFTER_S: Final = 4.0
# The number of the process that runs maintenance and no handlers.
MAINTENANCE: Final = 0
# The number of a process that only sends the heartbeats of silent processes.
STAND_IN: Final = -1
# Without a maintenance process, one worker process leads, and another takes over if it dies.
MAINTAINING_WORKERS: Final = 2

log = Log("awa.supervisor")


@dataclass(frozen=True, slots=True)
class ProcessConfig:
    """The settings that a supervisor passes to one worker process."""

    socket_fd: int
    number: int
    """1 for the first worker process, `MAINTENANCE` or `STAND_IN`."""
    processes: int
    announce: bool
    """Print what the worker does. Only the first process that starts does so."""
    health_url: str | None = None
    """Where the supervisor serves health checks."""
    maintenance_apart: bool = False
    """Maintenance has a process of its own."""
    starts_fd: int | None = None
    """The memory in which the process notes the attempts that have started."""
    witness_fd: int = -1
    """The socket to the witness of the supervisor's process group."""

    def roles(self, roles: Sequence[str]) -> list[str]:
        """Return which of the command's roles this process has."""
        if self.number == MAINTENANCE:
            return ["maintenance"]
        if "worker" in roles and (self.maintenance_apart or self.number > MAINTAINING_WORKERS):
            return ["worker"]
        return list(roles)

    def to_environment(self) -> dict[str, str]:
        """Return the environment variable for the worker process."""
        return {CONFIG_VARIABLE: json.dumps(asdict(self))}


class SupervisorLink:
    """Replies to the supervisor's requests, and reports when the worker starts and ends."""

    def __init__(self, config: ProcessConfig) -> None:
        self.config = config
        self._socket = socket.socket(fileno=config.socket_fd)
        self._socket.set_inheritable(False)
        self._witness = socket.socket(fileno=config.witness_fd)
        self._witness.set_inheritable(False)
        self._is_orphaned = False
        os.setsid()
        keep_input_from_programs(self._witness)
        atexit.register(self._end_programs)  # it runs after the handlers of the application
        if config.starts_fd is not None:
            StartPage.of_process = StartPage(config.starts_fd)
            os.close(config.starts_fd)
        self._sending = threading.Lock()
        self._replies: dict[str, Callable[..., Any]] = {"ping": lambda: True}
        self._shutdown_timeout_s = 0.0
        if config.processes > 1:  # for the log
            is_worker = config.number != MAINTENANCE
            current_process().name = f"worker-{config.number}" if is_worker else "maintenance"
        if isinstance(sys.stdout, io.TextIOWrapper):
            sys.stdout.reconfigure(line_buffering=True)  # so that a handler's print shows at once
        faulthandler.enable()  # prints the stack after a segmentation fault
        os.register_at_fork(after_in_child=_reset_signals)
        _leave_ctrl_c_to_the_supervisor()
        threading.Thread(target=self._serve, name="awa-supervisor", daemon=True).start()

    @classmethod
    def from_environment(cls) -> SupervisorLink | None:
        """Return the connection to the supervisor, or None if there is none.

        Removes the variable, because programs that a handler starts have no supervisor.
        """
        config = os.environ.pop(CONFIG_VARIABLE, None)
        return None if config is None else cls(ProcessConfig(**json.loads(config)))

    def started(self, shutdown_timeout_s: float, replies: Mapping[str, Callable[..., Any]]) -> None:
        """Report that the worker runs. `replies` are called in this connection's thread."""
        self._shutdown_timeout_s = shutdown_timeout_s
        self._replies.update(replies)
        self.send("started", {"shutdown_timeout_s": shutdown_timeout_s})

    def send(self, name: str, value: Any) -> None:
        """Send a message. Does nothing if the supervisor has died."""
        message = json.dumps({"name": name, "value": value}, default=str).encode()
        with self._sending, suppress(OSError):
            self._socket.sendall(message + b"\n")

    def _serve(self) -> None:
        with suppress(OSError), self._socket.makefile("r") as requests:
            for request in requests:
                # A thread for each request, because reading the database may take seconds.
                threading.Thread(target=self._reply, args=(request.strip(),), daemon=True).start()
        self._shut_down()

    @never_stalling()
    def _reply(self, request: str) -> None:
        name, _, arguments = request.partition(" ")
        reply = self._replies.get(name)
        try:
            self.send(name, None if reply is None else reply(*json.loads(arguments or "[]")))
        except Exception:
            # The connection must survive, because it reports the death of the supervisor.
            log.exception("the request %r of the supervisor failed", name)
            self.send(name, None)

    @never_stalling()
    def _shut_down(self) -> None:
        """Shut down, because the supervisor has died."""
        self._is_orphaned = True
        if groups.has_ended(self._witness):
            os.killpg(os.getpid(), signal.SIGKILL)
        if self.config.number != MAINTENANCE:
            log.error("the supervisor of this worker has died, shutting down")
        os.kill(os.getpid(), signal.SIGTERM)
        time.sleep(self._shutdown_timeout_s + KILL_AFTER_S)
        log.error("the worker didn't shut down in time, ending at once")
        groups.end_group_later(os.getpid())
        os.kill(os.getpid(), signal.SIGKILL)

    def _end_programs(self) -> None:
        """End the programs of unfinished attempts, if the supervisor can't do that any more."""
        page = StartPage.of_process
        if self._is_orphaned and page is not None and page.has_unfinished():
            groups.end_group_later(os.getpid())


def _reset_signals() -> None:
    """Keep a process that a handler forks from passing its SIGTERM on to the worker."""
    signal.set_wakeup_fd(-1)
    signal.signal(signal.SIGTERM, signal.SIG_DFL)


def _leave_ctrl_c_to_the_supervisor() -> None:
    """Ignore SIGINT, which a service manager may send to all processes. The supervisor acts on it.

    A no-op signal handler affects only this process, whereas SIG_IGN would be inherited by a
    handler's programs.
    """
    signal.signal(signal.SIGINT, lambda *_: None)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGINT})
