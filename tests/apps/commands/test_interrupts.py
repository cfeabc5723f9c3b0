"""Ctrl-C ends every command with exit code 130 and a sentence, and leaves nothing half done."""

import time
from collections.abc import Callable
from datetime import datetime
from pathlib import Path
from typing import Any
from uuid import uuid4

import httpx
import orjson
import psycopg
import pytest

from awa.apps.commands.main import main
from tests.conftest import PATIENCE
from tests.fixtures.commands import Awa, Ran, Start, locked_tables, with_limits

Rows = Callable[[str], list[tuple[Any, ...]]]

RAISE = ("--op-kind", "set_priority", "--spec", '{"priority": 1}')
WAIT_S = 100
GROUPS = 6
MODULE = """
import asyncio, os, awa
client = awa.AsyncClient(os.environ["AWA_DATABASE_URL"])

@client.task(dict, kind="slow")
async def slow(job):
    print("begun", flush=True)
    while not os.path.exists("stop_waiting"):
        await asyncio.sleep(0.01)
"""


def short_commands(operation: str) -> list[tuple[str, ...]]:
    return [
        ("migrate",),
        ("doctor",),
        ("enqueue", "--kind", "k"),
        ("bench", "--jobs", "10"),
        ("job", "list"),
        ("job", "show", "1"),
        ("job", "cancel", "1"),
        ("job", "retry", "1"),
        ("job", "set-priority", "1", "1"),
        ("job", "move", "1", "other"),
        ("queue", "list"),
        ("queue", "stats", "default"),
        ("queue", "pause", "default"),
        ("queue", "resume", "default"),
        ("batch-ops", "preview", *RAISE),
        ("batch-ops", "submit", *RAISE, "--all", "--yes"),
        ("batch-ops", "list"),
        ("batch-ops", "show", operation),
        ("batch-ops", "items", operation),
        ("batch-ops", "watch", operation),
        ("batch-ops", "cancel", operation),
        ("batch-ops", "purge", "--before", "2020-01-01", "--yes"),
        ("maintenance", "run"),
    ]


@pytest.mark.sample(1)
@pytest.mark.parametrize("group", range(GROUPS))
def test_ctrl_c_ends_every_command_that_waits_for_the_database(
    awa: Awa, start: Start, rows: Rows, database_url: str, group: int
) -> None:
    """All commands wait for a lock and are interrupted. The database doesn't change."""
    awa("enqueue", "--kind", "k")
    operation = str(uuid4())
    before = _everything(rows)
    with locked_tables(database_url):
        rows_of_migrations = psycopg.connect(database_url)
        rows_of_migrations.execute("LOCK TABLE awa.schema_migrations")
        with rows_of_migrations:
            # One at a time, because some wait for a lock only for a limited time.
            ended: dict[tuple[str, ...], Ran] = {}
            for command in short_commands(operation)[group::GROUPS]:
                ((now,),) = rows("SELECT now()")
                program = start(*command, **with_limits(PATIENCE))
                _wait_until_blocked(database_url, now)
                program.interrupt()
                ended[command] = program.end()
    assert {command: ran.code for command, ran in ended.items() if ran.code != 130} == {}
    # `awa maintenance run` stops as at any other time.
    words: dict[tuple[str, ...], str] = {("maintenance", "run"): "Stopped"}
    assert [
        command
        for command, ran in ended.items()
        if words.get(command, "nterrupted") not in ran.err + ran.out
    ] == []
    assert _everything(rows) == before


def test_interrupted_enqueue_of_a_file_inserts_nothing(
    start: Start, rows: Rows, tmp_path: Path
) -> None:
    path = tmp_path / "jobs.ndjson"
    path.write_text('{"kind": "a"}\n' * 100_000)
    program = start("--json", "enqueue", "--file", str(path), "--repeat", "50")
    assert orjson.loads(program.line())["progress"]["done"] > 0
    program.interrupt()
    ran = program.end()
    assert ran.code == 130
    assert orjson.loads(ran.err)["error"]["code"] == "interrupted"
    assert rows("SELECT FROM awa.jobs LIMIT 1") == []


def test_ctrl_c_ends_the_progress_display_and_not_the_operation(
    awa: Awa, start: Start, rows: Rows
) -> None:
    submitted = awa("--json", "batch-ops", "submit", *RAISE, "--all", "--yes").document["id"]
    program = start("--json", "batch-ops", "watch", submitted)
    program.line()
    program.interrupt()
    ran = program.end()
    assert ran.code == 130
    assert f"awa bulk watch {submitted}" in ran.err
    assert rows("SELECT state FROM awa.batch_operations") == [("pending",)]


def test_worker_finishes_its_running_jobs(
    awa: Awa, start: Start, rows: Rows, tmp_path: Path
) -> None:
    (tmp_path / "shop.py").write_text(MODULE)
    awa("enqueue", "--kind", "slow")
    program = start("worker", "run", "shop:client", "--queue", "default=5")
    working = program.line()
    assert ("default" in working, "5" in working) == (True, True)
    assert program.line() == "begun\n"
    program.interrupt()
    assert program.line().startswith("Stopping")
    # The job ends only now, so it was still running when the worker received the signal.
    (tmp_path / "stop_waiting").touch()
    ran = program.end()
    assert ran.code == 130
    assert rows("SELECT state FROM awa.jobs") == [("completed",)]
    assert rows("SELECT DISTINCT state FROM awa.runtimes") == [("stopped",)]


def test_server_requires_the_token_that_it_prints_and_stops_with_ctrl_c(start: Start) -> None:
    program = start("--json", "serve", "--port", "0")
    started = orjson.loads(program.line())
    with httpx.Client(base_url=started["url"], timeout=60) as http:
        assert http.get("/api/session").status_code == 401
        bearer = {"Authorization": f"Bearer {started['token']}"}
        assert http.get("/api/session", headers=bearer).json()["role"] == "admin"
        http.get(started["login_url"])
        assert http.get("/api/session").json()["actor"] == "local"
    program.interrupt()
    assert program.end().code == 130


def test_ctrl_c_during_startup_ends_the_worker(monkeypatch: pytest.MonkeyPatch) -> None:
    def pressed(_text: str | None) -> str:
        raise KeyboardInterrupt

    monkeypatch.setattr("awa.toolkit.cli.session.find_url", pressed)
    assert main(["job", "list"]) == 130


def _everything(rows: Rows) -> list[Any]:
    return [
        rows("SELECT id, state, queue, priority FROM awa.jobs ORDER BY id"),
        rows("SELECT queue, paused FROM awa.queue_meta"),
        rows("SELECT count(*) FROM awa.batch_operations"),
        rows("SELECT name FROM awa.schema_migrations ORDER BY name"),
    ]


def _wait_until_blocked(url: str, since: datetime) -> None:
    """Wait until a new session waits for a lock. Those of earlier commands may still do so."""
    until = time.monotonic() + WAIT_S
    with psycopg.connect(url, autocommit=True) as conn:
        while True:
            rows = conn.execute(
                "SELECT pid FROM pg_stat_activity WHERE datname = current_database() "
                "AND wait_event_type = 'Lock' AND backend_start > %s",
                [since],
            ).fetchall()
            if rows:
                return
            assert time.monotonic() < until, "the command has not come so far"
            time.sleep(0.02)
