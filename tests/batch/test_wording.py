"""Operations are described in words, whatever their kind and state."""

import re
from typing import Any

import pytest

from awa.batch import kinds, wording
from awa.batch.kinds import base
from awa.batch.kinds.base import Kind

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
