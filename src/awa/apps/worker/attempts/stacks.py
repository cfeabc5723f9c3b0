"""Find the line of application code that a handler is running, or that raised an error."""

import asyncio
import linecache
import os
import sys
import sysconfig
from collections.abc import Iterator
from contextlib import suppress
from itertools import dropwhile
from pathlib import Path
from traceback import walk_tb
from types import FrameType
from typing import Any, Final

from awa.apps.worker.attempts.attempt import Attempt, Stack

FRAMES_MAX: Final = 100
CODE_MAX_CHARS: Final = 200
PROCESS_WAIT_S: Final = 0.5
_LIBRARIES: Final = (
    *(sysconfig.get_path(name) + os.sep for name in ("stdlib", "platstdlib", "purelib", "platlib")),
    f"{Path(__file__).parents[3]}{os.sep}",  # Awa, which may be installed from a checkout
)
_ENGINE: Final = ("awa.apps.worker", "awa.core")
_EVENT_LOOP: Final = ("asyncio.events", "asyncio.base_events", "asyncio.runners")


def line_of_thread(thread_id: int) -> str | None:
    """Return the current line of a thread, such as "shop/mail.py:42 in send_email".

    Returns None if it runs no code of the application.
    """
    return _application_line(_frames_of_thread(thread_id))


def line_of_handler(attempt: Attempt) -> str | None:
    """Return the current line of a running attempt's handler, or None."""
    if (executor := attempt.executor) is not None:
        return executor.line()
    thread_id = attempt.calling_thread()  # it may outlive a cancelled handler
    return None if thread_id is None else line_of_thread(thread_id)


def line_of_task(task: asyncio.Task[Any]) -> str | None:
    """Return the current line of an asyncio task, or None."""
    return _application_line(reversed(list(_frames_of_coroutine(task.get_coro()))))


async def stack_of_handler(attempt: Attempt | None) -> Stack | None:
    """Return the calls of a handler, the innermost last. Empty if it isn't running.

    Returns None if its process doesn't respond, for example because it holds the GIL.
    """
    if attempt is None:
        return []
    if attempt.executor is None:
        thread_id = attempt.calling_thread()
        return [] if thread_id is None else stack_of_thread(thread_id)
    try:
        async with asyncio.timeout(PROCESS_WAIT_S):
            return await attempt.executor.stack(attempt)
    except TimeoutError:
        return None


def stack_of_task(task: asyncio.Task[Any]) -> Stack:
    """Return the calls of an asyncio task, the innermost last."""
    return _stack(_frames_of_coroutine(task.get_coro()))


def stack_of_thread(thread_id: int) -> Stack:
    """Return the calls of a thread, the innermost last."""
    return _stack(reversed(list(_frames_of_thread(thread_id))))


def _stack(frames: Iterator[FrameType]) -> Stack:
    """Describe frames without the values of their variables, which may be secret."""
    return [
        {
            "line": _line(frame),
            "code": linecache.getline(path, frame.f_lineno or 0).strip()[:CODE_MAX_CHARS],
            "library": path.startswith((*_LIBRARIES, "<")) or _is_engine(frame),
        }
        for frame in list(dropwhile(_is_engine, frames))[-FRAMES_MAX:]
        for path in [frame.f_code.co_filename]
    ]


def _is_engine(frame: FrameType) -> bool:
    module = str(frame.f_globals.get("__name__", ""))
    return frame.f_code.co_filename == "<string>" or module.startswith(
        (*_ENGINE, "threading", "concurrent.futures")
    )


def line_of_import_error(error: BaseException) -> str | None:
    """Return the line that raised an error while the caller imported a module, or None."""
    frames = [frame for frame, _ in walk_tb(error.__traceback__)][1:]  # without the caller
    return _application_line(
        frame
        for frame in reversed(frames)
        if not str(frame.f_globals.get("__name__", "")).startswith("importlib")
    )


def _frames_of_thread(thread_id: int) -> Iterator[FrameType]:
    frame = sys._current_frames().get(thread_id)
    while frame is not None:
        yield frame
        frame = frame.f_back


def _frames_of_coroutine(coroutine: Any) -> Iterator[FrameType]:
    """Yield the frames of a coroutine and of those that it awaits, the outermost first."""
    while coroutine is not None:
        frame = getattr(coroutine, "cr_frame", None) or getattr(coroutine, "ag_frame", None)
        if frame is None:
            return
        yield frame
        coroutine = getattr(coroutine, "cr_await", None) or getattr(coroutine, "ag_await", None)


def _application_line(innermost_first: Iterator[FrameType]) -> str | None:
    """Return the innermost line outside of libraries.

    If the application itself is installed as a library, return the line in its handler.
    """
    handler: FrameType | None = None
    for frame in innermost_first:
        module = str(frame.f_globals.get("__name__", ""))
        if module.startswith(_EVENT_LOOP):
            return None
        if module.startswith(_ENGINE):
            if handler is not None:
                break
        elif frame.f_code.co_filename.startswith((*_LIBRARIES, "<")):
            handler = frame
        else:
            return _line(frame)
    return None if handler is None else _line(handler)


def _line(frame: FrameType) -> str:
    path = Path(frame.f_code.co_filename)
    # The file can be in another folder, and the current folder may have been deleted.
    with suppress(ValueError, OSError):
        path = path.relative_to(Path.cwd())
    return f"{path}:{frame.f_lineno} in {frame.f_code.co_name}"
