"""Compare the database with the reference model."""

from hypothesis import HealthCheck, Phase, settings
from hypothesis.stateful import run_state_machine_as_test

from tests.concurrency.model.machine import SharedSessions
from tests.concurrency.model.rules_of_undo import UndoRules

STEPS = 100


def compare(url: str, *, examples: int, derandomize: bool) -> None:
    """Run the state machine against the database."""
    shared = SharedSessions(url)

    class Example(UndoRules):
        def __init__(self) -> None:
            super().__init__(shared)

    try:
        run_state_machine_as_test(
            Example,
            settings=settings(
                max_examples=examples,
                stateful_step_count=STEPS,
                derandomize=derandomize,
                database=None,
                deadline=None,
                print_blob=False,
                suppress_health_check=list(HealthCheck),
                # Shrinking a failure takes minutes, which only the long run has.
                phases=[Phase.generate] if derandomize else [Phase.generate, Phase.shrink],
            ),
        )
    finally:
        shared.leave()
