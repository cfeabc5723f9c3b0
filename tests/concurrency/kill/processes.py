"""The worker and leader processes of the chaos test, which are killed with SIGKILL."""

import contextlib
import os
import signal
import subprocess
import sys
from pathlib import Path
from types import TracebackType
from typing import Self

ROOT = Path(__file__).parents[3]


class ProcessGroup:
    """The running processes by role. Each killed process is replaced at once."""

    def __init__(self, url: str, log: Path, module: str = "fork_server") -> None:
        self._log = log.open("w")
        self._fork_server = subprocess.Popen(
            [sys.executable, "-m", f"tests.concurrency.kill.{module}", url],
            cwd=ROOT,
            env={**os.environ, "PYTHONPATH": str(ROOT)},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=self._log,
            text=True,
        )
        self.roles: dict[int, str] = {}

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        for pid in list(self.roles):
            self._end(pid)
        assert self._fork_server.stdin is not None
        assert self._fork_server.stdout is not None
        self._fork_server.stdin.close()
        self._fork_server.wait(timeout=60)
        self._fork_server.stdout.close()
        self._log.close()

    def start(self, role: str) -> int:
        """Start one more process with this role."""
        assert self._fork_server.stdin is not None
        assert self._fork_server.stdout is not None
        self._fork_server.stdin.write(f"{role}\n")
        self._fork_server.stdin.flush()
        pid = int(self._fork_server.stdout.readline())
        self.roles[pid] = role
        return pid

    def kill(self, pid: int) -> None:
        """Kill the process with SIGKILL and start another one."""
        role = self.roles[pid]
        self._end(pid)
        self.start(role)

    def _end(self, pid: int) -> None:
        del self.roles[pid]
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)

    def of(self, role: str) -> set[int]:
        """Return the running processes with this role."""
        return {pid for pid, its in self.roles.items() if its == role}
