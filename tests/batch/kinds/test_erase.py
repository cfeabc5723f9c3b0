"""The kind `erase`: afterwards a dump contains nothing of the jobs, and everything else stays."""

import asyncio
from collections.abc import Awaitable, Callable
from datetime import UTC, datetime, timedelta
from typing import Any

import psycopg
import pytest
from psycopg.conninfo import make_conninfo
from psycopg.types.json import Jsonb

from awa.batch.preview.counting import list_reports
from awa.batch.preview.preview import preview
from awa.batch.request import wording
from awa.batch.request.records import read
from awa.batch.run.retention import purge
from awa.batch.run.runner import Runner
from awa.batch.submit import control
from awa.batch.submit.submit import submit
from awa.core.engine.maintaining import statistics_task
from awa.core.errors import ValidationError
from awa.embedded.binaries import PostgresBinaries, find_binaries
from tests.batch.kinds.states import end, jobs_in_every_state
from tests.batch.kit import (
    Conn,
    add_jobs,
    claim_jobs,
    new_runner,
    operate,
    pictures,
    pool_of,
    rows,
    run_to_end,
    undone,
    value,
)
from tests.fixtures.engine import World

MARK = "ada@lovelace.example"
HERS = {"args_contains": {"customer": 1815}}
ARGS = {"customer": 1815, "to": MARK}
MANY = [MARK, *range(200)]  # stored as a list
Found = Callable[[], Awaitable[set[str]]]


@pytest.fixture
def found(database_url: str, pg_binaries: PostgresBinaries | None) -> Found:
    """Return a function that names the tables in which a dump has the mark."""

    async def tables() -> set[str]:
        program = (pg_binaries or find_binaries()).bin_dir / "pg_dump"
        process = await asyncio.create_subprocess_exec(
            program, "--data-only", database_url, stdout=-1, stderr=-1
        )
        dump, errors = await process.communicate()
        assert process.returncode == 0, errors
        parts = dump.decode().split("\nCOPY awa.")[1:]
        return {part.split()[0].rstrip("_0123456789") for part in parts if MARK in part}

    return tables


async def rule(conn: Conn, action: str, spec: str, where: Any) -> Any:
    create = "SELECT awa.create_rule(%s, %s::jsonb, %s)"
    return await value(conn, create, action, spec, Jsonb(where))


async def test_a_dump_has_nothing_of_jobs_with_a_long_history(
    conn: Conn, runner: Runner, found: Found
) -> None:
    ids = await jobs_in_every_state(conn, ARGS, MARK, tags=[MARK], metadata={"by": MARK})
    await operate(conn, runner, "move_queue", {"queue": "moved"}, {"tag": MARK}, hold_jobs=True)
    edit = await operate(conn, runner, "edit_args", {"set": {"cc": MARK}}, {"kind": "work"})
    await undone(conn, runner, edit)
    await operate(conn, runner, "retry", {}, {"error_contains": MARK, "state": "failed"})
    await operate(conn, runner, "remove_tags", {"tags": [MARK]}, {"queue": "moved"})
    await operate(conn, runner, "rerun", {}, {"args_match": f'$.to == "{MARK}"'})
    many = {"args_in": {"path": "to", "values": MANY}, "queue": "failed"}
    await operate(conn, runner, "set_priority", {"priority": 1}, many)
    cancelling = await rule(conn, "cancel", f'{{"reason": "{MARK}"}}', {"text": MARK})
    assert await claim_jobs(conn, "completed", 1) == []
    await value(conn, "SELECT awa.end_rule(%s)", cancelling)
    await value(conn, "SELECT awa.owe_follow_ups(ARRAY[%s::bigint])", ids["dead letter"])
    await conn.execute("UPDATE awa.callbacks SET payload = to_jsonb(%s::text)", [MARK])
    await conn.execute(
        "INSERT INTO awa.handler_stacks SELECT job_id, runtime_id, now(), now(), progress "
        "FROM awa.attempts"
    )
    keys = {"concurrency_key": MARK, "concurrency_limit": 1}
    await add_jobs(conn, 2, queue="keyed", args=ARGS, **keys)
    await add_jobs(conn, 1, args=ARGS, unique_opts={"by_period": 10**8})
    hers = len(await pictures(conn))
    await jobs_in_every_state(conn, {"customer": 2}, queue_prefix="other ")
    other = await operate(
        conn, runner, "add_tags", {"tags": ["x"]}, {"args_contains": {"customer": 2}}
    )
    before = await pictures(conn)
    assert await found() >= {
        *("ready_entries", "deferred_jobs", "finished_jobs", "dlq_entries", "job_results"),
        *("attempts", "callbacks", "owed_follow_ups", "handler_stacks", "concurrency_admissions"),
        *("batch_operations", "batch_operation_blocks", "rules", "list_values"),
    }

    seen = await preview(conn, "erase", HERS, {})
    done = await operate(
        conn, runner, "erase", {}, HERS, plan_token=seen["plan_token"], reason="request 7"
    )

    assert await found() == set()
    assert (seen["total_matched"], done["totals"]) == (hers, {"processed": {"changed": hers}})
    assert (done["submitted_by"], done["reason"]) == ("operator", "request 7")
    assert done["filter"] == {"args_contains": {"customer": "(erased)"}, "large_args": "include"}
    assert await pictures(conn) == before[hers:]
    assert await value(conn, "SELECT count(*) FROM awa.unique_keys") == 0
    await (await World.on(conn)).audit()
    for operation in (await read.operations_page(conn))[0]:
        assert "{" not in wording.headline(operation)
        assert wording.selection(operation)[0] != "{"
    assert (await read.get(conn, other["id"]))["filter"] == other["filter"]
    assert (await undone(conn, runner, other))["processed"] == other["processed"]
    with pytest.raises(ValidationError):
        await submit(conn, "erase", done["filter"], {})


@pytest.mark.parametrize(
    "where",
    [
        {"args_contains": {"to": MARK}, "created_at_lt": "2999-01-01T00:00:00Z"},
        {"args_in": {"path": "to", "values": MANY}},
    ],
)
async def test_data_of_jobs_that_were_deleted_or_edited_before_is_removed(
    conn: Conn, runner: Runner, found: Found, where: Any
) -> None:
    discarded, _ = await add_jobs(conn, 2, args=ARGS)
    await end(conn, "default", "failed", MARK)
    await operate(conn, runner, "move_queue", {"queue": "moved"}, {"queue": "default"})
    await operate(conn, runner, "edit_args", {"remove": ["to"]}, {"queue": "moved"})
    await operate(conn, runner, "discard", {}, {"ids": [discarded]})
    await operate(conn, runner, "cancel", {}, {"error_contains": f"no mailbox {MARK}"})
    await operate(conn, runner, "cancel", {}, {"args_in": {"path": "cc", "values": MANY}})
    before = await pictures(conn)
    assert (await operate(conn, runner, "erase", {}, where))["total_matched"] == 0
    assert (await found(), await pictures(conn)) == (set(), before)


async def test_an_id_finds_the_result_of_a_job_that_has_expired(
    conn: Conn, runner: Runner, found: Found
) -> None:
    ids = await add_jobs(conn, 1)
    await end(conn, "default", "completed", MARK)
    world = await World.on(conn)
    await world.rotate()
    assert (await world.prune(), await found()) == ("pruned", {"job_results"})
    await operate(conn, runner, "erase", {}, {"ids": ids})
    assert await found() == set()


async def test_active_operations_and_rules_keep_their_values_until_they_end(
    conn: Conn, runner: Runner, found: Found
) -> None:
    where = {"tag": MARK}
    holding = await rule(conn, "hold", "{}", where)
    paused = await submit(conn, "set_priority", where, {"priority": 1})
    await control.pause(conn, paused["id"])
    withdrawn = await submit(conn, "erase", where, {}, hold_jobs=True)
    await control.cancel(conn, withdrawn["id"])
    await operate(conn, runner, "erase", {}, where, hold_jobs=True)
    kept = "SELECT ARRAY(SELECT id FROM awa.{} WHERE filter ->> 'tag' = %s)"
    assert await value(conn, kept.format("rules"), MARK) == [holding]
    assert await value(conn, kept.format("batch_operations"), MARK) == [paused["id"]]
    await value(conn, "SELECT awa.end_rule(%s)", holding)
    await control.cancel(conn, paused["id"])
    assert await found() == set()


async def test_a_role_without_ownership_erases_records_but_only_by_an_erasure(
    conn: Conn, runner: Runner, found: Found, database_url: str
) -> None:
    role = f"operator_{conn.info.dbname}"
    await conn.execute(f'CREATE ROLE "{role}"')
    try:
        await value(conn, "SELECT awa.grant_role(%s, 'operator')", role)
        await jobs_in_every_state(conn, ARGS, MARK, tags=[MARK])
        purged = await operate(conn, runner, "add_tags", {"tags": ["x"]}, {"tag": MARK})
        await conn.execute(f'SET ROLE "{role}"')
        tomorrow = datetime.now(UTC) + timedelta(days=1)
        await purge(conn, tomorrow, now=tomorrow)
        assert "batch_operation_events" in await found()
        edit = await operate(conn, runner, "edit_args", {"set": {"n": 1}}, {"tag": MARK})
        for statement in (
            "UPDATE awa.batch_operations SET to_erase = true",
            "UPDATE awa.rules SET to_erase = true",
            f"SELECT awa.erase_records('{edit['id']}', '{{1}}', NULL)",
            f"SELECT awa.mark_to_erase('{{{purged['id']}}}')",
        ):
            with pytest.raises(psycopg.errors.InsufficientPrivilege):
                await conn.execute(statement)
        async with pool_of(make_conninfo(database_url, options=f"-c role={role}")) as pool:
            await operate(conn, await new_runner(conn, pool), "erase", {}, {"tag": MARK})
        assert await found() == set()
    finally:
        await conn.execute(f'RESET ROLE; DROP OWNED BY "{role}"; DROP ROLE "{role}"')


async def test_the_rest_of_a_claim_stays_completed_and_the_totals_follow(
    conn: Conn, runner: Runner
) -> None:
    world = await World.on(conn)
    ids = await world.enqueue(5)
    await world.finish(await world.claim())
    (waiting,) = await world.enqueue()
    totals = "SELECT sum(jobs) FROM awa.activity_totals WHERE scope = 'queue'"
    await statistics_task.run_once(conn, now=await world.now(later_s=60))
    assert await value(conn, totals) == 5
    await operate(conn, runner, "erase", {}, {"ids": ids[1:4:2]})
    await statistics_task.run_once(conn, now=await world.now(later_s=120))
    assert await value(conn, totals) == 3
    assert await rows(conn, "SELECT * FROM awa.completed_kept()") == [
        {"queue": "default", "jobs": 3}
    ]
    assert sorted(await world.audit()) == [*ids[::2], waiting]
    await world.rotate()
    assert (await world.prune(), await world.claim_ids()) == ("pruned", [waiting])


async def test_an_erased_job_frees_its_place_and_other_operations_end(
    conn: Conn, runner: Runner
) -> None:
    keys = {"concurrency_key": "shared", "concurrency_limit": 1}
    running, parked, other = await add_jobs(conn, 3, **keys)
    (waiting,) = await add_jobs(conn, 1, queue="idle")
    await end(conn, "default", "running")
    move = await submit(conn, "move_queue", {"ids": [waiting]}, {"queue": "moved"})
    while (await read.get(conn, move["id"]))["state"] != "running":
        await runner.step()
    await control.pause(conn, move["id"])
    await operate(conn, runner, "erase", {}, {"ids": [running, parked, waiting]})
    assert [job.job_id for job in await claim_jobs(conn, "default", 5)] == [other]
    await control.resume(conn, move["id"])
    await run_to_end(runner)
    assert (await read.get(conn, move["id"]))["totals"] == {"skipped": {"not_found": 1}}


@pytest.mark.parametrize("where", [HERS, {"args_contains": {"to": MARK}}])
async def test_records_keep_what_belongs_to_other_jobs(
    conn: Conn, runner: Runner, found: Found, where: Any
) -> None:
    await add_jobs(conn, 1, args=ARGS if where is HERS else ARGS | {"to": "old"}, kind="mail")
    await add_jobs(conn, 1, args=ARGS | {"to": "new" if where is HERS else MARK})
    await add_jobs(conn, 1, args={"customer": 2, "to": "bo"})
    path = "to" if where is HERS else "cc"
    listed = {"kind": "work", "args_in": {"path": path, "values": [MARK, "new", "bo", "nobody"]}}
    repair = await operate(conn, runner, "edit_args", {"set": {"bucket": "prod"}}, {"kind": "work"})
    report = await operate(conn, runner, "set_priority", {"priority": 1}, listed)
    assert "unmatched_values" in await found()
    await operate(conn, runner, "erase", {}, where)
    assert await found() == set()
    assert "nobody" in (await list_reports.of_operation(conn, report["id"]))["no_job"]
    assert (await read.get(conn, repair["id"]))["spec"] == {"set": {"bucket": "prod"}}
    await operate(conn, runner, "erase", {}, {"args_contains": {"customer": 2}})
    assert (await read.get(conn, repair["id"]))["spec"] == {"set": {"bucket": "(erased)"}}
