"""Start the processes of a worker through the script that has started it, such as `manage.py`.

That script, and its command line, can decide which settings the application loads.
"""

import json
import os
import runpy
import sys
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import ClassVar

from awa.apps.commands import script_launcher
from awa.apps.commands.script_launcher import FAILURE_VARIABLE, describe_failure
from awa.apps.supervisor.link import CONFIG_VARIABLE
from awa.core.logs import Log

log = Log("awa.worker")


class _Prepared(BaseException):
    """The script has reached the command."""


@dataclass(frozen=True)
class Script:
    """A script, or the module of `python -m`, with its `sys.argv`."""

    module: str | None
    argv: tuple[str, ...]

    current: ClassVar[Script | None] = None
    _is_preparing: ClassVar[bool] = False

    @classmethod
    def of_this_process(cls) -> Script | None:
        """Return the running script, or None for `python -c`. A command calls this first."""
        if cls._is_preparing:
            raise _Prepared
        main = sys.modules["__main__"]
        (path, *words) = sys.argv
        if main.__spec__ is not None and main.__spec__.name != "__main__":
            return cls(main.__spec__.name, (path, *words))
        if not Path(path).exists():  # it may have changed the directory
            path = getattr(main, "__file__", path)
        return cls(None, (path, *words)) if Path(path).exists() else None

    def command(self, fallback: Sequence[str]) -> tuple[str, ...]:
        """Return the command line of a worker process. It runs `fallback` if the script fails."""
        plan = json.dumps([self.module, fallback, CONFIG_VARIABLE])
        return sys.executable, "-P", script_launcher.__file__, plan, *self.argv

    def prepare(self) -> None:
        """Run the script up to its command, in a process that a worker has started for handlers."""
        if Script.current is not None:
            return
        Script.current = self
        Script._is_preparing = True
        sys.argv[:] = self.argv
        try:
            with suppress(_Prepared):
                if self.module is None:
                    runpy.run_path(self.argv[0], run_name="__main__")
                else:
                    runpy.run_module(self.module, run_name="__main__")
        except (Exception, SystemExit) as problem:
            os.environ[FAILURE_VARIABLE] = describe_failure(self.module or self.argv[0], problem)
        finally:
            Script._is_preparing = False


def warn_if_script_failed() -> None:
    """Log why this process runs without its script. Call it once the log is set up."""
    if warning := os.environ.pop(FAILURE_VARIABLE, None):
        log.warning("%s", warning)
