"""The commands that pause, resume, change and freeze operations: output and exit codes."""

from collections.abc import Callable
from typing import Any

import pytest

from tests.fixtures.commands import Awa

Rows = Callable[[str], list[tuple[Any, ...]]]
UNKNOWN = "00000000-0000-0000-0000-000000000000"
SUBMIT = ("batch-ops", "submit", "--op-kind", "set_priority", "--filter", '{"queue": "a"}')


@pytest.fixture
def operation(awa: Awa) -> str:
    """Return the id of a pending operation."""
    ran = awa("--json", *SUBMIT, "--spec", '{"priority": 1}', "--yes")
    assert ran.code == 0, ran.err
    return str(ran.document["id"])


def test_operation_can_be_paused_and_resumed(awa: Awa, operation: str) -> None:
    ran = awa("batch-ops", "pause", operation, "--reason", "too fast")
    assert ran.code == 0, ran.err
    assert (operation in ran.out, "paused" in ran.out) == (True, True)
    assert "paused" in awa("batch-ops", "list", "--state", "paused").out
    shown = awa("batch-ops", "show", operation).out
    assert ("pending" in shown, "too fast" in shown) == (True, True)
    assert awa("batch-ops", "pause", operation).code == 4
    resumed = awa("batch-ops", "resume", operation).out
    assert (operation in resumed, "pending" in resumed) == (True, True)
    refused = awa("--json", "batch-ops", "resume", operation)
    assert (refused.code, refused.error["code"]) == (4, "conflict")
    assert refused.error["details"]["state"] == "pending"


def test_rate_and_priority_can_be_changed_while_it_runs(awa: Awa, operation: str) -> None:
    ran = awa("batch-ops", "change", operation, "--max-rows-per-second", "500", "--priority", "1")
    assert ran.code == 0, ran.err
    assert ("500" in ran.out, "priority 1" in ran.out) == (True, True)
    shown = awa("batch-ops", "show", operation).out
    assert ("→ 500/s" in shown, "2 → 1" in shown) == (True, True)
    ran = awa("--json", "batch-ops", "change", operation, "--max-rows-per-second", "off")
    assert ran.document["max_rows_per_second"] is None


@pytest.mark.parametrize(
    ("options", "value"),
    [
        ((), "max_rows_per_second"),
        (("--max-rows-per-second", "fast"), "fast"),
        (("--max-rows-per-second", "0"), "max_rows_per_second"),
        (("--priority", "5"), "priority"),
    ],
)
def test_invalid_rate_is_rejected(
    awa: Awa, operation: str, options: tuple[str, ...], value: str
) -> None:
    ran = awa("batch-ops", "change", operation, *options)
    assert (ran.code, value in ran.err) == (2, True), ran.err


@pytest.mark.parametrize("verb", [("pause",), ("resume",), ("change", "--priority", "1")])
def test_unknown_operations_are_not_found(awa: Awa, verb: tuple[str, ...]) -> None:
    assert awa("batch-ops", verb[0], UNKNOWN, *verb[1:]).code == 3


def test_all_operations_can_be_frozen_and_unfrozen(awa: Awa, operation: str) -> None:
    ran = awa("bulk", "freeze", "--reason", "replica falls behind")
    assert ran.code == 0, ran.err
    assert "replica falls behind" in ran.out
    assert "replica falls behind" in awa("batch-ops", "list").out
    refused = awa("--json", "bulk", "freeze")
    assert (refused.code, refused.error["details"]["reason"]) == (4, "replica falls behind")
    assert awa("bulk", "unfreeze").code == 0
    assert awa("bulk", "unfreeze").code == 4


def test_submit_accepts_rate_priority_and_start_time(awa: Awa) -> None:
    terms = ("--priority", "1", "--max-rows-per-second", "500", "--max-jobs", "10")
    later = ("--not-before", "2999-01-01T00:00:00Z")
    ran = awa("--json", *SUBMIT, "--spec", '{"priority": 1}', "--yes", *terms, *later)
    assert ran.code == 0, ran.err
    row = ran.document
    assert (row["priority"], row["max_rows_per_second"], row["max_jobs"]) == (1, 500, 10)
    assert str(row["not_before"]).startswith("2999-01-01")
    wrong = awa(*SUBMIT, "--spec", '{"priority": 1}', "--yes", "--not-before", "soon")
    assert wrong.code == 2
