"""Start the first processes of a supervisor as forks, so that they share the memory of Awa's code.

They are forked before the supervisor has threads, connections or an event loop, and wait until it
needs them. Later processes, such as replacements, start a new interpreter.
"""

import asyncio
import fcntl
import gc
import json
import os
import signal
import socket
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Final

from awa.core import lazy
from awa.core.db import catalog
from awa.core.engine.working.runtimes import installed_version
from awa.core.support.waiting import in_daemon_thread
from awa.toolkit.connector import FOR_ENQUEUES

PASSED_MAX_FILES: Final = 16


class Fork:
    """A forked process, with the methods of asyncio's processes."""

    def __init__(self, pid: int, channel: socket.socket) -> None:
        self.pid = pid
        self.channel = channel
        self._has_ended = False

    async def wait(self) -> int:
        """Wait for the end of the process, and return its exit code."""
        _, status = await in_daemon_thread(os.waitpid, self.pid, 0)
        self._has_ended = True
        return os.waitstatus_to_exitcode(status)

    def terminate(self) -> None:
        """Send SIGTERM."""
        self._signal(signal.SIGTERM)

    def kill(self) -> None:
        """Send SIGKILL."""
        self._signal(signal.SIGKILL)

    def _signal(self, number: int) -> None:
        if not self._has_ended:
            os.kill(self.pid, number)


_waiting: Final[list[Fork]] = []


def fork_ahead(count: int) -> list[str] | None:
    """Fork processes for `start_process`. Returns None in the supervisor.

    In a fork, it returns the command when that is started, with its environment and files in place.
    """
    # On macOS, system libraries may crash after a fork. A thread may hold a lock.
    if sys.platform != "linux" or _count_threads() != 1:
        return None
    _load_ahead()
    gc.freeze()  # otherwise collections write to the shared memory
    for _ in range(count):
        ours, theirs = socket.socketpair()
        before = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT})  # as in `launch`
        if not (pid := os.fork()):
            ours.close()
            while _waiting:
                _waiting.pop().channel.close()
            return _wait_for_command(theirs)
        signal.pthread_sigmask(signal.SIG_SETMASK, before)
        theirs.close()
        _waiting.append(Fork(pid, ours))
    return None


def _count_threads() -> int | None:
    """Return the number of threads, including those that Python doesn't know."""
    try:
        return len(os.listdir("/proc/self/task"))  # noqa: PTH208
    except OSError:
        return None


def _load_ahead() -> None:
    """Load what each process would otherwise load into memory of its own."""
    catalog.text("db/now")  # these read the SQL files
    catalog.text("awa.heartbeat")
    catalog.migrations()
    installed_version()
    for module in FOR_ENQUEUES:
        lazy.load(module)


async def start_process(
    *command: str, env: Mapping[str, str], pass_fds: Sequence[int]
) -> asyncio.subprocess.Process | Fork:
    """Start a command in a waiting fork, or else as `asyncio.create_subprocess_exec` does."""
    order = json.dumps({"command": command, "env": dict(env), "fds": pass_fds}).encode()
    while _waiting:
        fork = _waiting.pop(0)
        try:
            with fork.channel:
                socket.send_fds(fork.channel, [b" "], pass_fds)
                fork.channel.sendall(order)
        except ConnectionError:  # it was killed meanwhile
            with suppress(ChildProcessError):
                await fork.wait()
        else:
            return fork
    return await asyncio.create_subprocess_exec(*command, env=env, pass_fds=pass_fds)


def _wait_for_command(channel: socket.socket) -> list[str]:
    with channel, channel.makefile("rb") as rest:
        _, received, _, _ = socket.recv_fds(channel, 1, PASSED_MAX_FILES)
        if not (text := rest.read()):  # the supervisor has ended
            os._exit(0)
    order = json.loads(text)
    # The files get the numbers that they have in the supervisor, as after `exec`.
    above = max(*order["fds"], *received) + 1
    moved = [fcntl.fcntl(fd, fcntl.F_DUPFD, above) for fd in received]
    for fd in received:
        os.close(fd)
    for fd, number in zip(moved, order["fds"], strict=True):
        os.dup2(fd, number)
        os.close(fd)
    os.environ.clear()
    os.environ.update(order["env"])
    return list(order["command"])
