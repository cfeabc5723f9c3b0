"""Give worker processes the job control that they lack, because each has its own session.

Ctrl-Z reaches only the supervisor, and nothing keeps a worker process or its programs from reading
what is typed for the shell.
"""

import asyncio
import io
import os
import select
import signal
import socket
import subprocess
import sys
from collections.abc import Buffer, Callable, Coroutine, Iterator, Sequence
from contextlib import contextmanager
from typing import Any, Final

from awa.apps.supervisor.groups import PYTHON, is_in_foreground
from awa.apps.worker.processes.keeper import signal_group

# Its input also ends if the stopped supervisor is killed, so that no worker stays stopped for ever.
_WAKER: Final = """
import contextlib, os, signal, sys
sys.stdin.read()
for group in sys.argv[1:]:
    with contextlib.suppress(OSError):
        os.killpg(int(group), signal.SIGCONT)
"""


@contextmanager
def on_ctrl_z(suspend: Callable[[], Coroutine[Any, Any, None]]) -> Iterator[None]:
    """Run `suspend` at SIGTSTP during the block. A SIGCONT that arrives meanwhile cancels it."""
    loop = asyncio.get_running_loop()
    suspending: asyncio.Task[None] | None = None

    def begin() -> None:
        nonlocal suspending
        cancel()
        suspending = loop.create_task(suspend())

    def cancel() -> None:
        if suspending is not None:
            suspending.cancel()

    if signal.getsignal(signal.SIGTSTP) is signal.SIG_DFL:
        loop.add_signal_handler(signal.SIGTSTP, begin)
        loop.add_signal_handler(signal.SIGCONT, cancel)
    try:
        yield
    finally:
        cancel()
        loop.remove_signal_handler(signal.SIGTSTP)
        loop.remove_signal_handler(signal.SIGCONT)


def stop_with(groups: Sequence[int]) -> None:
    """Stop these process groups and this process. Returns when all have been continued."""
    waker = [*PYTHON, _WAKER, *map(str, groups)]
    with subprocess.Popen(waker, stdin=subprocess.PIPE, start_new_session=True):
        for group in groups:
            signal_group(group, signal.SIGSTOP)  # the leader of a session ignores SIGTSTP
        handler = signal.signal(signal.SIGTSTP, signal.SIG_DFL)
        signal.raise_signal(signal.SIGTSTP)
        signal.signal(signal.SIGTSTP, handler)


def keep_input_from_programs(witness: socket.socket) -> None:
    """Leave a terminal's input to `sys.stdin` alone, which is where a debugger reads it."""
    if not os.isatty(0):
        return
    terminal = io.BufferedReader(_ForegroundInput(witness))
    sys.stdin = io.TextIOWrapper(terminal, sys.stdin.encoding, sys.stdin.errors)
    nothing = os.open(os.devnull, os.O_RDONLY)
    os.dup2(nothing, 0)
    os.close(nothing)


class _ForegroundInput(io.FileIO):
    """The terminal, whose input is empty while the command runs in the background."""

    def __init__(self, witness: socket.socket) -> None:
        super().__init__(os.dup(0))  # programs don't inherit the copy
        self._witness = witness

    def readinto(self, buffer: Buffer, /) -> int:
        if not is_in_foreground(self._witness):
            return 0
        select.select([self], [], [])  # meanwhile, Ctrl-Z and `bg` may give the shell its terminal
        return super().readinto(buffer) if is_in_foreground(self._witness) else 0

    def readall(self) -> bytes:
        return io.RawIOBase.readall(self)  # through `read`

    def read(self, size: int | None = -1, /) -> bytes:
        return io.RawIOBase.read(self, -1 if size is None else size) or b""  # through `readinto`
