"""Exceptions of the application: which ones end an attempt, and how they are stored."""

import asyncio
import errno
import traceback
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final, NamedTuple

from awa.core.engine.working.finish import AttemptError
from awa.core.errors import text_of
from awa.core.interpreter.bytecode import is_at_raise
from awa.core.json import bounded
from awa.core.outcome import Decision, RetryAfter, decision_in

ERROR_MAX_CHARS: Final = 4_000
TRACEBACK_MAX_CHARS: Final = 8_000
CAUSES_MAX_EXCEPTIONS: Final = 10
NO_TRACEBACK: Final = "The traceback can't be formatted"
_ORIGINAL: Final = "_awa_original"  # see `note_original`
_WORKER: Final = ("awa.apps.worker.", "awa.core.arguments.signature")


class RemoteTraceback(Exception):
    """The cause of an exception that was built from a stored error. Its text is the traceback."""


class ProcessDied(Exception):
    """The process of a handler has ended without a result."""

    exit_reason: str | None = None
    """The signal or exit code in words, if the handler had started."""


class _Original(NamedTuple):
    """An error as another process has described it, and the text that its copy arrived with."""

    error: AttemptError
    text_of_copy: str


def note_original(copy: BaseException, error: AttemptError) -> None:
    """Have an exception from another process stored as it was there, unless its text changes."""
    vars(copy)[_ORIGINAL] = _Original(error, text_of(copy))


def error_in(raised: BaseException) -> BaseException | None:
    """Return the error in what a handler has raised. Of decisions, only `RetryAfter` has one."""
    if (decision := decision_in(raised)) is None:
        return raised
    cause = decision.__cause__ if isinstance(decision, RetryAfter) else None
    return None if isinstance(cause, Decision) else cause


def is_retried(problem: BaseException, listed: tuple[type[BaseException], ...] | None) -> bool:
    """Return whether a task's `autoretry_for` allows a retry. In a group, all errors must."""
    if listed is None or isinstance(problem, (ProcessDied, *listed)):
        return True
    return isinstance(problem, BaseExceptionGroup) and problem.split(listed)[1] is None


def is_port_taken(problem: BaseException) -> bool:
    """Return whether an exception, or a cause of it, says that an address is already in use."""
    for _ in range(CAUSES_MAX_EXCEPTIONS):
        if isinstance(problem, OSError) and problem.errno == errno.EADDRINUSE:
            return True
        if (cause := problem.__cause__ or problem.__context__) is None:
            break
        problem = cause
    return False


def is_from_outside(problem: BaseException) -> bool:
    """Return whether this exception must end the program and not only an attempt.

    A real Ctrl-C, or a coroutine that is closed with its event loop, interrupts the application's
    code anywhere. The application itself can only raise the same exceptions with `raise`.
    """
    if not isinstance(problem, KeyboardInterrupt | GeneratorExit) or _ORIGINAL in vars(problem):
        return False
    last = problem.__traceback__
    while last is not None and last.tb_next is not None:
        last = last.tb_next
    return last is None or not is_at_raise(last)


@contextmanager
def only_exceptions() -> Iterator[None]:
    """Convert the application's BaseException to a RuntimeError, so that it can't end an asyncio
    task or the event loop.
    """
    try:
        yield
    except Exception:
        raise
    except BaseException as problem:
        if is_from_outside(problem) or is_cancelling():
            raise
        raise RuntimeError(f"{type(problem).__name__}: {text_of(problem)}") from problem


def is_cancelling() -> bool:
    """Return whether the current task was cancelled. Its code can raise that error too."""
    task = asyncio.current_task()
    return task is not None and task.cancelling() > 0


def without_worker(problem: BaseException, *modules: str) -> BaseException:
    """Remove the worker's frames, and the frames of `modules`, from the beginning of the traceback.

    They tell the reader nothing, and they would keep the attempt in memory.
    """
    frame = problem.__traceback__
    skipped = _WORKER + modules
    while frame is not None and frame.tb_frame.f_globals.get("__name__", "").startswith(skipped):
        frame = frame.tb_next
    return problem if frame is None else problem.with_traceback(frame)


def stored_error(problem: BaseException, message: str | None = None) -> AttemptError:
    """Return an exception as it is stored with the job: shortened, and without characters that
    jsonb rejects.
    """
    original: _Original | None = vars(problem).get(_ORIGINAL)
    if original is not None and message is None and original.text_of_copy == text_of(problem):
        return original.error.copy()
    text = message or text_of(problem) or type(problem).__name__
    error = AttemptError(error=bounded(text, ERROR_MAX_CHARS), kind=type(problem).__name__)
    if problem.__traceback__ is not None:
        error["traceback"] = bounded(_traceback(problem), TRACEBACK_MAX_CHARS)
    return error


def _traceback(problem: BaseException) -> str:
    if isinstance(problem.__cause__, RemoteTraceback):
        return str(problem.__cause__)
    try:
        return "".join(traceback.format_exception(problem))
    except Exception as failure:  # such as RecursionError for deeply nested groups
        return f"{NO_TRACEBACK}: {type(failure).__name__}"
