"""Allowed state changes of operations."""

from itertools import product

import pytest

from awa.batch.operation import (
    ACTIVE_OPERATION_STATES,
    FINAL_OPERATION_STATES,
    OPERATION_MOVES,
    OperationState,
    check_operation_move,
)
from awa.core.errors import Conflict


@pytest.mark.parametrize(("before", "after"), list(product(OperationState, OperationState)))
def test_invalid_state_changes_of_operations_are_rejected(
    before: OperationState, after: OperationState
) -> None:
    if (before, after) in OPERATION_MOVES:
        check_operation_move(before, after)
        return
    with pytest.raises(Conflict) as refused:
        check_operation_move(before, after)
    assert refused.value.details == {"state": before.value, "wanted": after.value}


def test_late_cancellation_is_rejected_with_a_hint() -> None:
    hints = []
    for before in (OperationState.COMPLETED, OperationState.CANCELLED, OperationState.CANCELLING):
        with pytest.raises(Conflict, match=before) as refused:
            check_operation_move(before, OperationState.CANCELLING)
        hints.append(refused.value.hint)
    assert hints[0] == hints[1] != hints[2]


def test_only_final_operation_states_have_no_successor() -> None:
    assert {"completed", "cancelled", "failed"} == FINAL_OPERATION_STATES
    assert {before for before, _ in OPERATION_MOVES} == ACTIVE_OPERATION_STATES
