"""Fork a worker's pool processes, so that they inherit the application's state.

A worker has threads and connections, so it doesn't fork for each process. It forks a template once,
before it takes jobs, and the template forks the keepers of Awa's process pool.
"""

import asyncio
import logging
import os
import select
import signal
import socket
import sys
import traceback
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from itertools import count
from typing import Final, NamedTuple, NoReturn

from awa.apps.worker.processes import keeper as process_keeper
from awa.apps.worker.support.exceptions import ProcessDied
from awa.core.interpreter.process import forget_exit_handlers, run_exit_handlers
from awa.core.logs import Log

_READ_MAX_BYTES: Final = 4096

log = Log("awa.celery")


class Keeper(NamedTuple):
    """A forked keeper, with the interface of a subprocess."""

    pid: int
    stdin: asyncio.StreamWriter
    status: asyncio.StreamReader

    async def wait(self) -> int:
        """Return the exit code, which is lost if the template has died."""
        try:
            return int(await self.status.readline())
        except ValueError, ConnectionError:
            return -signal.SIGKILL
        finally:
            self.stdin.close()


class Template:
    """The process that forks keepers. Each calls `on_fork` with the lowest unused index."""

    def __init__(self, on_fork: Callable[[int], object]) -> None:
        self._on_fork = on_fork
        self._renewing = asyncio.Lock()
        self._fork()

    def _fork(self) -> None:
        self._requests, child_end = socket.socketpair()
        _flush()
        with child_end:
            self._pid = os.fork()
            if not self._pid:
                self._requests.close()
                _run_and_exit(partial(_serve, child_end, self._on_fork))

    async def start_keeper(self, connection: socket.socket) -> Keeper:
        """Start a keeper whose process serves this connection. Raises ProcessDied."""
        parent_end, child_end = socket.socketpair()
        with child_end:
            reader, writer = await asyncio.open_connection(sock=parent_end)
            try:
                await self._request([connection.fileno(), child_end.fileno()])
                child_end.close()
                if not (pid := await reader.readline()):
                    raise ProcessDied("the worker can't fork a process")
            except BaseException:
                writer.close()
                raise
        return Keeper(int(pid), writer, reader)

    async def _request(self, descriptors: list[int]) -> None:
        async with self._renewing:
            try:
                socket.send_fds(self._requests, [b"k"], descriptors)
            except ConnectionError:
                log.warning("the process that forks the pool has died, and is replaced")
                self.close()
                await asyncio.to_thread(self._fork)
                socket.send_fds(self._requests, [b"k"], descriptors)

    def close(self) -> None:
        """End the template."""
        with suppress(OSError), self._requests:
            self._requests.shutdown(socket.SHUT_RDWR)  # other forks may have the socket too
        with suppress(ChildProcessError):
            os.waitpid(self._pid, 0)


def _serve(requests: socket.socket, on_fork: Callable[[int], object]) -> None:
    """Fork a keeper for each request, and write its id and later its exit code to its stdin."""
    forget_exit_handlers()  # the worker's handlers would remove its files
    ended, wake = socket.socketpair()
    wake.setblocking(False)
    signal.set_wakeup_fd(wake.fileno(), warn_on_full_buffer=False)
    # The worker decides when tasks stop, also if a signal goes to all processes.
    for number in (signal.SIGCHLD, signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGTERM):
        signal.signal(number, lambda *_: None)
    keepers: dict[int, tuple[int, int]] = {}  # the index and stdin, by process id
    waiting = select.poll()
    waiting.register(requests, select.POLLIN)
    waiting.register(ended, select.POLLIN)
    while True:
        if ended.fileno() in dict(waiting.poll()):
            ended.recv(_READ_MAX_BYTES)
            _report_ends(keepers)
            continue
        if not (descriptors := socket.recv_fds(requests, 1, 2)[1]):
            return
        connection, stdin = descriptors
        index = next(n for n in count() if all(n != used for used, _ in keepers.values()))
        if not (pid := os.fork()):
            signal.set_wakeup_fd(-1)
            signal.signal(signal.SIGCHLD, signal.SIG_DFL)
            os.setsid()
            os.dup2(stdin, 0)
            for inherited in (requests, ended, wake):
                inherited.close()
            for descriptor in (stdin, *(other for _, other in keepers.values())):
                os.close(descriptor)
            on_fork(index)
            process_keeper.main(connection, list(sys.path))
            return
        os.close(connection)
        keepers[pid] = index, stdin
        _write_number(stdin, pid)


def _report_ends(keepers: dict[int, tuple[int, int]]) -> None:
    while keepers and (ended := os.waitpid(-1, os.WNOHANG))[0]:
        _, stdin = keepers.pop(ended[0])
        _write_number(stdin, os.waitstatus_to_exitcode(ended[1]))
        os.close(stdin)


def _write_number(descriptor: int, number: int) -> None:
    with suppress(ConnectionError):  # the worker has given up this process
        os.write(descriptor, b"%d\n" % number)


def _run_and_exit(work: Callable[[], object]) -> NoReturn:
    """Run a forked process's main function and exit, so it never returns to the worker's code."""
    code = 1
    try:
        work()
        run_exit_handlers()
        logging.shutdown()
        code = 0
    except BaseException:
        traceback.print_exc()
    finally:
        _flush()
        os._exit(code)


def _flush() -> None:
    for stream in (sys.stdout, sys.stderr):
        with suppress(AttributeError, OSError, ValueError):  # missing or closed
            stream.flush()
