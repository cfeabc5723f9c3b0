"""Write for threads that must keep working while nobody reads the log.

A write to a full pipe waits for good, and so does every other thread that then needs the same
handler or stream. The watchdog and the supervisor therefore leave their writes to another thread.
They wait briefly for it, so that messages keep their order as long as the log is read.
"""

import select
import sys
import threading
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Final

from awa.core.logs import NAME, Log, this_thread

WAIT_MAX_S: Final = 0.5
BACKLOG_MAX_WRITES: Final = 1_000

log = Log(NAME)


class _Writer:
    """Runs writes in order, in a thread that exists only while there are some."""

    def __init__(self) -> None:
        self._backlog: deque[Callable[[], object]] = deque()
        self._dropped = 0
        self._lock = threading.Lock()
        self._thread: threading.Thread | None = None

    def add(self, write: Callable[[], object]) -> None:
        """Run a write. Returns at once if an earlier one is still waiting."""
        with self._lock:
            if len(self._backlog) < BACKLOG_MAX_WRITES:
                self._backlog.append(write)
            else:
                self._dropped += 1
            if self._thread is not None and self._thread.is_alive():  # not after a fork
                return
            thread = threading.Thread(target=self._run, name="awa-log", daemon=True)
            thread.start()
            self._thread = thread
        thread.join(WAIT_MAX_S)

    def wait(self, timeout_s: float | None) -> bool:
        """Wait until everything is written. Returns False if the time ended instead."""
        if thread := self._thread:
            thread.join(timeout_s)
        return thread is None or not thread.is_alive()

    def _run(self) -> None:
        while True:
            with self._lock:
                if not (self._backlog or self._dropped):
                    self._thread = None
                    return
                write = self._backlog.popleft() if self._backlog else None
                dropped, self._dropped = self._dropped, 0
            if dropped:
                log.warning("messages were dropped, because nobody read the log: %d", dropped)
            # Rich exits if the reader of the output is gone.
            with suppress(BrokenPipeError, SystemExit):
                if write is not None:
                    write()


writer: Final = _Writer()


@contextmanager
def never_stalling() -> Iterator[None]:
    """Leave Awa's messages from this thread to `writer`, in a block or a decorated function."""
    before, this_thread.writer = this_thread.writer, writer.add
    try:
        yield
    finally:
        this_thread.writer = before


def is_output_full() -> bool:
    """Return whether a write to this process's stdout or stderr would have to wait."""
    streams = [stream for stream in (sys.__stdout__, sys.__stderr__) if stream]
    try:
        return len(select.select((), streams, (), 0)[1]) < len(streams)
    except OSError, ValueError:  # a stream is closed, or Windows can't tell
        return False
