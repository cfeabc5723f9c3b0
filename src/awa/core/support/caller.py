"""Issue warnings at the line of the application that has called Awa."""

import sys
import warnings
from contextvars import ContextVar
from types import FrameType
from typing import Any, Final, NamedTuple

_INTERNAL: Final = frozenset({"awa", "asyncio", "contextlib", "threading"})


class Caller(NamedTuple):
    """A line of the application, and how many calls ago it ran."""

    filename: str
    line: int
    module: dict[str, Any]
    level: int


# Set for the coroutines of a blocking client, whose thread has no frame of the application.
BLOCKED_CALLER: Final[ContextVar[Caller | None]] = ContextVar("awa_caller", default=None)


def find_caller() -> Caller | None:
    """Return the innermost line of this thread outside of Awa, or None."""
    frame: FrameType | None = sys._getframe(1)
    level = 1
    while frame is not None:
        if str(frame.f_globals.get("__name__")).partition(".")[0] not in _INTERNAL:
            return Caller(frame.f_code.co_filename, frame.f_lineno, frame.f_globals, level)
        frame = frame.f_back
        level = level + 1
    return None


def warn(warning: Warning) -> None:
    """Issue a warning that points at the caller."""
    if (here := find_caller()) is not None or (blocked := BLOCKED_CALLER.get()) is None:
        warnings.warn(warning, stacklevel=here.level if here else 1)
        return
    registry = blocked.module.setdefault("__warningregistry__", {})
    name = blocked.module.get("__name__", "<string>")
    warnings.warn_explicit(warning, type(warning), blocked.filename, blocked.line, name, registry)
