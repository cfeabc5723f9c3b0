"""Errors in a chunk: a bad row is isolated, and a busy database is retried."""

import re
from typing import Any

import psycopg
import pytest

from awa.batch.request.records import read as batch
from awa.batch.run.runner import Runner
from awa.batch.submit.submit import submit
from awa.core.db.errors import Failure, classify, sqlstate
from awa.core.db.pool import Pool
from awa.core.errors import AwaError, DatabaseError
from tests.batch.kit import (
    Conn,
    add_jobs,
    add_scheduled,
    check_sums,
    jobs_by,
    new_runner,
    operate,
    run_to_end,
    value,
)


async def break_jobs(conn: Conn, condition: str, *, errcode: str = "P0001") -> None:
    """Make changes fail for the jobs that meet a condition."""
    body = f"""
        CREATE FUNCTION break_jobs() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            IF {condition} THEN RAISE EXCEPTION 'job % is broken', NEW.job_id
                USING ERRCODE = '{errcode}'; END IF;
            RETURN NEW;
        END $$;
        CREATE TRIGGER broken BEFORE INSERT OR UPDATE ON awa.deferred_jobs
            FOR EACH ROW EXECUTE FUNCTION break_jobs();
        CREATE TRIGGER broken BEFORE INSERT OR UPDATE ON awa.ready_entries
            FOR EACH ROW EXECUTE FUNCTION break_jobs();
    """
    await conn.execute(body)


async def finish(conn: Conn, runner: Runner, **more: Any) -> dict[str, Any]:
    """Run a set_priority for all jobs of kind `work` to its end."""
    submitted = await submit(conn, "set_priority", {"kind": "work"}, {"priority": 1}, **more)
    await run_to_end(runner)
    return await check_sums(conn, submitted["id"])


async def test_bad_rows_are_recorded_as_errored_and_the_others_are_changed(
    conn: Conn, runner: Runner
) -> None:
    ready = await add_jobs(conn, 150)
    later = await add_scheduled(conn, 50)
    bad = [ready[0], ready[77], ready[78], later[-1]]
    await break_jobs(conn, f"NEW.job_id IN ({', '.join(map(str, bad))})")
    done = await finish(conn, runner)
    assert done["state"] == "completed"
    assert done["totals"] == {"processed": {"changed": 196}, "errored": {"failed": 4}}
    assert done["last_error"] == f"job {later[-1]}: job {later[-1]} is broken"
    items, _ = await batch.items_page(conn, done["id"], outcome="errored")
    assert [item["job_id"] for item in items] == bad
    assert [item["error"] for item in items] == [f"job {job_id} is broken" for job_id in bad]
    assert await jobs_by(conn, "priority") == {1: 196, 2: 4}


async def test_single_bad_row_is_found_in_few_attempts(conn: Conn, pool: Pool) -> None:
    # A chunk gets so much time that its size doesn't depend on the machine's speed.
    runner = await new_runner(conn, pool)
    ids = await add_jobs(conn, 1_000)
    await break_jobs(conn, f"NEW.job_id = {ids[600]}")
    submitted = await submit(conn, "set_priority", {"kind": "work"}, {"priority": 1})
    steps = await run_to_end(runner)
    assert (await check_sums(conn, submitted["id"]))["errored"] == 1
    assert steps < 150


async def test_operation_completes_with_fewer_than_fifty_errored_items(
    conn: Conn, runner: Runner
) -> None:
    await add_jobs(conn, 49)
    await break_jobs(conn, "true")
    done = await finish(conn, runner)
    assert (done["state"], done["errored"]) == ("completed", 49)


async def test_operation_fails_when_its_error_budget_is_exhausted(
    conn: Conn, runner: Runner
) -> None:
    await add_jobs(conn, 79)
    await break_jobs(conn, "true")
    done = await finish(conn, runner)
    assert done["state"] == "failed"
    assert (done["errored"], done["pending"]) == (50, 29)
    assert re.match(r".*50.*50.*job \d", done["last_error"])
    assert done["retention_until"] is not None
    events = await batch.events(conn, done["id"])
    assert events[-1]["reason"] == done["last_error"]


async def test_operation_completes_if_half_of_its_items_are_errored(
    conn: Conn, runner: Runner
) -> None:
    await add_jobs(conn, 60)
    await break_jobs(conn, "NEW.job_id % 2 = 0")
    done = await finish(conn, runner)
    assert (done["state"], done["processed"], done["errored"]) == ("completed", 30, 30)


@pytest.mark.parametrize("errcode", ["40001", "40P01", "55P03", "57014"])
async def test_busy_database_is_never_recorded_as_an_outcome(
    conn: Conn, runner: Runner, errcode: str
) -> None:
    await add_jobs(conn, 150)
    await conn.execute("CREATE SEQUENCE tries")
    await break_jobs(conn, "nextval('public.tries') <= 3", errcode=errcode)
    done = await finish(conn, runner)
    assert (done["state"], done["processed"], done["errored"]) == ("completed", 150, 0)
    assert done["last_error"] is None
    assert await value(conn, "SELECT last_value FROM tries") > 150


async def test_operation_with_an_invalid_filter_fails_before_any_change(
    conn: Conn, runner: Runner
) -> None:
    await add_jobs(conn, 3)
    for filter_, spec, wrong in [
        ('{"priority": 9}', '{"priority": 1}', "filter.*priority"),
        ('{"queue": "default"}', '{"priority": 9}', "spec.*priority"),
        ('{"state": "running"}', '{"priority": 1}', "state.*set_priority"),
    ]:
        submitted = await value(
            conn,
            "SELECT awa.submit_batch_operation('set_priority', %s::jsonb, %s::jsonb)",
            filter_,
            spec,
        )
        await run_to_end(runner)
        done = await check_sums(conn, submitted)
        assert done["state"] == "failed"
        assert re.search(wrong, done["last_error"])
    assert await jobs_by(conn, "priority") == {2: 3}


async def test_operation_of_an_unknown_kind_fails(conn: Conn, runner: Runner) -> None:
    submitted = await submit(conn, "set_priority", {"kind": "work"}, {"priority": 1})
    await conn.execute("UPDATE awa.batch_operations SET op_kind = 'teleport'")
    await run_to_end(runner)
    done = await batch.get(conn, submitted["id"])
    assert done["state"] == "failed"
    assert "'teleport'" in done["last_error"]


async def test_running_operation_with_an_unreadable_spec_fails(conn: Conn, runner: Runner) -> None:
    await add_jobs(conn, 300)
    submitted = await submit(conn, "set_priority", {"kind": "work"}, {"priority": 1})
    while (await batch.get(conn, submitted["id"]))["processed"] == 0:
        await runner.step()
    await conn.execute("""UPDATE awa.batch_operations SET spec = '{"priority": 7}'""")
    await run_to_end(runner)
    done = await check_sums(conn, submitted["id"])
    assert done["state"] == "failed"
    assert done["pending"] > 0


async def test_permanent_error_fails_each_operation_without_blocking_the_next(
    conn: Conn, runner: Runner
) -> None:
    await add_jobs(conn, 3, queue="a")
    await add_jobs(conn, 3, queue="b", priority=4)
    first = await submit(conn, "set_priority", {"queue": "a"}, {"priority": 1}, priority=1)
    second = await submit(conn, "set_priority", {"queue": "b"}, {"priority": 1}, priority=4)
    await break_jobs(conn, "NEW.priority_ > 0 AND NEW.slot = 0", errcode="42883")
    await conn.execute("DROP TRIGGER broken ON awa.deferred_jobs")
    await run_to_end(runner)
    assert (await check_sums(conn, first["id"]))["state"] == "failed"
    assert (await check_sums(conn, second["id"]))["state"] == "failed"


def _failed(state: str | None) -> AwaError:
    cause = psycopg.errors.lookup(state)("x") if state else psycopg.OperationalError("gone")
    error = DatabaseError("x")
    error.__cause__ = cause
    return error


@pytest.mark.parametrize(
    ("state", "failure"),
    [
        ("40001", Failure.TRY_AGAIN),
        ("40P01", Failure.TRY_AGAIN),
        ("55P03", Failure.TRY_AGAIN),
        ("57014", Failure.TRY_AGAIN),
        ("23505", Failure.BAD_ROW),
        ("22003", Failure.BAD_ROW),
        ("P0001", Failure.BAD_ROW),
        ("42P01", Failure.PERMANENT),
        ("42501", Failure.PERMANENT),
        ("0A000", Failure.PERMANENT),
        ("53100", Failure.NO_DATABASE),
        ("57P01", Failure.NO_DATABASE),
        ("08006", Failure.NO_DATABASE),
        ("25006", Failure.NO_DATABASE),
        ("XX000", Failure.NO_DATABASE),
        (None, Failure.NO_DATABASE),
    ],
)
def test_only_errors_caused_by_the_data_are_recorded_for_an_item(
    state: str | None, failure: Failure
) -> None:
    assert sqlstate(_failed(state)) == state
    assert classify(_failed(state)) is failure


async def test_operation_without_progress_is_logged(
    conn: Conn, runner: Runner, caplog: pytest.LogCaptureFixture
) -> None:
    await add_jobs(conn, 10)
    await conn.execute("CREATE SEQUENCE tries")
    await break_jobs(conn, "nextval('public.tries') <= 7", errcode="57014")
    done = await finish(conn, runner)
    assert done["state"] == "completed"
    (warning,) = [record for record in caplog.records if record.name == "awa.operations"]
    assert warning.levelname == "WARNING"
    assert str(done["id"]) in warning.getMessage()


async def test_operation_fails_if_its_predicate_always_times_out(
    conn: Conn, runner: Runner
) -> None:
    await add_jobs(conn, 1)
    await conn.execute(
        "CREATE OR REPLACE FUNCTION awa.args_match(p_args json, p_predicate jsonpath)"
        " RETURNS boolean LANGUAGE plpgsql AS 'BEGIN RAISE query_canceled; END'"
    )
    done = await operate(conn, runner, "cancel", {}, {"args_match": "$.a > 1"})
    assert (done["state"], "args_match" in done["last_error"]) == ("failed", True)
