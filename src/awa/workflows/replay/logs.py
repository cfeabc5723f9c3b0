"""`awa.is_replaying`, and the filter that keeps replays from repeating log lines."""

import asyncio
import logging
import sys
from functools import cache, wraps

from awa.core.context import CURRENT_REPLAY
from awa.core.logs import NAME
from awa.core.support.waiting import running_loop
from awa.workflows.errors import Stopped, Suspended


def is_replaying() -> bool:
    """Check whether a workflow is repeating code that it has already run.

    Use it to avoid duplicate logs and metrics. Never use it to decide which calls a workflow makes.

    Returns:
        True during a replay or a dry run, and in `finally` blocks that run only because the
        workflow begins to wait. False in steps and outside workflows.
    """
    if (replay := CURRENT_REPLAY.get()) is None:
        return False
    # A task that the body has started, such as a task of a pool, inherits its context.
    if running_loop() is None or asyncio.current_task() is not replay.branches.task:
        return False
    is_unreal = replay.host is None or replay.is_dry_run
    return bool(is_unreal or is_unwinding() or replay.is_rerun or replay.events.is_repeated)


def is_unwinding() -> bool:
    """Return whether code runs only because the replay ends before the workflow does."""
    return isinstance(sys.exception(), Suspended | Stopped)


@cache
def drop_repeated_lines() -> None:
    """Keep the application's loggers quiet in replays. No filter applies to all loggers."""
    handle = logging.Logger.handle

    @wraps(handle)
    def handle_once(logger: logging.Logger, record: logging.LogRecord) -> None:
        if not is_replaying() or logger.name.partition(".")[0] == NAME:
            handle(logger, record)

    logging.Logger.handle = handle_once  # type: ignore[method-assign, assignment]
