"""Run a script as a worker process, or else a plain command if the script ends too early.

A `manage.py` that opens a port or takes a lock can't run a second time. This file runs by its path
and imports nothing of Awa, because the script may have to patch or configure libraries first.
"""

import json
import os
import runpy
import sys
from pathlib import Path
from typing import Final

# Tells the plain command why it runs, so that it can warn in the format of its log.
FAILURE_VARIABLE: Final = "_AWA_SCRIPT_FAILURE"
FAILURE_MAX_CHARACTERS: Final = 1000


def launch(module: str | None, fallback: list[str], place_variable: str) -> None:
    """Run the script of `sys.argv`. Its command removes `place_variable` from the environment."""
    script = sys.argv[0]
    environment = dict(os.environ)
    try:
        directory = Path.cwd()
    except FileNotFoundError:  # the plain command says what to do
        os.execve(fallback[0], fallback, environment)
    ending: BaseException = SystemExit(0)
    if not os.environ.get("PYTHONSAFEPATH"):
        sys.path.insert(0, str(directory if module else Path(script).resolve().parent))
    try:
        if module is None:
            runpy.run_path(str(directory / script), run_name="__main__")
        else:
            runpy.run_module(module, run_name="__main__", alter_sys=True)
    except (Exception, SystemExit) as problem:
        if place_variable not in os.environ:
            raise
        ending = problem
    if place_variable in os.environ:
        environment[FAILURE_VARIABLE] = describe_failure(module or script, ending)
        sys.stdout.flush()
        os.chdir(directory)
        os.execve(fallback[0], fallback, environment)


def describe_failure(script: str, problem: BaseException) -> str:
    """Return the warning about a script that hasn't reached its command."""
    reason = str(problem) if isinstance(problem, OSError) else repr(problem)
    return (
        f"{script} ended before it reached the command: {reason[:FAILURE_MAX_CHARACTERS]}. This "
        "process starts without the script, and inherits only its environment and import path."
    )


if __name__ == "__main__":
    _, plan, *sys.argv = sys.argv
    launch(*json.loads(plan))
