"""Random actions against the reference model: every job is always in one place.

Every test run uses the same examples. `make soak` uses new ones, for as long as configured.
"""

import pytest
from hypothesis import HealthCheck, Phase, settings
from hypothesis.stateful import run_state_machine_as_test

from tests.proofs.model.machine import SharedSessions
from tests.proofs.model.rules_of_undo import UndoRules

EXAMPLES = 40
STEPS = 100


@pytest.mark.slow
@pytest.mark.timeout(1200)
def test_database_agrees_with_the_reference_model_after_random_actions(database_url: str) -> None:
    compare(database_url, examples=EXAMPLES, derandomize=True)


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
                phases=[Phase.generate, Phase.shrink],
            ),
        )
    finally:
        shared.leave()
