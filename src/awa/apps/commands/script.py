"""Start the processes of a worker through the script that has started it, such as `manage.py`.

That script, and its command line, can decide which settings the application loads.
"""

from __future__ import annotations

import runpy
import sys
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import ClassVar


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
        main, (path, *words) = sys.modules["__main__"], sys.argv
        if main.__spec__ is not None and main.__spec__.name != "__main__":
            return cls(main.__spec__.name, (path, *words))
        if not Path(path).exists():  # it may have changed the directory
            path = getattr(main, "__file__", path)
        return cls(None, (path, *words)) if Path(path).exists() else None

    @property
    def command(self) -> tuple[str, ...]:
        """The command line of a worker process."""
        program = self.argv[:1] if self.module is None else ("-m", self.module)
        return sys.executable, *program, *self.argv[1:]

    def prepare(self) -> None:
        """Run the script up to its command, in a process that a worker has started for handlers."""
        if Script.current is not None:
            return
        Script.current, Script._is_preparing, sys.argv[:] = self, True, self.argv
        try:
            with suppress(_Prepared):
                if self.module is None:
                    runpy.run_path(self.argv[0], run_name="__main__")
                else:
                    runpy.run_module(self.module, run_name="__main__")
        finally:
            Script._is_preparing = False
