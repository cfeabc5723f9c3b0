"""Follow the README in the current folder, with the `awa` on the PATH."""

import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from tests.conventions.walk import ROOT
from tests.docs.outputs import missing_line
from tests.docs.pages import Block, blocks
from tests.fixtures.waiting import until

COMMAND_MAX_S = 300
NEWSLETTER_JOBS = 2_000


def run_examples() -> None:
    """Run the first job, the move and its undo, and compare their output with the page."""
    printed = ""
    with ExitStack() as workers:
        for block in blocks(ROOT / "README.md"):
            if block.verb == "save":
                Path(block.rest).write_text(block.text)
            elif block.verb == "background":
                workers.enter_context(_in_background(block))
            elif block.language == "sh" and block.verb != "not":
                printed = _run(_with_operation_id(block.text))
            elif block.verb == "output" and (line := missing_line(block.text, printed)):
                sys.exit(f"{block} shows {line!r}, but the commands printed:\n{printed}")


def check_move_and_undo() -> None:
    """Check that both have changed most of the newsletter. The worker has sent the rest."""
    changed = {operation["op_kind"]: operation["processed"] for operation in _operations()}
    if changed.keys() != {"move_queue", "undo"} or min(changed.values()) < NEWSLETTER_JOBS / 2:
        sys.exit(f"The README should move and restore {NEWSLETTER_JOBS:,} jobs, not: {changed}")
    print("The README's first job, its move and the undo work.")


@contextmanager
def _in_background(block: Block) -> Iterator[None]:
    log = Path("worker.log")
    command = block.text.removesuffix(" &\n")
    with subprocess.Popen(["bash", "-xc", f"exec {command}"]) as worker:
        try:
            until(lambda: log.exists() and block.rest.removeprefix("until ") in log.read_text())
            yield
        finally:
            worker.terminate()


def _with_operation_id(script: str) -> str:
    if "OPERATION_ID" not in script:
        return script
    return script.replace("OPERATION_ID", _operations()[0]["id"])


def _operations() -> list[dict]:
    return json.loads(_run("awa --embedded --json bulk list"))["items"]


def _run(script: str) -> str:
    return subprocess.check_output(["bash", "-exc", script], text=True, timeout=COMMAND_MAX_S)
