"""An operation submits exactly what was previewed, with a plan token or a confirmation."""

import shlex
from collections.abc import Callable
from datetime import timedelta
from typing import Any

import pytest

from awa import Client
from awa.batch.cli import submit
from tests.fixtures.commands import Awa
from tests.fixtures.plans import aged, unbounded

Rows = Callable[[str], list[tuple[Any, ...]]]

MOVE = (
    "--op-kind", "move_queue", "--filter", '{"queue": "mail"}', "--spec", '{"queue": "other"}',
)  # fmt: skip


@pytest.fixture(autouse=True)
def _backlog(awa: Awa) -> None:
    enqueue(awa, 30)


def enqueue(awa: Awa, count: int) -> None:
    ran = awa("enqueue", "--kind", "send", "--queue", "mail", "--repeat", str(count))
    assert ran.code == 0, ran.err


def token_of(awa: Awa) -> str:
    seen = awa("--json", "batch-ops", "preview", *MOVE).document
    token = seen["plan_token"]
    assert isinstance(token, str)
    return token


def submitted(rows: Rows) -> int:
    count: int = rows("SELECT count(*) FROM awa.batch_operations")[0][0]
    return count


def test_preview_ends_with_the_command_that_submits_it(awa: Awa, rows: Rows) -> None:
    output = awa("batch-ops", "preview", *MOVE).out
    words = shlex.split(output.splitlines()[-1])
    assert words[:3] == ["awa", "bulk", "move"]
    ran = awa(*words[1:], "--yes")
    assert ran.code == 0, ran.err
    assert submitted(rows) == 1


def test_command_for_an_empty_filter_contains_all(awa: Awa, rows: Rows) -> None:
    output = awa(
        "batch-ops", "preview", "--op-kind", "set_priority", "--spec", '{"priority": 1}'
    ).out
    words = shlex.split(output.splitlines()[-1])
    assert "--all" in words
    assert awa(*words[1:], "--yes").code == 0
    assert submitted(rows) == 1


def test_preview_without_matches_shows_no_command(awa: Awa) -> None:
    output = awa(
        "batch-ops", "preview", "--op-kind", "set_priority", "--spec", '{"priority": 1}',
        "--filter", '{"queue": "empty"}',
    ).out  # fmt: skip
    assert "submit" not in output


@unbounded
def test_changed_backlog_is_rejected_with_the_difference(awa: Awa, rows: Rows) -> None:
    token = token_of(awa)
    enqueue(awa, 20)
    ran = awa("batch-ops", "submit", *MOVE, "--yes", "--plan", token)
    assert ran.code == 4
    assert all(value in ran.err for value in ("30", "50", "mail", "AWA_PLAN_DRIFT_PERCENT"))
    error = awa("--json", "batch-ops", "submit", *MOVE, "--yes", "--plan", token).error
    assert (error["code"], error["details"]["difference"]) == ("plan_drifted", 20)
    assert error["details"]["tolerance"] == 3
    assert submitted(rows) == 0
    assert awa("batch-ops", "submit", *MOVE, "--yes", "--plan", token_of(awa)).code == 0


def test_submission_without_a_plan_accepts_any_backlog(awa: Awa, rows: Rows) -> None:
    assert awa("batch-ops", "submit", *MOVE, "--yes").code == 0
    assert submitted(rows) == 1


def test_plan_token_of_another_operation_is_rejected(awa: Awa, rows: Rows) -> None:
    token = token_of(awa)
    other = (*MOVE[:-1], '{"queue": "elsewhere"}')
    ran = awa("--json", "batch-ops", "submit", *other, "--yes", "--plan", token)
    assert (ran.code, ran.error["code"]) == (2, "invalid")
    assert [field["field"] for field in ran.error["fields"]] == ["spec"]
    assert submitted(rows) == 0


def test_altered_plan_token_is_rejected_without_being_printed(awa: Awa, rows: Rows) -> None:
    wrong = token_of(awa)[:-12] + 12 * "A"
    ran = awa("batch-ops", "submit", *MOVE, "--yes", "--plan", wrong)
    assert ran.code == 2
    assert "plan_token" in ran.err
    assert wrong not in ran.err
    assert submitted(rows) == 0


def test_expired_plan_token_is_rejected(awa: Awa, rows: Rows, database_url: str) -> None:
    old = aged(database_url, token_of(awa), timedelta(hours=2))
    ran = awa("--json", "batch-ops", "submit", *MOVE, "--yes", "--plan", old)
    assert (ran.code, ran.error["code"]) == (4, "plan_expired")
    assert submitted(rows) == 0


@unbounded
def test_tolerance_is_a_setting(awa: Awa, rows: Rows, monkeypatch: pytest.MonkeyPatch) -> None:
    token = token_of(awa)
    enqueue(awa, 1)
    monkeypatch.setenv("AWA_PLAN_DRIFT_JOBS", "0")
    assert awa("batch-ops", "submit", *MOVE, "--yes", "--plan", token).code == 4
    monkeypatch.setenv("AWA_PLAN_DRIFT_PERCENT", "5")
    assert awa("batch-ops", "submit", *MOVE, "--yes", "--plan", token).code == 0
    assert submitted(rows) == 1


@unbounded
def test_person_is_offered_the_jobs_that_are_left(
    awa: Awa, rows: Rows, monkeypatch: pytest.MonkeyPatch, database_url: str
) -> None:
    questions: list[str] = []
    monkeypatch.setattr(submit, "refuse_unattended", lambda *_: None)
    monkeypatch.setattr(
        "awa.batch.cli.questions.confirm", lambda _, question: questions.append(question)
    )
    cancel = ("--op-kind", "cancel", "--filter", '{"kind": "send"}')
    token = awa("--json", "batch-ops", "preview", *cancel).document["plan_token"]
    with Client(database_url) as client:
        client.drain_queue("mail")
    assert awa("enqueue", "--kind", "send", "--queue", "sms", "--repeat", "9").code == 0
    ran = awa("batch-ops", "submit", *cancel, "--plan", token)
    assert (ran.code, submitted(rows)) == (0, 2)
    assert "9 more in queue sms" in " ".join(ran.out.split())
    assert questions[-1].endswith("Change the 9 that are left?")


def test_summary_counts_the_jobs_of_the_plan(awa: Awa) -> None:
    token = token_of(awa)
    enqueue(awa, 20)
    ran = awa("batch-ops", "submit", *MOVE, "--yes", "--plan", token)
    assert (ran.code, "\n30 jobs would be" in ran.out) == (0, True)
    assert "20 jobs arrived after" in ran.out
