"""An attempt has one end, and only its own methods change it."""

import ast
from types import SimpleNamespace
from uuid import uuid4

import pytest

from awa.apps.worker.attempts.attempt import Attempt, State, StopReason, WorkerLedger
from awa.apps.worker.attempts.results import COMPLETED
from awa.core.tasks.task import Tasks
from tests.conventions.walk import SOURCE

STEPS = {
    State.RUNNING: lambda attempt: attempt.start(Tasks()),
    State.ENDED: lambda attempt: attempt.end(COMPLETED, 0.0),
    State.DROPPED: lambda attempt: attempt.drop(StopReason.LOST, 0.0),
}


@pytest.mark.parametrize("first", STEPS)
@pytest.mark.parametrize("second", STEPS)
def test_attempt_never_leaves_a_final_state(first, second):
    attempt = Attempt(
        SimpleNamespace(lane_seq=1, metadata=None), WorkerLedger(uuid4(), None, None, None), 0.0
    )
    STEPS[first](attempt)
    STEPS[second](attempt)
    assert attempt.state is (second if first is State.RUNNING else first)
    assert (attempt.why is StopReason.LOST) == (attempt.state is State.DROPPED)


def test_no_other_module_assigns_to_an_attempt():
    writers = {
        path.relative_to(SOURCE).parts[-2:]
        for path in SOURCE.rglob("*.py")
        if "attempt." in (text := path.read_text())
        for node in ast.walk(ast.parse(text))
        if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store)
        if node.attr in Attempt.__slots__ and ast.unparse(node.value).endswith("attempt")
    }
    assert writers == {("attempts", "ledger.py")}  # which owns its `cell`
