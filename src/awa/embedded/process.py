"""Start and stop the server of a cluster. The caller holds the folder lock."""

import os
import re
import signal
import subprocess
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Literal

from awa.core.errors import AwaError
from awa.embedded.account import Account
from awa.embedded.binaries import PostgresBinaries
from awa.embedded.folder import DataFolder, open_log
from awa.embedded.pidfile import (
    READY,
    Postmaster,
    is_alive,
    read_postmaster,
    replace_stale_pid,
    running_postmaster,
)

StopMode = Literal["fast", "immediate"]

POLL_S = 0.02
RETRY_S = 0.1
GIVE_UP_TIMEOUT_S = 10
LOG_TAIL_BYTES = 4_000
SIGNALS = {"fast": signal.SIGINT, "immediate": signal.SIGQUIT}

_children: list[subprocess.Popen[bytes]] = []


class ProgressTimeout:
    """A time limit that starts again whenever there is progress."""

    def __init__(self, limit_s: float, clock: Callable[[], float] = time.monotonic) -> None:
        self.limit_s = limit_s
        self._clock = clock
        self._seen: object = None
        self._since = clock()

    def is_over(self, progress: object) -> bool:
        """Return whether there was no progress for longer than the limit."""
        if progress != self._seen:
            self._seen = progress
            self._since = self._clock()
        return self._clock() - self._since > self.limit_s


def launch(
    folder: DataFolder,
    binaries: PostgresBinaries,
    account: Account,
    settings: Mapping[str, str],
    silence_s: float,
) -> Postmaster:
    """Start the server, and wait until it accepts connections, including crash recovery.

    Processes of a killed server may still use its memory for a while. Then this tries again.
    """
    replace_stale_pid(folder.cluster)
    server = [str(binaries.program("postgres")), "-D", str(folder.cluster)]
    command = [*server, *(f"--{name}={value}" for name, value in settings.items())]
    time_limit = ProgressTimeout(silence_s)
    while True:
        with open_log(folder) as log:
            begin = log.seek(0, os.SEEK_END)
            child = account.launch(command, folder.path, log)
        _children.append(child)
        try:
            started = wait_until_ready(folder, child.pid, silence_s)
        except BaseException:  # also after Ctrl-C, nothing remains half started
            _give_up_on(child)
            raise
        if started:
            return started
        log_text = _log_since(folder.log, begin)
        if "shared memory block" not in log_text or time_limit.is_over("leftover processes"):
            raise _did_not_start(folder, log_text)
        time.sleep(RETRY_S)


def wait_until_ready(folder: DataFolder, pid: int, silence_s: float) -> Postmaster | None:
    """Wait while there is progress. None if the process ended, AwaError if it hangs."""
    time_limit = ProgressTimeout(silence_s)
    begin = folder.log.stat().st_size if folder.log.exists() else 0
    while _is_running(pid):
        postmaster = read_postmaster(folder.cluster)
        started = postmaster if postmaster and postmaster.pid == pid else None
        if started and started.status == READY:
            return started
        log_text = _log_since(folder.log, begin)
        if time_limit.is_over((started and started.status, log_text.count("LOG:"))):
            raise AwaError(
                f"PostgreSQL did not respond for {silence_s:g} s while starting",
                hint=f"check {folder.log}, or raise start_timeout_s",
            )
        time.sleep(POLL_S)
    return None


def shut_down(folder: DataFolder, mode: StopMode, timeout_s: float) -> None:
    """Stop the server if it runs, and immediately if that takes too long."""
    postmaster = running_postmaster(folder.cluster)
    if postmaster is None:
        return
    modes: tuple[StopMode, ...] = ("fast", "immediate") if mode == "fast" else ("immediate",)
    for step in modes:
        os.kill(postmaster.pid, SIGNALS[step])
        if wait_until_gone(postmaster.pid, timeout_s):
            return
    raise AwaError(
        f"the PostgreSQL process {postmaster.pid} did not stop within {timeout_s:g} s",
        hint=f"read {folder.log}",
    )


def wait_until_gone(pid: int, timeout_s: float) -> bool:
    """Wait until a process has ended. Returns False after the timeout."""
    give_up_at = time.monotonic() + timeout_s
    while _is_running(pid):
        if time.monotonic() >= give_up_at:
            return False
        time.sleep(POLL_S)
    return True


def _give_up_on(child: subprocess.Popen[bytes]) -> None:
    """End a start that hangs. The next one repeats the recovery."""
    child.send_signal(SIGNALS["immediate"])
    if not wait_until_gone(child.pid, GIVE_UP_TIMEOUT_S):
        child.kill()
        child.wait()


def _is_running(pid: int) -> bool:
    for child in list(_children):  # an ended child stays a zombie until it is waited for
        if child.poll() is not None:
            _children.remove(child)
    return is_alive(pid)


def _log_since(log: Path, begin: int) -> str:
    try:
        with log.open("rb") as file:
            file.seek(begin)
            return file.read().decode(errors="replace")
    except FileNotFoundError:
        return ""


def _did_not_start(folder: DataFolder, log_text: str) -> AwaError:
    lines = log_text[-LOG_TAIL_BYTES:].strip().splitlines()
    reasons = re.findall(r"FATAL: +(.*)", log_text) or lines or ["it wrote no output"]
    return AwaError(f"PostgreSQL did not start: {reasons[-1].strip()}", hint=f"read {folder.log}")
