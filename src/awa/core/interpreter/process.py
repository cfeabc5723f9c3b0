"""Exit handlers and log formats, which the standard library keeps private."""

import atexit
import logging


def forget_exit_handlers() -> None:
    """Drop the `atexit` handlers that a fork has inherited."""
    if _can_run_own_exit_handlers():
        atexit._clear()


def run_exit_handlers() -> None:
    """Run the handlers that a fork has registered since. Runs none if that isn't possible, like
    `os._exit`.
    """
    if _can_run_own_exit_handlers():
        atexit._run_exitfuncs()


def _can_run_own_exit_handlers() -> bool:
    return hasattr(atexit, "_clear") and hasattr(atexit, "_run_exitfuncs")


def layout_of(formatter: logging.Formatter) -> str | None:
    """Return the format string of a formatter, or None if it is unknown."""
    return getattr(formatter, "_fmt", None)
