"""End the programs that a worker process has started, if one of its attempts can run again.

Otherwise such a program would run beside the next attempt of its job. So each worker process leads
a process group, and a session too, because a terminal stops a background group that reads from it.

A SIGKILL to the supervisor's group then misses the workers, although it is meant for them. The
*witness*, an idle process in that group, tells this case from the death of the supervisor alone. It
also knows whether the group is in the foreground of its terminal.
"""

import select
import socket
import subprocess
import sys
from functools import cache
from typing import Final

from awa.apps.worker.processes import keeper

# The processes of a killed group don't end at the same moment.
WITNESS_WAIT_S: Final = 0.1
# Starts a few lines of code quickly.
PYTHON: Final = (sys.executable, "-I", "-S", "-c")
# The fork leaves the supervisor without a child to wait for.
_WITNESS: Final = """
import os
is_parent = os.fork()
while not is_parent and os.read(0, 1):
    try:
        with open("/dev/tty", "rb", buffering=0) as terminal:
            is_foreground = os.tcgetpgrp(terminal.fileno()) == os.getpgrp()
    except OSError:  # without a terminal, there is no background
        is_foreground = True
    os.write(0, bytes([is_foreground]))
"""
_ENDER: Final = "import runpy, sys; runpy.run_path(sys.argv[1])['end_group'](int(sys.argv[2]))"


@cache
def witness() -> socket.socket:
    """Start the witness, and return a socket to it. It ends when all copies of that are closed."""
    ours, theirs = socket.socketpair()
    with theirs:
        subprocess.run(
            [*PYTHON, _WITNESS],
            stdin=theirs.fileno(),
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            check=False,
        )
    return ours


def has_ended(witness: socket.socket) -> bool:
    """Return whether a signal has ended the witness."""
    return bool(select.select([witness], [], [], WITNESS_WAIT_S)[0])


def is_in_foreground(witness: socket.socket) -> bool:
    """Return whether what is typed into the terminal is meant for the supervisor's group."""
    try:
        witness.sendall(b"?")
        return any(witness.recv(1))
    except OSError:  # the witness was killed
        return False


def end_group_later(leader_pid: int) -> None:
    """Let another process end the programs in a group, because this process is about to exit."""
    subprocess.Popen(
        [*PYTHON, _ENDER, keeper.__file__, str(leader_pid)],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        start_new_session=True,
    )
