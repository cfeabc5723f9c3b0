"""After a crash at any point the next runner continues, and every job is changed once."""

from typing import Any

import pytest

from awa.batch.request.records import read as batch
from awa.batch.run.runner import Runner
from awa.batch.submit import control as batch_control
from awa.batch.submit.submit import submit
from awa.batch.submit.undo import undo
from awa.core.db import run
from awa.core.db.pool import Pool
from awa.core.engine.maintaining import leases
from awa.core.engine.maintaining.leases import LeaseLost
from awa.core.errors import DatabaseError
from tests.batch.kit import (
    Conn,
    add_jobs,
    add_scheduled,
    check_sums,
    claim_jobs,
    jobs_by,
    new_runner,
    run_to_end,
)
from tests.conftest import Connect


class Killed(Exception):
    """The process was killed."""


def kill_at(monkeypatch: pytest.MonkeyPatch, statement: str, *, after: bool) -> list[str]:
    """Raise `Killed` once, directly before or after a statement; return the statement."""
    died: list[str] = []
    count, rows_of, together = run.count, run.rows_of, run.together

    async def die_among(conn: Conn, asked: Any) -> None:
        for at, (text, _) in enumerate(asked):
            if f"/* awa:{statement} */" in str(text):
                await together(conn, asked[: at + after])
                died.append(statement)
                raise Killed

    async def one(conn: Conn, text: Any, params: Any = None) -> Any:
        await die_among(conn, [(text, params)])
        return await rows_of(conn, text, params)

    async def several(conn: Conn, asked: Any) -> Any:
        await die_among(conn, asked)
        return await together(conn, asked)

    async def counted(conn: Conn, name: str, params: Any = None) -> int:
        await die_among(conn, [(run.statement(name), params)])
        return await count(conn, name, params)

    monkeypatch.setattr(run, "count", counted)
    monkeypatch.setattr(run, "rows_of", one)
    monkeypatch.setattr(run, "together", several)
    return died


STATEMENTS = [
    "run/lock_next",
    "records/transition",
    "run/begin_scan",
    "run/scan_places",
    "run/scan_lanes",
    "run/account_scan",
    "run/pick",
    "run/change",
]


@pytest.mark.sample(5)
@pytest.mark.parametrize("after", [False, True], ids=["before", "after"])
@pytest.mark.parametrize("statement", STATEMENTS)
async def test_crash_around_any_statement_repeats_no_change(
    conn: Conn, pool: Pool, monkeypatch: pytest.MonkeyPatch, statement: str, after: bool
) -> None:
    monkeypatch.setattr("awa.batch.run.step_sizes.PAGE_AIM", 0.0)  # one page per transaction
    await add_jobs(conn, 180)
    await add_scheduled(conn, 40)
    submitted = await submit(conn, "move_queue", {"kind": "work"}, {"queue": "b"})
    with monkeypatch.context() as dying:
        died = kill_at(dying, statement, after=after)
        with pytest.raises(Killed):
            await run_to_end(await new_runner(conn, pool))
    assert died == [statement]
    await check_sums(conn, submitted["id"])
    await run_to_end(await new_runner(conn, pool))
    done = await check_sums(conn, submitted["id"])
    assert (done["state"], done["totals"]) == ("completed", {"processed": {"changed": 220}})
    assert await jobs_by(conn, "queue") == {"b": 220}
    assert len(await claim_jobs(conn, "b", 1_000)) == 180


async def test_accounting_holds_if_each_step_is_run_by_another_runner(
    conn: Conn, pool: Pool
) -> None:
    await add_jobs(conn, 350, queue="a")
    await add_jobs(conn, 20, queue="a", priority=1)
    await add_scheduled(conn, 50, queue="a")
    submitted = await submit(conn, "set_priority", {"queue": "a"}, {"priority": 1})
    runners = set()
    operation = submitted
    while await (await new_runner(conn, pool)).step():
        operation = await check_sums(conn, submitted["id"])
        runners.add(operation["runner_instance"])
    assert operation["state"] == "completed"
    assert operation["totals"] == {"processed": {"changed": 400}, "skipped": {"noop": 20}}
    assert len(runners) > 5
    assert await jobs_by(conn, "priority") == {1: 420}


async def test_lost_connection_does_not_end_the_operation(
    conn: Conn, pool: Pool, runner: Runner, monkeypatch: pytest.MonkeyPatch
) -> None:
    await add_jobs(conn, 150)
    submitted = await submit(conn, "set_priority", {"kind": "work"}, {"priority": 1})
    while (await batch.get(conn, submitted["id"]))["state"] != "running":
        await runner.step()
    original = run.together

    async def together(on: Conn, asked: Any) -> Any:
        if "run/pick" in str(asked[0]):
            asked.insert(1, ("SELECT pg_terminate_backend(pg_backend_pid())", None))
        return await original(on, asked)

    with monkeypatch.context() as broken:
        broken.setattr(run, "together", together)
        with pytest.raises(DatabaseError):
            await runner.step()
    operation = await check_sums(conn, submitted["id"])
    assert (operation["state"], operation["processed"], operation["errored"]) == ("running", 0, 0)
    await run_to_end(runner)
    assert (await check_sums(conn, submitted["id"]))["processed"] == 150


@pytest.mark.parametrize("steps", [0, 1, 3, 4])
async def test_runner_that_lost_its_lease_changes_nothing(
    conn: Conn, pool: Pool, steps: int
) -> None:
    await add_jobs(conn, 600)
    submitted = await submit(conn, "set_priority", {"kind": "work"}, {"priority": 1})
    old = await new_runner(conn, pool)
    for _ in range(steps):
        await old.step()
    before = await batch.get(conn, submitted["id"])
    new = await new_runner(conn, pool)
    with pytest.raises(LeaseLost):
        await old.step()
    assert await batch.get(conn, submitted["id"]) == before
    await run_to_end(new)
    assert (await check_sums(conn, submitted["id"]))["processed"] == 600


async def test_runner_stops_when_its_lease_expires(conn: Conn, runner: Runner) -> None:
    await submit(conn, "set_priority", {"kind": "work"}, {"priority": 1})
    await conn.execute("UPDATE awa.leases SET expires_at = now() - interval '1 s'")
    with pytest.raises(LeaseLost):
        await runner.step()


async def test_two_chunks_of_one_operation_never_overlap(
    conn: Conn, connect: Connect, pool: Pool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A running chunk has locked the operation's row.

    Another one gives up and tries again later.
    """
    monkeypatch.setattr(leases, "LOCK_WAIT_MAX_MS", 50)
    await add_jobs(conn, 150)
    submitted = await submit(conn, "set_priority", {"kind": "work"}, {"priority": 1})
    runner = await new_runner(conn, pool)
    while (await batch.get(conn, submitted["id"]))["state"] != "running":
        await runner.step()
    stuck = await connect()
    async with stuck.transaction():
        await run.row(stuck, "records/hold", {"id": submitted["id"]})
        with pytest.raises(DatabaseError):
            await runner.step()
    assert (await check_sums(conn, submitted["id"]))["processed"] == 0
    await run_to_end(runner)
    assert (await check_sums(conn, submitted["id"]))["processed"] == 150


async def test_next_runner_finishes_a_cancellation(conn: Conn, pool: Pool) -> None:
    await add_jobs(conn, 250)
    submitted = await submit(conn, "set_priority", {"kind": "work"}, {"priority": 1})
    runner = await new_runner(conn, pool)
    while (await batch.get(conn, submitted["id"]))["processed"] == 0:
        await runner.step()
    await batch_control.cancel(conn, submitted["id"])
    await run_to_end(await new_runner(conn, pool))
    done = await check_sums(conn, submitted["id"])
    assert (done["state"], done["processed"] + done["pending"]) == ("cancelled", 250)


@pytest.mark.parametrize("after", [False, True], ids=["before", "after"])
@pytest.mark.parametrize("statement", ["run/begin_scan", "run/scan_undone", "run/change"])
async def test_crash_around_any_statement_of_an_undo_repeats_no_change(
    conn: Conn, pool: Pool, monkeypatch: pytest.MonkeyPatch, statement: str, after: bool
) -> None:
    await add_jobs(conn, 180)
    await add_scheduled(conn, 40)
    moved = await submit(conn, "move_queue", {"kind": "work"}, {"queue": "b"})
    await run_to_end(await new_runner(conn, pool))
    begun = await undo(conn, moved["id"])
    with monkeypatch.context() as dying:
        died = kill_at(dying, statement, after=after)
        with pytest.raises(Killed):
            await run_to_end(await new_runner(conn, pool))
    assert died == [statement]
    await check_sums(conn, begun["id"])
    await run_to_end(await new_runner(conn, pool))
    done = await check_sums(conn, begun["id"])
    assert (done["state"], done["totals"]) == ("completed", {"processed": {"changed": 220}})
    assert await jobs_by(conn, "queue") == {"default": 220}
    assert len(await claim_jobs(conn, "default", 1_000)) == 180
