"""End the programs that a worker process has started, together with that process.

Otherwise such a program would run beside the next attempt of its job. So each worker process leads
a process group, and a session too, because a terminal stops a background group that reads from it.

A SIGKILL to the supervisor's group then misses the workers, although it is meant for them. The
*witness*, an idle process in that group, tells this case from the death of the supervisor alone.
"""

import os
import select
import signal
import socket
import subprocess
import sys
from contextlib import suppress
from functools import cache
from typing import Final

# The processes of a killed group don't end at the same moment.
WITNESS_WAIT_S: Final = 0.1
# The fork leaves the supervisor without a child to wait for.
_WITNESS: Final = "import os; os.fork() or os.read(0, 1)"


@cache
def witness() -> socket.socket:
    """Start the witness, and return a socket to it. It ends when all copies of that are closed."""
    ours, theirs = socket.socketpair()
    with theirs:
        subprocess.run(
            [sys.executable, "-I", "-S", "-c", _WITNESS],
            stdin=theirs.fileno(),
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            check=False,
        )
    return ours


def has_ended(witness: socket.socket) -> bool:
    """Return whether a signal has ended the witness."""
    return bool(select.select([witness], [], [], WITNESS_WAIT_S)[0])


def kill_group(leader_pid: int) -> None:
    """Kill a worker process, if it still lives, and the programs in its group."""
    with suppress(ProcessLookupError, PermissionError):  # the latter: sudo, or zombies on macOS
        os.killpg(leader_pid, signal.SIGKILL)
