"""Programs that start before `awa migrate` wait for it."""

import shlex
import signal
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from awa.core.db import migrate
from tests.fixtures.commands import Awa, Start

MODULE = "import awa\nclient = awa.AsyncClient()\n"


@pytest.mark.sample(1)
@pytest.mark.parametrize(
    "command",
    [("worker", "run", "waiting_app:client"), ("maintenance", "run"), ("serve", "--port", "0")],
    ids=" ".join,
)
def test_long_running_commands_wait_for_the_migration(
    start: Start, awa: Awa, rows: Callable[[str], Any], tmp_path: Path, command: tuple[str, ...]
) -> None:
    (tmp_path / "waiting_app.py").write_text(MODULE)
    rows("UPDATE awa.schema_migrations SET checksum = 'older' WHERE name = 'definitions'")
    program = start("--json", *command)
    program.wait_for_log("awa migrate")
    assert awa("--json", "migrate").document["applied"] == ["definitions"]
    assert program.line()
    program.process.send_signal(signal.SIGTERM)
    assert program.end().code == 0


@pytest.mark.long
def test_worker_that_waits_for_the_migration_can_be_stopped(
    start: Start, rows: Callable[[str], Any], tmp_path: Path
) -> None:
    (tmp_path / "waiting_app.py").write_text(MODULE)
    rows("UPDATE awa.schema_migrations SET checksum = 'older' WHERE name = 'definitions'")
    program = start("worker", "run", "waiting_app:client")
    program.wait_for_log("awa migrate")
    program.process.send_signal(signal.SIGTERM)
    assert program.end().code == 0


def test_migration_prints_its_result_in_one_line(bare: Awa, empty_database_url: str) -> None:
    there = ("--database-url", empty_database_url)
    assert bare(*there, "queue", "list").err.splitlines() == [
        "Error: Awa's schema hasn't been created in this database.",
        f"Hint: Run: awa migrate {shlex.join(there)}",
    ]
    assert "hasn't been created" in bare(*there, "doctor").out
    assert "would apply 0001_common" in bare(*there, "migrate", "--pending").out
    last = bare(*there, "migrate").out.splitlines()[-1:]  # a busy machine also reports progress
    assert last == [f"Created Awa's schema (version {migrate.SCHEMA_VERSION})."]
    assert bare(*there, "migrate").out.startswith("The schema is up to date (version ")


def test_upgrade_names_both_versions_and_reports_long_steps(
    awa: Awa, rows: Callable[[str], Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    rows("UPDATE awa.schema_migrations SET version = 21")
    rows("UPDATE awa.schema_migrations SET checksum = 'older' WHERE name = 'definitions'")
    rows("UPDATE awa.schema_migrations SET checksum = 'unfinished' WHERE name ~ '^0021_lookups'")
    version = migrate.SCHEMA_VERSION
    assert f"has version 21, and this program needs version {version}" in awa("queue", "list").err
    monkeypatch.setattr(migrate, "PROGRESS_EVERY_S", 0.001)
    *progress, result = awa("migrate").out.splitlines()
    assert {line.partition(" (")[0] for line in progress} == {
        "Still changing tables and functions",
        "Still building indexes, step 1 of 1",
    }
    assert result == f"Upgraded Awa's schema from version 21 to version {version}."
