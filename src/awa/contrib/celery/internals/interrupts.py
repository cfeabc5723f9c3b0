"""Raise an exception in the task of a pool process, at a time limit or when it is terminated."""

import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

from celery.exceptions import SoftTimeLimitExceeded


class Ended(SystemExit):
    """Ends a task. As with Celery's SIGTERM, its `finally` blocks run before its process exits."""


class TimedOut(Ended):
    """Ends a task at its hard time limit."""


_due: Final[list[type[BaseException]]] = []


class _Task:
    is_running = False
    ignores_soft_limit = False


def interrupt(problem: type[BaseException]) -> None:
    """Raise an exception in the task or its hook, if that is still running."""
    _due.append(problem)
    signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGUSR1)


def handle_signal(*_: object) -> None:
    """Handle SIGUSR1, which has no effect outside of a task."""
    if _Task.is_running:
        problem = _due.pop() if _due else SoftTimeLimitExceeded  # which that signal means in Celery
        if not (problem is SoftTimeLimitExceeded and _Task.ignores_soft_limit):
            raise problem
    else:
        _due.clear()


@contextmanager
def uninterrupted() -> Iterator[None]:
    """Delay interruptions until the end of the block."""
    before = signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


@contextmanager
def without_soft_limit() -> Iterator[None]:
    """Inside `uninterrupted`, discard the soft time limit and let other interruptions through."""
    try:
        _Task.ignores_soft_limit = True
        signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGUSR1])
        yield
    finally:
        _Task.ignores_soft_limit = False
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])


@contextmanager
def interruptible(
    soft_s: float | None, hard_s: float | None, on_soft: Callable[[], object]
) -> Iterator[None]:
    """Let `interrupt` and the time limits reach the block, in the main thread."""

    def at_soft_limit() -> None:
        on_soft()
        interrupt(SoftTimeLimitExceeded)

    timers = [threading.Timer(soft_s, at_soft_limit)] if soft_s else []
    timers += [threading.Timer(hard_s, interrupt, [TimedOut])] if hard_s else []
    try:
        _Task.is_running = True
        for timer in timers:
            timer.start()
        yield
    finally:
        _Task.is_running = False
        for timer in timers:
            timer.cancel()
