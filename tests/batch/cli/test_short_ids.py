"""Commands accept the first characters of an operation's id."""

from collections.abc import Callable
from typing import Any

from tests.fixtures.commands import Awa

IDS = ("abcd1111-0000-4000-8000-000000000000", "abcd2222-0000-4000-8000-000000000000")


def test_short_id_must_be_unique(awa: Awa, rows: Callable[[str], list[Any]]) -> None:
    for operation_id in IDS:
        rows(
            "INSERT INTO awa.batch_operations (id, op_kind, filter, spec) "
            f"VALUES ('{operation_id}', 'cancel', '{{}}', '{{}}')"
        )
    assert IDS[0] in awa("batch-ops", "list").out  # only a terminal gets the short ones
    for command in ("show", "items", "pause", "resume", "cancel", "watch"):
        assert awa("batch-ops", command, "ABCD1").code == 0, command
    assert awa("--json", "batch-ops", "show", "abcd").error["details"]["candidates"] == [*IDS[::-1]]
    assert awa("--json", "batch-ops", "show", "abce").error["code"] == "not_found"
    assert awa("batch-ops", "show", "abc").code == 2
