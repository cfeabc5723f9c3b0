"""The variables through which Celery's signal handlers and its test helper talk to a worker."""

from typing import Any

from celery import _state
from celery.worker import state


def should_stop() -> bool:
    """Return whether a warm shutdown was requested."""
    return _is_set(state.should_stop)


def should_terminate() -> bool:
    """Return whether a cold shutdown was requested."""
    return _is_set(state.should_terminate)


def _is_set(flag: object) -> bool:
    return flag is not None and flag is not False  # 0 is an exit code


def exit_if_asked() -> None:
    """Raise the exception with which Celery ends its worker after such a request."""
    state.maybe_shutdown()


def forbid_waiting_for_tasks() -> None:
    """Make `AsyncResult.get()` raise an error in this process, as in Celery's workers."""
    _state._set_task_join_will_block(True)


def release_test(worker: Any) -> None:
    """Keep a test from waiting forever for a worker that couldn't start."""
    if (started := getattr(worker, "_on_started", None)) is not None:
        started.set()
