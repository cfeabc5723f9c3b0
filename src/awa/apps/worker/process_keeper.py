"""The parent of a pool process. It kills that process and its programs when they have to end.

The process can't do this itself: it may hold the GIL, or have crashed. On Linux, programs whose
parent ends become children of the keeper, so they can't escape through a group or session of their
own. The worker runs this file as a script, which imports Awa only after the fork, and sends lines
to its stdin. The end of stdin means that the worker has died.
"""

import ctypes
import os
import select
import signal
import sys
import time
from collections import defaultdict
from contextlib import suppress
from importlib import import_module
from pathlib import Path
from typing import Final, NoReturn

JOB_ENDS: Final = b"end"
KILL: Final = b"kill"
KILL_MAX_ROUNDS: Final = 100
_PR_SET_CHILD_SUBREAPER: Final = 36
_READ_MAX_BYTES: Final = 4096


def job_begins() -> bytes:
    """Return the line for the start of a job: the time, as Linux reports it for processes."""
    if sys.platform == "linux":
        return b"%d" % (time.clock_gettime(time.CLOCK_BOOTTIME) * os.sysconf("SC_CLK_TCK"))
    else:
        return b"0"


def main() -> None:
    """Start the pool process, with the socket and the import path in the arguments."""
    socket_fd = int(sys.argv[1])
    if sys.platform == "linux":
        ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, *map(ctypes.c_ulong, (1, 0, 0, 0)))
    # systemd sends SIGTERM to all processes, but the worker decides when handlers stop.
    signal.signal(signal.SIGTERM, lambda *_: None)
    if pid := os.fork():
        os.close(socket_fd)
        _keep(pid)
    os.setpgid(0, 0)
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    sys.path[:] = sys.argv[2:]
    import_module("awa.apps.worker.process_child").serve(socket_fd)


def _keep(pid: int) -> NoReturn:
    began_ticks, status = _wait_for_end(pid)
    if status is None:
        _kill(pid)  # it may not have its group yet
    _kill(-pid)
    if began_ticks is not None and sys.platform == "linux":
        _kill_programs(pid, began_ticks)
    _exit_like(os.waitpid(pid, 0)[1] if status is None else status)


def _wait_for_end(pid: int) -> tuple[int | None, int | None]:
    """Wait until the process has ended or must end.

    Returns when its job began, if it has one, and its exit status, if it has ended.
    """
    signals, wake = os.pipe()
    os.set_blocking(wake, False)
    signal.set_wakeup_fd(wake, warn_on_full_buffer=False)
    signal.signal(signal.SIGCHLD, lambda *_: None)
    began_ticks, status, unread = None, None, b""
    while True:
        while status is None and (ended := os.waitpid(-1, os.WNOHANG))[0]:  # also adopted programs
            status = ended[1] if ended[0] == pid else None
        ready = select.select([0, signals], [], [], None if status is None else 0)[0]
        if signals in ready:
            os.read(signals, _READ_MAX_BYTES)
        if 0 in ready:
            *lines, unread = (unread + (os.read(0, _READ_MAX_BYTES) or KILL + b"\n")).split(b"\n")
            for line in lines:
                if line == KILL:
                    return began_ticks, status
                began_ticks = None if line == JOB_ENDS else int(line)
        elif status is not None:
            return began_ticks, status


def _kill_programs(group: int, began_ticks: int) -> None:
    """Kill what the running job has started. Repeat, because a program may fork meanwhile."""
    killed: set[int] = set()
    for _ in range(KILL_MAX_ROUNDS):
        if not (programs := _programs(group, began_ticks) - killed):
            return
        for pid in programs:
            _kill(pid)
        killed |= programs


def _programs(group: int, began_ticks: int) -> set[int]:
    """Return the descendants of the keeper, without services that earlier jobs have detached."""
    children = defaultdict(list)
    for path in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # it has just ended
            fields = (path / "stat").read_bytes().rpartition(b")")[2].split()
            parent, own_group, started_ticks = int(fields[1]), int(fields[2]), int(fields[19])
            if own_group == group or started_ticks >= began_ticks:
                children[parent].append(int(path.name))
    found = [os.getpid()]
    for pid in found:
        found += children.pop(pid, ())
    return set(found[1:])


def _kill(pid: int) -> None:
    with suppress(ProcessLookupError, PermissionError):  # the latter: sudo, or zombies on macOS
        os.kill(pid, signal.SIGKILL)


def _exit_like(status: int) -> NoReturn:
    """End as the pool process has, so that the worker can report the cause."""
    code = os.waitstatus_to_exitcode(status)
    if code < 0:
        import resource  # not on Windows, which imports this module too

        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
        if -code != signal.SIGKILL:
            signal.signal(-code, signal.SIG_DFL)
        os.kill(os.getpid(), -code)
    os._exit(code)


if __name__ == "__main__":
    main()
