"""End a worker process although a thread of a `ThreadPoolExecutor` hangs.

Python waits for such threads before it exits, so the supervisor would have to kill the process.
"""

import os
import sys
import threading
from contextlib import suppress
from time import monotonic
from typing import Final

from awa.apps.supervisor.link import KILL_AFTER_S
from awa.apps.worker.running.thread_calls import abandoned_calls
from awa.core.interpreter.process import run_exit_handlers

# A call that was abandoned more recently, such as by the shutdown itself, may still return.
HUNG_AFTER_S: Final = 5.0
# Slow calls get the time between the shutdown timeout and the supervisor's kill, except its end.
OVERTIME_S: Final = KILL_AFTER_S - 1.0
# Time for the last messages, if that has passed already.
EXIT_MIN_S: Final = 0.5


def limit_exit(wait_s: float) -> None:
    """End the process if abandoned calls keep it alive. They may only be slow.

    It ends after `wait_s`, or just before the supervisor would kill it.
    """
    if _pool_thread_hangs():
        until_s = min(
            (call.attempt.ledger.threads_until_s for call in abandoned_calls(0.0)), default=0.0
        )
        left_s = until_s + OVERTIME_S - monotonic()
        timer = threading.Timer(max(min(wait_s, left_s), EXIT_MIN_S), _exit_if_hung)
        timer.daemon = True
        timer.start()


def _pool_thread_hangs() -> bool:
    return any(call.pool is not None for call in abandoned_calls(HUNG_AFTER_S))


def _exit_if_hung() -> None:
    if _pool_thread_hangs():  # otherwise Python is running the exit handlers itself
        run_exit_handlers()
        with suppress(OSError, ValueError):  # closed
            sys.stdout.flush()
        os._exit(0)
