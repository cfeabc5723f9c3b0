"""Operations can be undone in reverse order, and the preview agrees with each undo."""

from typing import Any

import pytest

from awa.batch.run.runner import Runner
from awa.batch.submit.submit import submit
from tests.batch.kinds.states import add_letters, add_one_in_each_state, everything
from tests.batch.kit import (
    WORK,
    Conn,
    Row,
    add_jobs,
    add_scheduled,
    check_sums,
    operate,
    promote,
    run_to_end,
)
from tests.batch.undoing import SPECS, apply, undo
from tests.fixtures.engine import World

KEYED: Row = {"concurrency_key": "k", "concurrency_limit": 1}


async def add_mixed_jobs(conn: Conn) -> None:
    await add_one_in_each_state(conn)
    await add_letters(conn, 1)
    await add_jobs(conn, 2, tags=["t"])
    await add_jobs(conn, 3, tags=["t"], run_at="2020-01-01T00:00:00Z", **KEYED)


@pytest.mark.sample(2)
@pytest.mark.parametrize("kind", SPECS)
async def test_undo_restores_jobs_after_later_operations_were_undone(
    conn: Conn, runner: Runner, kind: str
) -> None:
    await add_mixed_jobs(conn)
    before = await everything(conn)
    first = await apply(conn, runner, kind)
    for other in SPECS:
        if (later := await apply(conn, runner, other))["processed"]:
            await undo(conn, runner, later)
    await undo(conn, runner, first)
    assert await everything(conn) == before


@pytest.mark.parametrize("step", [1, -1])
async def test_stack_of_all_kinds_can_be_undone_and_redone(
    conn: Conn, runner: Runner, step: int
) -> None:
    await add_mixed_jobs(conn)
    before = await everything(conn)
    stack = [await apply(conn, runner, kind) for kind in list(SPECS)[::step]]
    for _ in ("undo", "redo", "undo"):
        stack = [
            await undo(conn, runner, earlier) for earlier in reversed(stack) if earlier["processed"]
        ]
    assert await everything(conn) == before


@pytest.mark.parametrize("when", ["before the scan", "after the scan", "after the undo"])
async def test_undo_of_a_later_operation_does_not_hide_other_changes(
    conn: Conn, runner: Runner, when: str
) -> None:
    world = await World.on(conn)
    await add_jobs(conn, 3)
    first = await apply(conn, runner, "move_queue")

    async def interfere(now: str) -> None:
        if now == when:
            (ran,) = await world.claim(queue="esc", limit=1)
            await world.finish([ran], "retried", delay_s=60.0)
            await promote(conn, [ran.job_id])
            await world.move([ran.job_id + 1], "elsewhere")
            await world.move([ran.job_id + 1], "esc")

    await interfere("before the scan")
    later = await submit(conn, "cancel", WORK, {}, hold_jobs=False)
    while later["state"] != "running":
        assert await runner.step()
        later = await check_sums(conn, later["id"])
    await interfere("after the scan")
    await run_to_end(runner)
    await undo(conn, runner, later)
    await interfere("after the undo")
    await undo(conn, runner, first, changed_since=2)


@pytest.mark.parametrize("in_between", [True, False])
async def test_undo_skips_a_job_whose_later_rescheduling_was_not_undone(
    conn: Conn, runner: Runner, in_between: bool
) -> None:
    job, _ = await add_scheduled(conn, 2)
    first = await apply(conn, runner, "reschedule")
    if not in_between:
        await undo(conn, runner, await apply(conn, runner, "cancel"))
    await operate(conn, runner, "reschedule", SPECS["reschedule"], {"ids": [job]})
    if in_between:
        await undo(conn, runner, await apply(conn, runner, "cancel"))
    await undo(conn, runner, first, changed_since=1)


@pytest.mark.parametrize("later", [None, "cancel"])
async def test_undo_restores_jobs_that_became_due_and_wait_for_their_key(
    conn: Conn, runner: Runner, later: str | None
) -> None:
    *due, hurried = await add_jobs(conn, 4, **KEYED)
    first = await apply(conn, runner, "reschedule")
    await conn.execute("SELECT awa.make_ready(pg_current_xact_id(), %s::bigint[])", [due])
    await conn.execute("SELECT awa.retry_jobs(%s::bigint[])", [[hurried]])
    if later:
        await undo(conn, runner, await apply(conn, runner, later))
    await undo(conn, runner, first, changed_since=1)


@pytest.mark.parametrize(
    ("kind", "later", "spec", "reason"),
    [
        ("set_max_attempts", "set_max_attempts", {"max_attempts": 9}, "changed_since"),
        ("add_tags", "remove_tags", {"tags": ["new"]}, "noop"),
        ("remove_tags", "add_tags", {"tags": ["t"]}, "noop"),
    ],
)
async def test_preview_omits_jobs_whose_value_was_changed_again(
    conn: Conn, runner: Runner, *, kind: str, later: str, spec: Row, reason: str
) -> None:
    job, _ = await add_jobs(conn, 2, tags=["t"])
    first = await apply(conn, runner, kind)
    await operate(conn, runner, later, spec, {"ids": [job]})
    await undo(conn, runner, first, **{reason: 1})


@pytest.mark.parametrize("kind", ["cancel", "move_queue"])
@pytest.mark.parametrize("add", [add_jobs, add_scheduled])
async def test_preview_omits_jobs_whose_unique_key_is_taken(
    conn: Conn, runner: Runner, kind: str, add: Any
) -> None:
    for key in "ab":
        await add(conn, 1, unique_opts={"key": key, "by_queue": True})
    first = await apply(conn, runner, kind)
    await add(conn, 1, unique_opts={"key": "a", "by_queue": True})
    await undo(conn, runner, first, unique_conflict=1)


async def test_preview_counts_jobs_that_wait_for_a_callback(conn: Conn, runner: Runner) -> None:
    world = await World.on(conn)
    await world.waiting(kind="work")
    restored = await undo(conn, runner, await apply(conn, runner, "cancel"))
    assert (await undo(conn, runner, restored))["processed"] == 1
