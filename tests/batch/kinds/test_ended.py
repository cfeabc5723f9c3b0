"""The kinds that move, retry and delete failed jobs and dead letters."""

from datetime import UTC, datetime, timedelta

import pytest

from awa.batch.preview.preview import preview
from awa.batch.run.runner import Runner
from awa.batch.submit.submit import submit
from awa.batch.submit.undo import preview_undo, undo
from awa.core.engine import change as engine
from awa.core.errors import Conflict
from tests.batch.kinds.states import add_letters, add_one_in_each_state, everything, fail
from tests.batch.kit import (
    WORK,
    Conn,
    Row,
    check_sums,
    claim_jobs,
    jobs_by,
    letter_ids,
    operate,
    pictures,
    rows,
    run_to_end,
    undone,
    value,
)

ALWAYS_UNIQUE = {"key": "k", "by_queue": True, "by_states": ["available", "running", "failed"]}


@pytest.mark.parametrize(
    ("op_kind", "spec", "changed"),
    [
        ("move_to_dlq", {}, 1),
        ("retry_from_dlq", {}, 2),
        ("retry_from_dlq", {"queue": "again", "priority": 4}, 2),
        ("retry_from_dlq", {"priority": 1, "run_at": "2100-01-01T00:00:00Z"}, 2),
    ],
)
async def test_undo_and_its_undo_restore_everything(
    conn: Conn, runner: Runner, op_kind: str, spec: Row, changed: int
) -> None:
    await add_one_in_each_state(conn)
    await add_letters(conn, 1, max_attempts=1)
    await add_letters(conn, 1, unique_opts=ALWAYS_UNIQUE)
    before = await everything(conn)
    seen = await preview(conn, op_kind, WORK, spec)
    done = await operate(conn, runner, op_kind, spec, WORK, plan_token=seen["plan_token"])
    assert seen["total_matched"] == done["total_matched"] == done["processed"] == changed
    after = await everything(conn)
    assert after != before
    assert (await preview_undo(conn, done["id"]))["total_matched"] == changed
    back = await undone(conn, runner, done)
    assert await everything(conn) == before
    await undone(conn, runner, back)
    assert await everything(conn) == after


async def test_moved_jobs_are_selected_by_reason_and_time(conn: Conn, runner: Runner) -> None:
    await add_letters(conn, 1)
    await fail(conn, 2)
    before = (await everything(conn))[:2]
    done = await operate(conn, runner, "move_to_dlq", {"reason": "needs review"}, WORK)
    assert (await everything(conn))[:2] == before
    for where in ({"dlq_reason": "needs review"}, {"dlq_at_gte": done["submitted_at"]}):
        assert (await preview(conn, "purge_dlq", where, {}))["total_matched"] == 2


async def test_dead_letters_get_all_attempts_and_are_spread(conn: Conn, runner: Runner) -> None:
    ids = await add_letters(conn, 150)
    start = datetime(2100, 1, 1, tzinfo=UTC)
    spec = {"queue": "again", "run_at": start, "spread_seconds": 300}
    await operate(conn, runner, "retry_from_dlq", spec, {"ids": ids})
    assert [(job["queue"], job["attempt"], job["run_at"]) for job in await pictures(conn)] == [
        ("again", 0, start + timedelta(seconds=2 * n)) for n in range(150)
    ]


async def test_many_taken_keys_do_not_fail_a_retry(conn: Conn, runner: Runner) -> None:
    for _ in range(51):
        await add_letters(conn, 1, unique_opts={"key": "k"})
    holder, *others = await letter_ids(conn)
    done = await operate(conn, runner, "retry_from_dlq", {}, WORK)
    assert (done["state"], done["totals"]["errored"]) == ("completed", {"unique_conflict": 50})
    assert await letter_ids(conn) == others
    error = await value(conn, "SELECT max(error) FROM awa.batch_operation_items")
    assert error == f"job {holder} holds its unique key"


async def test_undo_skips_dead_letters_that_have_started(conn: Conn, runner: Runner) -> None:
    _, second = await add_letters(conn, 2)
    done = await operate(conn, runner, "retry_from_dlq", {}, WORK)
    await claim_jobs(conn, "letters", 1)
    assert (await undone(conn, runner, done))["totals"]["skipped"] == {"claimed": 1}
    assert await letter_ids(conn) == [second]


async def test_undo_skips_jobs_that_became_dead_letters(conn: Conn, runner: Runner) -> None:
    await fail(conn, 1)
    back = await undone(conn, runner, await operate(conn, runner, "retry", {}, WORK))
    await operate(conn, runner, "move_to_dlq", {}, WORK)
    assert (await undone(conn, runner, back))["skipped"] == 1


async def test_discard_and_purge_delete_their_own_jobs_permanently(
    conn: Conn, runner: Runner
) -> None:
    await add_one_in_each_state(conn)
    letters = await add_letters(conn, 1, unique_opts=ALWAYS_UNIQUE)
    seen = await preview(conn, "discard", WORK, {})
    assert (seen["total_matched"], seen["warnings"][0]) == (2, "This can't be undone.")
    for op_kind, deleted, left in (("discard", 2, letters), ("purge_dlq", 1, [])):
        done = await operate(conn, runner, op_kind, {}, WORK)
        assert (done["processed"], await letter_ids(conn)) == (deleted, left)
        with pytest.raises(Conflict):
            await undo(conn, done["id"])
    assert await jobs_by(conn, "state") == {"available": 1, "scheduled": 1, "retryable": 1}
    assert await rows(conn, "SELECT * FROM awa.unique_keys") == []


@pytest.mark.parametrize("op_kind", ["discard", "move_to_dlq", "purge_dlq", "retry_from_dlq"])
async def test_jobs_that_changed_after_the_scan_are_skipped(
    conn: Conn, runner: Runner, op_kind: str
) -> None:
    of_letters = op_kind in {"purge_dlq", "retry_from_dlq"}
    retried, switched, _ = await (add_letters if of_letters else fail)(conn, 3)
    operation = await submit(conn, op_kind, WORK, {})
    while (await check_sums(conn, operation["id"]))["state"] != "running":
        assert await runner.step()
    await engine.retry_jobs(conn, [retried])
    changes = "{}" if of_letters else '{"dlq": {"reason": "manual"}}'
    switch = "SELECT awa.restore_jobs(%s::bigint[], NULL, NULL, NULL, ARRAY[%s::jsonb])"
    await conn.execute(switch, [[switched], changes])
    await run_to_end(runner)
    assert (await check_sums(conn, operation["id"]))["totals"] == {
        "processed": {"changed": 1},
        "skipped": {"filter_drift": 2},
    }
