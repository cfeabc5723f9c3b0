"""`awa bulk undo` shows a preview, asks, and submits. Without a terminal it needs `--yes`."""

import shlex
from collections.abc import Callable
from typing import Any

import pytest

from awa import Client
from tests.fixtures.commands import Awa, Program

Rows = Callable[[str], list[tuple[Any, ...]]]
UNKNOWN = "00000000-0000-0000-0000-000000000000"
MOVE = (
    "batch-ops", "submit", "--op-kind", "move_queue", "--filter", '{"queue": "mail"}',
    "--spec", '{"queue": "other"}', "--yes", "--watch",
)  # fmt: skip


@pytest.fixture
def moved(awa: Awa, leader: Program) -> str:
    """Return the id of an operation that has moved 30 jobs."""
    assert leader.process.poll() is None
    assert awa("enqueue", "--kind", "send", "--queue", "mail", "--repeat", "30").code == 0
    ran = awa("--json", *MOVE)
    assert ran.code == 0, ran.err
    (listed,) = awa("--json", "batch-ops", "list").document["items"]
    return str(listed["id"])


def test_undo_restores_jobs_and_reports_them(awa: Awa, rows: Rows, moved: str) -> None:
    ran = awa("batch-ops", "undo", moved, "--yes", "--watch", "--reason", "wrong queue")
    assert ran.code == 0, ran.err
    assert ("30 jobs" in ran.out, moved in ran.out) == (True, True)
    assert rows("SELECT queue, count(*) FROM awa.jobs GROUP BY 1") == [("mail", 30)]
    ((undo, reason),) = rows(
        "SELECT id::text, reason FROM awa.batch_operations WHERE op_kind = 'undo'"
    )
    assert reason == "wrong queue"
    shown = " ".join(awa("batch-ops", "show", moved).out.split())
    assert f"{undo} (completed, 30 jobs" in shown
    shown = awa("batch-ops", "show", undo).out
    assert moved in shown
    assert "filter" not in shown
    again = awa("--json", "batch-ops", "undo", moved, "--yes")
    assert (again.code, again.error["code"]) == (4, "conflict")
    assert again.error["details"]["undo"] == undo


def test_preview_of_an_undo_ends_with_the_command_that_submits_it(
    awa: Awa, rows: Rows, moved: str, database_url: str
) -> None:
    ran = awa("batch-ops", "undo", moved, "--preview")
    assert ran.code == 0, ran.err
    assert rows("SELECT count(*) FROM awa.batch_operations") == [(1,)]
    assert awa("--json", "batch-ops", "undo", moved, "--preview").document["total_matched"] == 30
    words = shlex.split(ran.out.splitlines()[-1])
    assert words[:4] == ["awa", "bulk", "undo", moved]
    with Client(database_url) as client:
        client.drain_queue("other")
    output = awa("batch-ops", "undo", moved, "--preview").out
    assert "30 jobs: already cancelled" in output
    assert "awa bulk" not in output
    assert awa(*words[1:], "--yes").code == 0


def test_undo_without_a_terminal_needs_the_option_yes(awa: Awa, rows: Rows) -> None:
    ran = awa("batch-ops", "undo", UNKNOWN)
    assert (ran.code, "--yes" in ran.err) == (4, True)
    assert f"awa bulk undo {UNKNOWN} --preview" in " ".join(ran.err.split())
    assert rows("SELECT count(*) FROM awa.batch_operations") == [(0,)]
    assert awa("batch-ops", "undo", UNKNOWN, "--yes").code == 3
    assert awa("batch-ops", "undo", "no id", "--yes").code == 2
