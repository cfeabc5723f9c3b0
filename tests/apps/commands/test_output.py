"""Output fits the terminal. Names, ids, states and numbers are never shortened."""

from asyncio import to_thread
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from io import StringIO
from typing import Any
from uuid import uuid4

import pytest
from rich.console import Console

from awa.batch.cli.render import operation_columns, operation_line
from awa.core.engine.working import runtimes
from awa.toolkit.cli.output import Column, rows_table
from tests.fixtures.commands import Awa
from tests.rules.kit import create

COLUMNS = (
    Column("id", "ID", right=True, plain=True),
    Column("kind", "KIND", elastic=True),
    Column("state", "STATE"),
    Column("tags", "TAGS", elastic=True),
)
ROW: dict[str, Any] = {
    "id": 123456789,
    "kind": "repository_vulnerability_alert.create",
    "state": "available",
    "tags": ["source:github", "repo:Codertocat/Hello-World", "sender:Codertocat"],
}


def drawn(rows: list[dict[str, Any]], width: int, columns: Sequence[Column] = COLUMNS) -> list[str]:
    console = Console(file=StringIO(), width=width)
    console.print(rows_table(rows, columns, width=width))
    file = console.file
    assert isinstance(file, StringIO)
    return file.getvalue().splitlines()


@pytest.mark.parametrize("width", [60, 80, 120, 200])
def test_table_rows_keep_id_and_state_on_narrow_terminals(width: int) -> None:
    lines = drawn([ROW], width)
    assert len(lines) == 2
    assert max(len(line) for line in lines) <= width
    assert "123456789" in lines[1]
    assert "available" in lines[1]


@pytest.mark.parametrize("days_ago", [0, 5, 400])
@pytest.mark.parametrize("state", ["cancelling", "completed", "scanning"])
@pytest.mark.parametrize("op_kind", ["set_priority", "move_queue"])
def test_operations_fit_into_80_columns(op_kind: str, state: str, days_ago: int) -> None:
    row = {
        "id": uuid4(),
        "op_kind": op_kind,
        "state": state,
        "filter": {"kind": "mail"},
        "reason": "outage",
        "total_matched": 1_000_000,
        "processed": 999_999,
        "skipped": 1,
        "errored": 0,
        "submitted_at": datetime.now(UTC) - timedelta(days=days_ago),
    }
    heading, line = drawn([operation_line(row)], 80, operation_columns(80))
    assert line.split()[:5] == [str(row["id"])[:8], op_kind, state, "100", "%"]
    assert "…" not in line
    assert heading.split() == ["ID", "KIND", "STATE", "PROGRESS", "SINCE", "SEARCH", "REASON"]
    assert line.split()[-2:] == ["kind:mail", "outage"]


def test_text_that_fits_is_not_shortened() -> None:
    assert "…" not in drawn([ROW], 200)[1]
    assert ROW["kind"] in drawn([ROW], 120)[1]


def test_traceback_is_shown_only_with_awa_debug(
    bare: Awa, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    from awa.apps.commands.main import main

    def broken(_text: str | None) -> str:
        raise ZeroDivisionError("by zero, of all things")

    monkeypatch.setattr("awa.toolkit.cli.session.find_url", broken)
    ran = bare("job", "list")  # the table header must not be printed either
    assert ran.code == 1
    assert "by zero, of all things" in ran.err
    assert main(["--debug", "job", "list"]) == 1
    assert "Traceback" in capsys.readouterr().err


def test_markup_in_names_is_printed_as_text(awa: Awa) -> None:
    awa("enqueue", "--kind", "[red]k[/red]", "--queue", "[bold]")
    assert "[bold]" in awa("queue", "list").out
    assert "[red]k[/red]" in awa("job", "list").out
    assert "[bold]" in awa("queue", "pause", "[bold]").out


@pytest.mark.parametrize("kind", ["issues.transferred", "pull_request_review_comment.created"])
def test_job_list_omits_columns_before_it_cuts_the_kind(awa, monkeypatch, kind: str) -> None:
    monkeypatch.setattr("awa.toolkit.cli.output.PLAIN_WIDTH", 80)
    details = ("--queue", "webhooks", "--tag", "source:github", "--args", '{"action": "created"}')
    awa("enqueue", "--kind", kind, *details)
    header, row, *notes = awa("job", "list").out.splitlines()
    assert row.split()[1:4] == [kind, "webhooks", "available"]
    assert "…" not in header
    assert "ARGUMENTS" in notes[0]


@pytest.mark.parametrize("width", [20, 50, 80])
async def test_lists_never_cut_names(awa, world, monkeypatch, width: int) -> None:
    name = "invoices-for-the-northern-region"
    monkeypatch.setattr("awa.toolkit.cli.output.PLAIN_WIDTH", width)
    await runtimes.register(world.conn, uuid4(), ["worker"], {"mail": 1}, release=name)
    await to_thread(awa, "cron", "set", name, "30 8 * * 1-5", "--kind", "report")
    await to_thread(awa, "dlq", "keep", name)
    await world.enqueue(1, name)
    await world.finish(await world.claim(queue=name), "failed", error={"error": "down " * 30})
    lists = [f"{group} list" for group in ("cron", "dlq", "job", "queue", "release")]
    for command in (*lists, "dlq depth", "job count --by queue"):
        out = (await to_thread(awa, *command.split())).out
        assert name in out.split(), out
        assert max(map(len, out.splitlines()[:2])) <= 80, out


async def test_events_keep_the_id_of_a_rule_on_one_line(awa, world, monkeypatch) -> None:
    monkeypatch.setattr("awa.toolkit.cli.output.PLAIN_WIDTH", 80)
    rule = await create(world, "hold", kind="k")
    await to_thread(awa, "queue", "pause", "mail", "--by", "the team that is on call this weekend")
    out = (await to_thread(awa, "events")).out
    assert str(rule) in out
    assert max(map(len, out.splitlines())) <= 80
