"""The status of an operation: its progress, its rate, and the reason if it does not proceed."""

import re
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from awa.batch.report.progress import operation_status

NOON = datetime(2026, 6, 1, 12, tzinfo=UTC)


def operation(**columns: Any) -> dict[str, Any]:
    """Return a row as `read.get` does: half done after ten seconds, with one chunk per second."""
    row: dict[str, Any] = {
        "op_kind": "move_queue",
        "state": "running",
        "priority": 2,
        "started_at": NOON - timedelta(seconds=10),
        "finalized_at": None,
        "updated_at": NOON,
        "wait_until": None,
        "paced_until": None,
        "not_before": None,
        "cursor": {"after": 5, "pass": 1},
        "max_rows_per_second": None,
        "total_matched": 2_000,
        "processed": 900,
        "skipped": 90,
        "errored": 10,
        "pending": 1_000,
        "chunk_times": [
            {"at_s": float(at), "chunks": 1, "items": 100, "mean_ms": 1_000.0, "max_ms": 1_000}
            for at in range(1, 11)
        ],
    }
    return row | columns


def test_rate_and_time_left_are_based_on_the_last_ten_seconds() -> None:
    now = operation_status(operation(), now=NOON, led=True)
    assert now.active
    assert now.rate_per_s == pytest.approx(100)
    assert now.seconds_left == pytest.approx(10)
    assert now.held is None


def test_rate_ignores_chunks_of_long_ago() -> None:
    times = [{"at_s": 1.0, "chunks": 50, "items": 100_000, "mean_ms": 20.0, "max_ms": 20}]
    times += [
        {"at_s": at, "chunks": 1, "items": 10, "mean_ms": 10.0, "max_ms": 10}
        for at in (91.0, 96.0, 100.0)
    ]
    row = operation(chunk_times=times, started_at=NOON - timedelta(seconds=100))
    now = operation_status(row, now=NOON, led=True)
    assert now.rate_per_s == pytest.approx(30 / 99)


def test_rate_decreases_while_no_chunk_completes() -> None:
    later = operation_status(operation(), now=NOON + timedelta(seconds=90), led=True)
    assert later.rate_per_s == pytest.approx(10)
    assert later.held is not None
    assert "90 s" in later.held


def test_operation_without_a_chunk_has_no_rate() -> None:
    for row in (operation(chunk_times=[]), operation(started_at=None), operation(state="scanning")):
        now = operation_status(row, now=NOON, led=True)
        assert now.rate_per_s is None
        assert now.seconds_left is None


def test_ended_operation_shows_its_average_rate() -> None:
    row = operation(state="completed", pending=0, finalized_at=NOON)
    now = operation_status(row, now=NOON + timedelta(days=1), led=False)
    assert not now.active
    assert now.rate_per_s == pytest.approx(100)
    assert now.held is None
    never = operation_status(
        operation(state="cancelled", started_at=None, finalized_at=NOON), now=NOON, led=False
    )
    assert never.rate_per_s is None


WAITS: list[tuple[dict[str, Any], bool, int, str]] = [
    ({}, False, 0, "leader"),
    ({"state": "pending"}, False, 9, "leader"),
    ({"state": "pending"}, True, 3, ": 3.* 2 run"),
    (
        {"paced_until": NOON + timedelta(seconds=1), "max_rows_per_second": 1_500},
        True,
        0,
        "1,500",
    ),
    (
        {"state": "pending", "not_before": NOON + timedelta(hours=1)},
        True,
        9,
        "2026-06-01 13:00:00 UTC",
    ),
    (
        {"state": "paused", "paused_by": "ada", "paused_reason": "too fast"},
        False,
        0,
        "Paused .*ada.*too fast",
    ),
    ({"state": "paused", "paused_by": "ada", "paused_reason": None}, True, 0, "Paused .*ada"),
    ({"wait_until": NOON + timedelta(seconds=1)}, True, 0, "busy"),
    (
        {
            "wait_until": NOON + timedelta(seconds=1),
            "cursor": {"after": 0, "pass": 4},
            "max_rows_per_second": 5,
        },
        True,
        0,
        "pass 4",
    ),
    ({"updated_at": NOON - timedelta(seconds=12)}, True, 0, "12 s"),
]


@pytest.mark.parametrize(
    ("columns", "led", "ahead", "held"),
    WAITS,
)
def test_status_names_the_reason_why_an_operation_does_not_proceed(
    columns: dict[str, Any], led: bool, ahead: int, held: str
) -> None:
    now = operation_status(operation(**columns), now=NOON, led=led, ahead=ahead, side_by_side=2)
    assert now.held is not None
    assert re.search(held, now.held)


def test_hold_is_the_reason_for_all_active_operations_but_cancelling_ones() -> None:
    hold = {"held": True, "held_by": "ada", "reason": "replica", "held_at": NOON}
    for state in ("pending", "scanning", "running"):
        row = operation(state=state, updated_at=NOON - timedelta(hours=1))
        now = operation_status(row, now=NOON, led=True, ahead=9, hold=hold)
        assert now.held is not None
        assert ("ada" in now.held, "replica" in now.held) == (True, True)
        assert (now.rate_per_s, now.seconds_left) == (None, None)
    stopping = operation_status(operation(state="cancelling"), now=NOON, led=True, hold=hold)
    assert stopping.held is None
    released = {**hold, "held": False}
    assert operation_status(operation(), now=NOON, led=True, hold=released).held is None


def test_status_has_no_reason_if_the_operation_is_next() -> None:
    assert operation_status(operation(state="pending"), now=NOON, led=True, ahead=1).held is None
    past = operation(wait_until=NOON - timedelta(seconds=1))
    assert operation_status(past, now=NOON, led=True).held is None
    stopping = operation(state="cancelling", updated_at=NOON - timedelta(seconds=60))
    assert operation_status(stopping, now=NOON, led=True).held is None


@pytest.mark.parametrize(("action", "has_rate"), [("slowed", True), ("held", False)])
def test_operation_that_the_guard_holds_has_no_rate(action: str, has_rate: bool) -> None:
    throttle = {"action": action, "reason": "a replica is behind", "since": NOON.isoformat()}
    status = operation_status(operation(throttle=throttle), now=NOON, led=True)
    assert (status.rate_per_s is not None, status.seconds_left is not None) == (has_rate, has_rate)
