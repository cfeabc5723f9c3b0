"""Operations are described in words, whatever their kind and state."""

import re
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from awa.batch import kinds
from awa.batch.kinds import base
from awa.batch.kinds.base import Kind
from awa.batch.preview.counting import times
from awa.batch.request import wording

MOVE = {"queue": "escalations"}
MOVE_FIRST = {"queue": "escalations", "priority": 1}


@pytest.mark.parametrize("kind", base.KINDS.values(), ids=lambda kind: kind.name)
def test_every_kind_is_described_with_its_number_of_jobs(kind: type[Kind]) -> None:
    spec = kind.parse(kind.example())
    assert kind.__doc__
    assert kind.title
    assert "47,000 jobs" in spec.command(47_000)
    assert "1 job " in f"{spec.progress(1)} "
    assert spec.result()


@pytest.mark.parametrize(
    ("state", "total", "processed", "numbers"),
    [
        ("pending", None, 0, []),
        ("scanning", 300, 0, []),
        ("running", 47_000, 12, ["47,000"]),
        ("completed", 47_000, 47_000, ["47,000"]),
        ("completed", 47_000, 46_988, ["46,988", "47,000"]),
        ("cancelled", None, 0, ["0"]),
    ],
)
def test_headline_shows_the_numbers_known_in_each_state(
    state: str, total: int | None, processed: int, numbers: list[str]
) -> None:
    row = {
        "op_kind": "move_queue",
        "spec": MOVE,
        "state": state,
        "total_matched": total,
        "processed": processed,
    }
    headline = wording.headline(row)
    assert re.findall(r"[\d,]*\d", headline) == numbers
    assert "escalations" in headline


@pytest.mark.parametrize(
    ("op_kind", "spec"),
    [("purge", {"days": 3}), ("move_queue", {}), ("set_priority", {"x": 1}), ("undo", None)],
)
def test_operations_of_another_version_are_shown_with_their_kind(op_kind: str, spec: Any) -> None:
    row = {"op_kind": op_kind, "spec": spec, "state": "running", "total_matched": 5, "processed": 0}
    assert op_kind in wording.headline(row)
    row["state"] = "completed"
    assert op_kind in wording.headline(row)
    assert wording.selection({"filter": {"of": "later"}}) == '{\n  "of": "later"\n}'


def test_reason_is_shown_if_an_operation_cannot_be_undone() -> None:
    class Discard(base.get("move_queue")):  # type: ignore[misc]
        """Delete the jobs."""

        undoable = False

    lasting, final = kinds.parse("move_queue", MOVE_FIRST), Discard.parse(MOVE_FIRST)
    assert lasting.warnings() == []
    assert len(final.warnings()) == 1


def test_old_times_and_lists_are_formatted() -> None:
    assert wording.old_value("run_at", "2026-06-01T11:55:54.48+02:00") == "2026-06-01 09:55:54 UTC"
    assert wording.old_value("run_at", "infinity") == "infinity"
    assert wording.old_value("without_tags", ["slow", "acme"]) == "slow, acme"


@pytest.mark.parametrize(
    ("op_kind", "spec", "jobs", "expected"),
    [
        ("move_queue", MOVE, 0, "Moved 0 jobs to escalations in 2.0 s."),
        ("set_priority", {"priority": 1}, 2, "Gave 2 jobs priority 1 in 2.0 s."),
        ("retry", {}, 2, "Retried 2 jobs in 2.0 s."),
        ("retry", {"max_attempts": 1}, 1, "Retried 1 job with at most 1 attempt. It took 2.0 s."),
        ("rerun", {}, 1, "Copied 1 job to run again. It took 2.0 s."),
    ],
)
def test_report_keeps_its_duration_apart_from_the_due_time(
    op_kind: str, spec: Any, jobs: int, expected: str
) -> None:
    started_at = datetime(2026, 6, 1, tzinfo=UTC)
    row = {
        "op_kind": op_kind,
        "spec": spec,
        "state": "completed",
        "processed": jobs,
        "pending": 0,
        "started_at": started_at,
        "finalized_at": started_at + timedelta(seconds=2),
    }
    assert wording.report(row) == expected


@pytest.mark.parametrize(
    ("jobs", "expected"), [(1, "1 job when its wait ends"), (2, "2 jobs when their waits end")]
)
def test_waiting_workflows_are_due_when_their_waits_end(jobs: int, expected: str) -> None:
    period = {"when": "waiting", "jobs": jobs, "first_at": None, "last_at": None}
    assert times.in_words([period]) == expected
