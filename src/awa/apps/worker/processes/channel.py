"""The channel between a worker and a process that runs its handlers.

A message is a pickled tuple `(name, *values)`, on a socket that only these two hold. Either side
can also ask: `(name, question, *values)` is answered by `("reply", question, value)`. The worker
asks for `load` and `stack`, and sends `run` and `stop`. The process asks for a `call` of the job's
methods, and sends the handler's reports and `ended`. Both receive None after the last message.
"""

import asyncio
import os
import pickle
import signal
import socket
import sys
import threading
from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from contextlib import suppress
from itertools import count
from typing import Any, Final, TypeAlias

from awa.apps.worker.processes import keeper
from awa.core.units.formatting import describe_exit

# Importing the application doesn't count towards a task's timeout.
IMPORT_MAX_S: Final = 120.0
# The longest delay before progress reaches the worker, or a cancellation reaches the process.
SYNC_INTERVAL_S: Final = 0.1
_HEADER_BYTES: Final = 8
_READ_MAX_BYTES: Final = 256 * 1024

# Returns a subprocess, or anything with its `pid`, `stdin` and `wait`.
StartKeeper: TypeAlias = Callable[[socket.socket], Awaitable[Any]]


async def spawn_keeper(
    connection: socket.socket, module: str = keeper.POOL_MODULE
) -> asyncio.subprocess.Process:
    """Start a keeper. In its process, the function `serve` of the module gets this connection."""
    return await asyncio.create_subprocess_exec(
        *(sys.executable, "-P", keeper.__file__, str(connection.fileno()), module, *sys.path),
        stdin=asyncio.subprocess.PIPE,
        pass_fds=(connection.fileno(),),
        start_new_session=True,
    )


def frame(message: object) -> bytes:
    """Return a message as it is sent."""
    data = pickle.dumps(message)
    return len(data).to_bytes(_HEADER_BYTES) + data


class Child:
    """The worker's end, which starts the process. Messages can be sent at once.

    The last messages of a crashed process say which handlers have started, so all must be read.
    asyncio's streams would drop them when a write fails.
    """

    def __init__(self, start_keeper: StartKeeper, on_message: Callable[[Any], None]) -> None:
        self.pid: int = 0  # the keeper's, until the process has reported its own
        self.is_dismissed: bool = False  # the worker has disconnected or killed it
        self.exit_reason: str | None = None  # its signal or exit code, in words
        self.problem: Exception | None = None  # it couldn't be started, or understood
        self._on_message = on_message
        self._loop = asyncio.get_running_loop()
        self._keeper: Any = None
        self._socket: socket.socket | None = None
        self._unsent = bytearray()
        self._unread = bytearray()
        self._questions: dict[int, asyncio.Future[Any]] = {}
        self._numbers = count()
        self.exited: asyncio.Task[None] = asyncio.create_task(self._live(start_keeper))

    @property
    def is_usable(self) -> bool:
        """True while the process can take jobs."""
        return not self.is_dismissed and self.exit_reason is None

    def send(self, *message: object) -> None:
        """Send a message without waiting. Does nothing if the process has ended."""
        was_empty = not self._unsent
        self._unsent += frame(message)
        if was_empty and self._socket is not None:
            self._write(self._socket)
            if self._unsent:
                self._loop.add_writer(self._socket, self._write_rest, self._socket)

    def ask(self, name: str, *values: object) -> asyncio.Future[Any]:
        """Return the future reply, which is None if the process ends first."""
        number = next(self._numbers)
        reply = self._loop.create_future()
        self.send(name, number, *values)
        self._questions[number] = reply
        if self.exit_reason is not None:
            self._answer(number, None)
        return reply

    def disconnect(self) -> None:
        """Let the process end by itself."""
        self.is_dismissed = True
        if self._socket is not None:
            with suppress(OSError):  # it has just ended
                self._socket.shutdown(socket.SHUT_WR)

    def kill(self) -> None:
        """Kill the process, and the programs that its handlers have started."""
        self.is_dismissed = True
        self._tell_keeper()

    def _tell_keeper(self) -> None:
        # Closing the pipe isn't enough, because a fork of the worker may hold it too.
        if self._keeper is not None and (pipe := self._keeper.stdin) and not pipe.is_closing():
            pipe.write(b"kill")

    async def _live(self, start_keeper: StartKeeper) -> None:
        try:
            ours, theirs = socket.socketpair()
            with ours:
                with theirs:
                    self._keeper = await start_keeper(theirs)
                self.exit_reason = describe_exit(await self._exchange(ours))
        except Exception as problem:
            self.problem = problem
            self.exit_reason = f"can't be started ({problem})"
        finally:
            if self.exit_reason is None:  # this task was cancelled
                self.is_dismissed = True
                self.exit_reason = "was killed by its worker"
            self._tell_keeper()
            for number in list(self._questions):
                self._answer(number, None)
            self._on_message(None)

    async def _exchange(self, connection: socket.socket) -> int:
        """Pass messages until the process has ended, and return its exit code."""
        self.pid = self._keeper.pid
        self._socket = connection
        if self.is_dismissed:  # while it was being started
            self._tell_keeper()
        connection.setblocking(False)
        self._loop.add_reader(connection, self._read, connection)
        self._loop.add_writer(connection, self._write_rest, connection)
        try:
            code: int = await self._keeper.wait()
            while self._read(connection):
                pass
            return code
        finally:
            self._socket = None
            self._loop.remove_reader(connection)
            self._loop.remove_writer(connection)

    def _write(self, connection: socket.socket) -> None:
        try:
            del self._unsent[: connection.send(self._unsent)]
        except BlockingIOError:
            pass
        except OSError:  # the process has ended, which its keeper reports
            self._unsent.clear()

    def _write_rest(self, connection: socket.socket) -> None:
        self._write(connection)
        if not self._unsent:
            self._loop.remove_writer(connection)

    def _read(self, connection: socket.socket) -> bool:
        """Deliver the messages that have arrived. Returns False if there was nothing to read."""
        try:
            data = connection.recv(_READ_MAX_BYTES)
        except BlockingIOError:
            return False
        except ConnectionError:
            data = b""
        if not data:
            self._loop.remove_reader(connection)
        unread = self._unread
        unread += data
        while len(unread) >= (end := _HEADER_BYTES + int.from_bytes(unread[:_HEADER_BYTES])):
            self._deliver(unread[_HEADER_BYTES:end])
            del unread[:end]
        return bool(data)

    def _deliver(self, data: bytearray) -> None:
        if self.problem is not None:  # a job must not complete without one of its messages
            return
        try:
            match pickle.loads(data):
                case "reply", number, value:
                    self._answer(number, value)
                case message:
                    self._on_message(message)
        except Exception as problem:  # such as a result whose class only that process can import
            self.problem = problem
            self.kill()

    def _answer(self, number: int, value: object) -> None:
        if not (reply := self._questions.pop(number)).cancelled():
            reply.set_result(value)


class Parent:
    """The child process's end. Any thread may call `send`, which blocks until it has sent."""

    def __init__(self, socket_fd: int) -> None:
        # Programs that handlers start get neither the socket nor the keeper's signal handler.
        os.set_inheritable(socket_fd, False)
        os.register_at_fork(after_in_child=lambda: signal.signal(signal.SIGTERM, signal.SIG_DFL))
        self._socket = socket.socket(fileno=socket_fd)
        self._stream = self._socket.makefile("rb")
        self._sending = threading.RLock()
        self._questions: dict[int, Future[Any]] = {}
        self._numbers = count()

    def send(self, *message: object) -> None:
        """Send a message."""
        with self._sending:
            self._socket.sendall(frame(message))

    def ask(self, name: str, *values: object) -> Future[Any]:
        """Return the future reply. It arrives only after `listen`."""
        number = next(self._numbers)
        reply = self._questions[number] = Future()
        reply.set_running_or_notify_cancel()  # so that a caller who gives up can't cancel it
        self.send(name, number, *values)
        return reply

    def receive(self) -> Any:
        """Wait for the next message."""
        with suppress(ConnectionError):
            size = int.from_bytes(self._stream.read(_HEADER_BYTES))
            if size and len(data := self._stream.read(size)) == size:
                return pickle.loads(data)
        return None

    def listen(self, on_message: Callable[[Any], object]) -> None:
        """Receive all further messages in a thread."""
        threading.Thread(
            target=self._listen, args=(on_message,), name="awa-worker", daemon=True
        ).start()

    def _listen(self, on_message: Callable[[Any], object]) -> None:
        try:
            while (message := self.receive()) is not None:
                if message[0] == "reply":
                    self._questions.pop(message[1]).set_result(message[2])
                else:
                    on_message(message)
        finally:
            on_message(None)
