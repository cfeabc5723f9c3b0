"""Record the lines that run in Awa's functions and compiled templates.

`make selection` installs this file so that Python imports it when it starts. A program appends each
line to the file `TEST_LINES` when it first reaches it, because a test may kill the program.
"""

import os
import sys
from os import close, write
from os import open as open_file  # tests replace the functions of `os`

CO_OPTIMIZED = 1  # the flag of functions; modules and classes run whenever they are imported
SOURCE = os.path.realpath(__file__).removesuffix("tests/selection/tracing.py") + "src/awa/"
TOOL = 4

# The process that keeps its lines in `own_lines` instead.
own_pid = None
own_lines: set[str] = set()
_path = os.environ.get("TEST_LINES")


def start(path: str) -> None:
    """Record lines from now on, also in forks."""
    global _path  # noqa: PLW0603
    _path = path
    events = sys.monitoring.events
    sys.monitoring.use_tool_id(TOOL, "selection")
    sys.monitoring.register_callback(TOOL, events.PY_START, _on_start)
    sys.monitoring.register_callback(TOOL, events.LINE, _on_line)
    sys.monitoring.set_events(TOOL, events.PY_START)
    os.register_at_fork(after_in_child=sys.monitoring.restart_events)


def _on_start(code, _offset):
    if code.co_flags & CO_OPTIMIZED and code.co_filename.startswith(SOURCE):
        sys.monitoring.set_local_events(TOOL, code, sys.monitoring.events.LINE)
    return sys.monitoring.DISABLE


def _on_line(code, number, getpid=os.getpid):
    line = f"{code.co_filename[len(SOURCE) :]}:{number}"
    if getpid() == own_pid:
        own_lines.add(line)
        return sys.monitoring.DISABLE
    try:
        file = open_file(_path, os.O_WRONLY | os.O_APPEND)
    except OSError:  # the program has no descriptor left, or has outlived the run: try again later
        return None
    write(file, f"{line}\n".encode())
    close(file)
    return sys.monitoring.DISABLE


if _path:
    start(_path)
