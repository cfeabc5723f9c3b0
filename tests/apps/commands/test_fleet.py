"""Commands in a fleet."""

from pathlib import Path

import pytest

from awa.core.fleet.gather import gather
from awa.toolkit.cli import session
from tests.fixtures.commands import Awa, Start
from tests.fixtures.two_databases import TwoDatabases

MOVE = ("--op-kind", "move_queue", "--filter", '{"queue": "email"}', "--spec", '{"queue": "slow"}')


def test_command_runs_in_all_databases_or_in_the_named_one(bare: Awa, two: TwoDatabases) -> None:
    assert bare("queue", "pause", "email", "--database=us").code == 0
    assert two.counts("queue_meta WHERE paused") == [0, 1]
    assert bare("queue", "stats", "email").code == 0, "a queue needn't exist everywhere"
    assert bare("queue", "stats", "nowhere").code == 3
    assert bare("queue", "pause", "old").out.startswith("eu: ")
    assert two.counts("queue_meta WHERE paused") == [1, 2]
    assert [job["database"] for job in bare("--json", "job", "list").document["items"]] == [
        "eu",
        "us",
    ]
    assert "--database us --before-id 1" in bare("job", "list", "--limit", "1").out
    assert bare("job", "list", "--before-id", "1").code == 2
    for wrong in (["ue"], [""], ["eu", "--database", "us"], ["eu", "--embedded"]):
        assert bare("queue", "list", "--database", *wrong).code == 2


def test_database_option_needs_a_fleet(
    bare: Awa, database_url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("AWA_DATABASE_URL", database_url)
    assert bare("--database", "eu", "queue", "list").code == 2


def test_jobs_are_only_enqueued_into_chosen_databases(
    bare: Awa, two: TwoDatabases, tmp_path: Path
) -> None:
    (tmp_path / "jobs").write_text('{"kind": "new"}\n')
    assert bare("enqueue", "--file", "jobs").code == 2
    assert bare("enqueue", "--file", "jobs", "--database", "all").code == 0
    assert two.counts("jobs WHERE kind = 'new'") == [1, 1]


def test_job_is_found_by_its_id_unless_that_is_ambiguous(bare: Awa, two: TwoDatabases) -> None:
    job = str(two.enqueue("us"))
    assert bare("job", "cancel", "1").code == 4
    with two.down("eu"):
        assert bare("--json", "job", "show", job).document["database"] == "us"
        assert bare("job", "cancel", job).code == 0
    assert two.counts("jobs WHERE state = 'cancelled'") == [0, 1]


def test_unreachable_database_is_reported_and_others_are_served(
    bare: Awa, two: TwoDatabases
) -> None:
    with two.down("eu"):
        paused, doctor = bare("--json", "queue", "pause", "old"), bare("--json", "doctor")
        assert bare("migrate").code == bare("bulk", "freeze").code == 1
    assert (paused.code, list(paused.error["details"]["databases"])) == (1, ["eu"])
    assert two.counts("queue_meta WHERE paused") == [0, 1]
    assert doctor.code == 1
    assert {one["database"] for one in doctor.document["findings"]} == {"eu", "us"}
    assert "froze all operations in us" in bare("batch-ops", "list").out
    assert bare("--json", "bulk", "freeze").document["only_in"] == []
    assert bare("--json", "migrate").document["databases"]["us"] == {"applied": [], "node": 1}


def test_operation_is_completed_later_and_undone_as_one(
    bare: Awa, two: TwoDatabases, start: Start
) -> None:
    two.enqueue("eu", 3)
    two.enqueue("us", 2)
    assert "eu: 3, us: 2" in bare("batch-ops", "preview", *MOVE).out
    assert "awa --database us bulk move" in bare("batch-ops", "preview", *MOVE, "--database=us").out
    with two.down("us"):
        plan = bare("--json", "batch-ops", "preview", *MOVE).document["plan_token"]
    first = bare("--json", "batch-ops", "submit", *MOVE, "--plan", plan, "--yes")
    assert (first.code, first.document["missing"]) == (1, ["us"])
    assert "maintenance" in start("maintenance", "run").line()
    rest = bare("--json", "batch-ops", "submit-missing", first.document["id"], "--yes", "--watch")
    assert (rest.code, rest.document["processed"]) == (0, 5)
    assert two.counts("jobs WHERE queue = 'slow'") == [3, 2]
    assert bare("batch-ops", "undo", first.document["id"], "--yes", "--watch").code == 0
    assert two.counts("jobs WHERE queue = 'email'") == [3, 2]


def test_status_shows_totals_and_the_health_of_each_database(bare: Awa, two: TwoDatabases) -> None:
    two.enqueue("us", 2)
    for option, jobs in [("--database=all", 4), ("--database=us", 3)]:
        assert bare("--json", "status", option).document["totals"]["available"]["jobs"] == jobs
    assert "old in us (1 waiting) won't get shorter" in bare("status").out
    assert bare("status", "--database-url", two.urls["eu"]).code == 0
    with two.down("eu"):
        seen = bare("status")
    _, eu, _, total = (line.split() for line in seen.out.splitlines()[:4])
    assert (seen.code, eu[:2], total[:4]) == (
        1,
        ["eu", "unavailable"],
        ["total", "without", "eu", "3"],
    )


def test_operations_can_be_held_while_a_database_is_not_migrated(
    bare: Awa, two: TwoDatabases
) -> None:
    two.value("eu", "DELETE FROM awa.schema_migrations RETURNING 1")
    held = bare("--json", "bulk", "freeze")
    assert (held.code, held.document["only_in"]) == (1, ["us"])
    two.value("us", "DELETE FROM awa.schema_migrations RETURNING 1")
    assert bare("queue", "list").err.count("is empty") == 1, "the same error is shown once"


async def test_failed_database_is_only_tried_again_after_a_pause(
    database_url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    borrow = session.retried_later(session.connections({"eu": database_url})["eu"], "down")
    assert (await gather({"eu": borrow}, lambda _, conn: conn.execute(""))).unreachable
    monkeypatch.setattr(session, "RETRY_DATABASE_S", 0)
    assert (await gather({"eu": borrow}, lambda _, conn: conn.execute(""))).results


def test_finished_operation_is_not_listed_as_running_during_an_outage(
    bare: Awa, two: TwoDatabases
) -> None:
    made = bare("--json", "batch-ops", "submit", *MOVE, "--yes").document
    bare("batch-ops", "cancel", made["id"])
    with two.down("eu"):
        for command in (["list"], ["show", made["id"]]):
            assert "cancelled (eu unknown)" in bare("batch-ops", *command).out


def test_worker_check_refuses_to_check_one_database(bare: Awa) -> None:
    assert bare("worker", "check", "--database", "eu").code == 2


def test_command_notes_that_a_url_overrides_the_fleet(
    bare: Awa, database_url: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "context").write_text(f'[databases]\neu = "{database_url}"')
    monkeypatch.setenv("AWA_CONTEXT", str(tmp_path / "context"))
    assert bare("queue", "list").err == ""
    monkeypatch.setenv("DATABASE_URL", database_url)
    for command in (["queue", "list"], ["status"]):
        assert bare(*command).err.count("--database all") == 1
