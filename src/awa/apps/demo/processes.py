"""Run `awa` commands as separate processes.

Each has its own process group, so that Ctrl-C reaches only the parent, which then stops them
gracefully. They stop by themselves if the parent is killed.
"""

import os
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from typing import Final

from awa.apps.demo.load import LEDGER_VARIABLE, SECRET_VARIABLE
from awa.core.errors import AwaError

STOP_TIMEOUT_S: Final = 20.0
_LOG_LINES: Final = 15

# The child's standard input is a pipe to which nothing is written. It ends when the parent does.
_BOOT: Final = """
import os, signal, sys, threading

def stop_with_parent():
    os.read(0, 1)
    os.kill(os.getpid(), signal.SIGTERM)

threading.Thread(target=stop_with_parent, daemon=True).start()
from awa.__main__ import main
sys.exit(main())
"""


class Children:
    """The processes of one database. `folder` receives their logs and the handlers' records."""

    def __init__(self, url: str, secret: str, folder: Path, **environment: str) -> None:
        self._folder = folder
        self._environment = os.environ | environment
        self._environment |= {
            "AWA_DATABASES": "",
            "AWA_DATABASE_URL": url,
            SECRET_VARIABLE: secret,
            LEDGER_VARIABLE: str(folder),
        }
        self._running: dict[str, subprocess.Popen[bytes]] = {}

    def log(self, name: str) -> Path:
        """Return the file with the output of a process."""
        return self._folder / f"{name}.log"

    def start(self, name: str, *arguments: str, **environment: str) -> int:
        """Run an `awa` command, and return its process id."""
        with self.log(name).open("ab") as log:
            self._running[name] = subprocess.Popen(
                [sys.executable, "-c", _BOOT, *arguments],
                env=self._environment | environment,
                stdin=subprocess.PIPE,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        return self._running[name].pid

    def kill(self, name: str) -> None:
        """Send SIGKILL to a process and its own child processes."""
        process = self._running.pop(name)
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.communicate()  # also closes the pipe

    def check(self) -> None:
        """Raise an error with the end of its log if a process has ended by itself."""
        for name, process in self._running.items():
            if process.poll() is not None:
                lines = self.log(name).read_text(errors="replace").splitlines()[-_LOG_LINES:]
                raise AwaError(
                    f"the {name} process ended unexpectedly with exit code {process.returncode}",
                    hint="the end of its log:\n" + "\n".join(f"  {line}" for line in lines),
                )

    def close(self) -> None:
        """Stop all processes at the same time, and kill those that take too long."""
        for process in self._running.values():
            process.terminate()
        for name, process in list(self._running.items()):
            try:
                process.wait(STOP_TIMEOUT_S)
            except subprocess.TimeoutExpired:
                self.kill(name)
            else:
                assert process.stdin is not None
                process.stdin.close()
