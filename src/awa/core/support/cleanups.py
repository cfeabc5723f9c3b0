"""Threads for cleanups that may block, and whose results nobody needs.

They are daemon threads, so that a cleanup that never ends can't keep the process from exiting.
"""

import atexit
import os
import threading
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from queue import SimpleQueue
from typing import Final

from awa.core.logs import Log

CLEANUP_MAX_THREADS: Final = 64
LAST_CLEANUPS_S: Final = 5.0

log = Log("awa.worker")


class Cleanups:
    """Starts each cleanup at once, while there is a thread for it."""

    def __init__(self) -> None:
        # Entered around each cleanup, for a framework that releases what the cleanup has used.
        self.scope: Callable[[], AbstractContextManager[object]] = nullcontext
        self.reset()

    def reset(self) -> None:
        """Begin without threads, as a forked process does."""
        self._waiting: SimpleQueue[Callable[[], None]] = SimpleQueue()
        self._changed = threading.Condition()
        self._unfinished = 0
        self._threads = 0
        self.turn = threading.Lock()  # for the parts of cleanups that must not overlap

    def start(self, cleanup: Callable[[], None]) -> None:
        """Call a function in another thread."""
        with self._changed:
            self._unfinished += 1
            self._waiting.put(cleanup)
            if self._threads < min(self._unfinished, CLEANUP_MAX_THREADS):
                threading.Thread(target=self._serve, name="awa-cleanup", daemon=True).start()
                self._threads += 1

    def finish(self) -> None:
        """Wait a few seconds for the cleanups, before the process exits."""
        with self._changed:
            if not self._changed.wait_for(lambda: not self._unfinished, LAST_CLEANUPS_S):
                log.warning("exiting during cleanups of failed handlers: %d", self._unfinished)

    def _serve(self) -> None:
        while True:
            cleanup = self._waiting.get()
            try:
                with self.scope():
                    cleanup()
            except Exception:
                log.exception("cleaning up after a failed handler failed")
            with self._changed:
                self._unfinished -= 1
                self._changed.notify_all()


CLEANUPS: Final = Cleanups()
atexit.register(CLEANUPS.finish)
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=CLEANUPS.reset)
