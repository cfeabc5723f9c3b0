"""Invalid input is rejected before anything changes, with an exit code, a message and a
suggestion.
"""

import re
from collections.abc import Callable
from typing import Any
from uuid import uuid4

import pytest

from tests.fixtures.commands import Awa

MOVE = ("--op-kind", "move_queue", "--spec", '{"queue": "other"}')
RAISE = ("--op-kind", "set_priority", "--spec", '{"priority": 1}')
LONG = "q" * 201


@pytest.mark.parametrize("verb", [("preview",), ("submit", "--yes")])
@pytest.mark.parametrize(
    ("arguments", "field", "value"),
    [
        ((*MOVE, "--filter", '{"queu": "a"}'), "queu", "'queue'"),
        ((*MOVE, "--filter", '{"queue": 7}'), "queue", "7"),
        ((*MOVE, "--filter", '{"ids": ["7"]}'), "ids", "'7'"),
        ((*MOVE, "--filter", '{"state": "sleeping"}'), "state", "'sleeping'"),
        (
            (*MOVE, "--filter", '{"state": "completed"}'),
            "state",
            "scheduled, available, retryable",
        ),
        ((*MOVE, "--filter", '{"queue": ""}'), "queue", "empty"),
        ((*MOVE, "--filter", f'{{"queue": "{LONG}"}}'), "queue", "200"),
        (
            (*MOVE, "--filter", '{"created_at_gte": "2026-06-01T00:00:00"}'),
            "created_at_gte",
            "offset",
        ),
        (
            (
                *MOVE,
                "--filter",
                '{"run_at_gte": "2026-06-02T00:00:00Z", "run_at_lt": "2026-06-01T00:00:00Z"}',
            ),
            "run_at",
            "run_at_lt",
        ),
        ((*MOVE, "--filter", '{"queue": null}'), "queue", "null"),
        ((*MOVE, "--filter", "[]"), "filter", "list"),
        ((*MOVE, "--filter", "{queue: a}"), "filter", "{queue: a}"),
        (("--op-kind", "move_queu", "--spec", "{}"), "op_kind", "'move_queue'"),
        (("--op-kind", "set_priority", "--spec", '{"priority": 0}'), "priority", "1"),
        (("--op-kind", "set_priority", "--spec", '{"priority": 5}'), "priority", "4"),
        (("--op-kind", "set_priority", "--spec", '{"priority": "1"}'), "priority", "'1'"),
        (("--op-kind", "set_priority", "--spec", '{"prority": 1}'), "prority", "'priority'"),
        (("--op-kind", "move_queue", "--spec", '{"queue": ""}'), "queue", "empty"),
        (("--op-kind", "move_queue", "--spec", f'{{"queue": "{LONG}"}}'), "queue", "200"),
    ],
)
def test_invalid_options_of_a_batch_operation_are_rejected(
    bare: Awa, verb: tuple[str, ...], arguments: tuple[str, ...], field: str, value: str
) -> None:
    """No database is configured, so these errors need none."""
    ran = bare("--json", "batch-ops", *verb, *arguments)
    assert ran.code == 2, ran.err
    assert field in " ".join(problem["field"] for problem in ran.error["fields"])
    assert value in ran.error["message"]


def test_empty_filter_needs_the_option_all(awa: Awa, rows: Callable[[str], list[Any]]) -> None:
    ran = awa("batch-ops", "submit", *RAISE, "--yes")
    assert ran.code == 2
    assert "--all" in ran.err
    assert awa("batch-ops", "submit", *RAISE, "--yes", "--filter", '{"ids": []}').code == 2
    assert rows("SELECT FROM awa.batch_operations") == []
    assert awa("batch-ops", "submit", *RAISE, "--yes", "--all").code == 0


def test_preview_accepts_an_empty_filter(awa: Awa) -> None:
    assert awa("batch-ops", "preview", *RAISE).code == 0


JOBS: list[tuple[tuple[str, ...], list[str]]] = [
    (("--kind", "k", "--priority", "0"), ["priority", "1", "4", "0"]),
    (("--kind", "k", "--priority", "5"), ["priority", "1", "4", "5"]),
    (("--kind", "k", "--queue", ""), ["queue", "empty"]),
    (("--kind", "k", "--queue", LONG), ["queue", "200"]),
    (("--kind", ""), ["kind", "empty"]),
    (("--kind", "k", "--args", "{"), ["--args", "JSON"]),
    (("--kind", "k", "--run-at", "2026-06-01T00:00:00"), ["--run-at", "2026-06-01T00:00:00Z"]),
    (("--kind", "k", "--run-at", "soon"), ["--run-at", "soon"]),
    (("--kind", "k", "--max-attempts", "0"), ["--max-attempts", "1", "0"]),
    (("--kind", "k", "--tag", ""), ["tag", "empty"]),
    ((), ["--kind", "--file"]),
    (("--file", "nowhere.ndjson"), ["nowhere.ndjson"]),
    (("--file", "x", "--args", "{}"), ["--args"]),
]


@pytest.mark.parametrize(
    ("arguments", "values"),
    JOBS,
)
def test_invalid_options_of_enqueue_are_rejected(
    awa: Awa, rows: Callable[[str], list[Any]], arguments: tuple[str, ...], values: list[str]
) -> None:
    ran = awa("enqueue", *arguments)
    assert ran.code == 2, ran.err
    assert [value for value in values if value not in ran.err] == []
    assert rows("SELECT FROM awa.jobs") == []


@pytest.mark.parametrize(
    "arguments",
    [
        ("job", "set-priority", "1", "0"),
        ("job", "set-priority", "1", "5"),
        ("job", "move", "1", ""),
        ("job", "move", "1", LONG),
        ("job", "show", "one"),
        ("job", "list", "--state", "sleeping"),
        ("job", "list", "--limit", "0"),
        ("queue", "pause", ""),
        ("queue", "pause", LONG),
        ("batch-ops", "show", "7"),
        ("batch-ops", "list", "--state", "sleeping"),
        ("batch-ops", "list", "--cursor", "nonsense"),
        ("batch-ops", "purge", "--yes"),
        ("batch-ops", "purge", "--yes", "--before", "2026-06-01T00:00:00"),
        ("batch-ops", "purge", "--yes", "--before", "2999-01-01"),
        ("serve", "--port", "70000"),
        ("serve", "--port", "0", "--root-path", "no path"),
        ("worker", "run", "nonsense"),
        ("worker", "run", "no.such.module:client"),
        ("worker", "run", "json:dumps"),
        ("worker", "run", "x:y", "--queue", "a=0"),
        ("worker", "run", "x:y", "--roles", "boss"),
        ("bench", "--jobs", "0"),
        ("demo", "--rounds", "0"),
        ("nonsense",),
        ("job",),
        (),
        ("job", "list", "--nonsense"),
    ],
)
def test_invalid_options_of_other_commands_are_rejected(
    awa: Awa, arguments: tuple[str, ...]
) -> None:
    ran = awa(*arguments)
    assert ran.code == 2, ran.err
    assert ran.err.strip()


def test_mistyped_command_suggests_the_nearest_one(awa: Awa) -> None:
    ran = awa("batch-op", "list")
    assert ran.code == 2
    assert "'batch-ops'" in ran.err


@pytest.mark.parametrize(
    "arguments",
    [
        ("job", "show", "999999999"),
        ("job", "cancel", "999999999"),
        ("job", "retry", "999999999"),
        ("job", "set-priority", "999999999", "1"),
        ("job", "move", "999999999", "other"),
        ("queue", "stats", "never-seen"),
        ("queue", "resume", "never-seen"),
        ("batch-ops", "show", str(uuid4())),
        ("batch-ops", "items", str(uuid4())),
        ("batch-ops", "watch", str(uuid4())),
        ("batch-ops", "cancel", str(uuid4())),
    ],
)
def test_not_found_has_exit_code_3(awa: Awa, arguments: tuple[str, ...]) -> None:
    ran = awa("--json", *arguments)
    assert ran.code == 3, ran.err
    assert ran.error["code"] == "not_found"


@pytest.mark.parametrize(
    "arguments",
    [
        ("batch-ops", "submit", *RAISE, "--all"),
        ("batch-ops", "purge", "--before", "2026-01-01"),
        ("bulk", "cancel", "queue:default"),
    ],
)
def test_without_a_terminal_confirmation_is_refused(
    awa: Awa, arguments: tuple[str, ...], rows: Callable[[str], list[Any]]
) -> None:
    awa("enqueue", "--kind", "k")
    ran = awa(*arguments)
    assert ran.code == 4
    assert "--yes" in ran.err
    assert rows("SELECT state FROM awa.jobs") == [("available",)]
    assert rows("SELECT FROM awa.batch_operations") == []


def test_job_cannot_be_cancelled_twice(awa: Awa) -> None:
    awa("enqueue", "--kind", "k")
    job = str(awa("--json", "job", "list").document["items"][0]["id"])
    assert awa("job", "cancel", job).code == 0
    ran = awa("--json", "job", "cancel", job)
    assert ran.code == 4
    assert ran.error["code"] == "conflict"
    assert "cancelled" in ran.error["message"]


def test_operation_cannot_be_cancelled_twice(awa: Awa) -> None:
    submitted = awa("--json", "batch-ops", "submit", *RAISE, "--all", "--yes").document["id"]
    assert awa("--json", "batch-ops", "cancel", submitted).document["state"] == "cancelled"
    ran = awa("--json", "batch-ops", "cancel", submitted)
    assert ran.code == 4
    assert ran.error["details"]["state"] == "cancelled"


def test_error_names_each_invalid_field_once(awa: Awa) -> None:
    ran = awa("batch-ops", "preview", *MOVE, "--filter", '{"queu": "a", "tagg": "b"}')
    assert ran.code == 2
    assert ran.err.count("'queue'") == ran.err.count("'tag'") == 1


def test_hint_starts_with_a_capital_letter(awa: Awa) -> None:
    ran = awa("job", "show", "424242")
    assert ran.code == 3
    assert re.search(r"^Hint: [A-Z]", ran.err, re.M)


def test_error_for_an_unknown_state_lists_the_states(awa: Awa) -> None:
    stderr = awa("job", "list", "--state", "bogus").err
    assert "'bogus'" in stderr
    assert "Value error" not in stderr
