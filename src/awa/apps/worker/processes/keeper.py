"""The parent of a pool process. It kills that process, and the programs of an unfinished job.

The process can't do this itself: it may hold the GIL, or have crashed. On Linux, programs whose
parent ends become children of the keeper, so they can't escape through a group or session of their
own. The worker runs this file as a script, which imports Awa only after the fork. The keeper kills
when the worker writes to its stdin, or when stdin ends because the worker has died.
"""

import ctypes
import io
import mmap
import os
import select
import signal
import sys
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import Final, NoReturn

POOL_MODULE: Final = "awa.apps.worker.processes.child"
KILL_MAX_ROUNDS: Final = 100
# The time between SIGTERM and SIGKILL. Python's resource tracker ignores the former, and uses this
# time to free the shared memory of the dead process.
TERMINATE_MAX_S: Final = 1.0
TERMINATE_CHECK_S: Final = 0.01
# As the beginning of a job: no program outside of the process group counts as the job's.
_NEVER_S: Final = 1e15
_PR_SET_CHILD_SUBREAPER: Final = 36
_READ_MAX_BYTES: Final = 4096


def main(socket_fd: int, import_path: list[str], module: str = POOL_MODULE) -> None:
    """Start the pool process. Only that process returns."""
    if sys.platform == "linux":
        ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, *map(ctypes.c_ulong, (1, 0, 0, 0)))
    # systemd sends SIGTERM to all processes, but the worker decides when handlers stop.
    signal.signal(signal.SIGTERM, lambda *_: None)
    # When the running job began, or 0. Shared memory, because a message would wake the keeper.
    began_s = ctypes.c_double.from_buffer(mmap.mmap(-1, ctypes.sizeof(ctypes.c_double)))
    if pid := os.fork():
        os.close(socket_fd)
        _keep(pid, began_s)
    os.setpgid(0, 0)
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(line_buffering=True)  # a killed process can't empty its buffer
    sys.path[:] = import_path
    import_module(module).serve(socket_fd, partial(_job, began_s))


@contextmanager
def _job(began_s: ctypes.c_double, *, spares_daemons: bool = False) -> Iterator[None]:
    began_s.value = _NEVER_S
    if sys.platform == "linux" and not spares_daemons:
        began_s.value = time.clock_gettime(time.CLOCK_BOOTTIME)
    yield
    began_s.value = 0  # not if Python closes this generator at its exit


def _keep(pid: int, began_s: ctypes.c_double) -> NoReturn:
    status = _wait_for_end(pid)
    if status is None:
        _kill(pid)
        status = os.waitpid(pid, 0)[1]
    if began_ticks := int(began_s.value * os.sysconf("SC_CLK_TCK")):
        signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # a zombie would count as a member
        _reap_programs()
        end_group(pid)
        _kill_programs(pid, began_ticks)
    _exit_like(status)


def end_group(group: int) -> None:
    """End the programs in a process group, and kill those that don't end in time."""
    until_s = time.monotonic() + TERMINATE_MAX_S
    is_left = signal_group(group, signal.SIGTERM)
    while is_left and time.monotonic() < until_s:
        time.sleep(TERMINATE_CHECK_S)
        is_left = signal_group(group, 0)
    if is_left:
        signal_group(group, signal.SIGKILL)


def signal_group(group: int, number: int) -> bool:
    """Send a signal to a process group. Returns False if no member could get it."""
    try:
        os.killpg(group, number)
    except ProcessLookupError, PermissionError:  # the latter: sudo, or zombies on macOS
        return False
    return True


def _reap_programs() -> None:
    with suppress(ChildProcessError):
        while os.waitpid(-1, os.WNOHANG)[0]:
            pass


def _wait_for_end(pid: int) -> int | None:
    """Wait until the process has ended or must end. Returns its exit status, if it has ended."""
    signals, wake = os.pipe()
    os.set_blocking(wake, False)
    signal.set_wakeup_fd(wake, warn_on_full_buffer=False)
    signal.signal(signal.SIGCHLD, lambda *_: None)
    while True:
        while (ended := os.waitpid(-1, os.WNOHANG))[0]:  # also adopted programs
            if ended[0] == pid:
                return ended[1]
        if 0 in select.select([0, signals], [], [])[0]:
            return None
        os.read(signals, _READ_MAX_BYTES)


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
            # The fields of proc_pid_stat(5) after the command's name, which may contain spaces.
            fields = (path / "stat").read_bytes().rpartition(b")")[2].split()
            parent = int(fields[1])
            own_group = int(fields[2])
            started_ticks = int(fields[19])
            if own_group == group or started_ticks >= began_ticks:
                children[parent].append(int(path.name))
    pids = [os.getpid()]
    for pid in pids:
        pids += children.pop(pid, ())
    return set(pids[1:])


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
    main(int(sys.argv[1]), sys.argv[3:], sys.argv[2])
