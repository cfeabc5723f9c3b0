"""The preview of an undo counts the jobs that it can restore, and the others by reason."""

from typing import Any

import pytest

from awa.batch.preview.counting import sample
from awa.batch.preview.preview import preview
from awa.batch.run.runner import Runner
from awa.batch.submit import undo as batch
from awa.batch.submit.undo import preview_undo, undo
from awa.core.db.pool import connect
from awa.core.engine import change as engine
from awa.core.errors import Conflict, NotFound, ValidationError
from tests.batch.kit import (
    Conn,
    Row,
    add_jobs,
    add_scheduled,
    check_sums,
    operate,
    promote,
    run_to_end,
)
from tests.fixtures.engine import World, cancel_waiting
from tests.fixtures.refusals import details

TO = {"queue": "esc"}


@pytest.fixture(params=["by id", "by walk"])
def way(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> str:
    """Use both ways of finding the jobs: one by one, and by reading the backlog."""
    if request.param == "by walk":
        monkeypatch.setattr(batch, "BY_ID_MAX_JOBS", 0)
    return str(request.param)


async def scattered(conn: Conn, runner: Runner) -> Row:
    """An operation that changed nine jobs, four of which haven't changed since."""
    world = await World.on(conn)
    first, second, away, back, cancelled, *_ = await add_jobs(conn, 7)
    scheduled, other = await add_scheduled(conn, 2, priority=3)
    moved = await operate(conn, runner, "move_queue", TO, {"kind": "work"})
    await promote(conn, [scheduled])
    _, ends = await world.claim(queue="esc", limit=2)
    await world.finish([ends])
    await world.move([away, other], "elsewhere")
    await world.move([back], "elsewhere")
    await world.move([back], "esc")
    await world.cancel([cancelled])
    assert {first, second} != {away, back}
    return moved


@pytest.mark.usefixtures("way")
async def test_preview_of_an_undo_counts_the_jobs_that_the_undo_restores(
    conn: Conn, runner: Runner
) -> None:
    moved = await scattered(conn, runner)
    seen = await preview_undo(conn, moved["id"])
    assert (seen["total_matched"], seen["noop"], seen["undo_of"]) == (3, 0, moved["id"])
    assert seen["breakdown"] == {
        "queue": {"esc": 3},
        "kind": {"work": 3},
        "state": {"available": 3},
        "priority": {"2": 2, "3": 1},
    }
    assert seen["ineligible"] == {
        "claimed": 1,
        "finished": 1,
        "cancelled": 1,
        "moved": 2,
        "changed_since": 1,
    }
    assert [job["before"] for job in seen["sample"]] == 3 * [{"queue": "default"}]
    begun = await undo(conn, moved["id"], plan_token=seen["plan_token"])
    await run_to_end(runner)
    done = await check_sums(conn, begun["id"])
    assert done["totals"]["processed"] == {"changed": seen["total_matched"]}
    assert done["totals"]["skipped"] == seen["ineligible"]


@pytest.mark.usefixtures("way")
async def test_job_that_starts_during_the_preview_of_an_undo_is_counted_once(
    conn, runner, database_url, monkeypatch
):
    await add_jobs(conn, 5)
    moved = await operate(conn, runner, "move_queue", TO, {"kind": "work"})
    read_sample = sample.read
    async with await connect(database_url) as other:
        worker = await World.on(other)
        await worker.claim(queue="esc", limit=1)

        async def claim_and_read_sample(*args, **options):
            assert len(await worker.claim(queue="esc", limit=2)) == 2
            return await read_sample(*args, **options)

        monkeypatch.setattr(sample, "read", claim_and_read_sample)
        seen = await preview_undo(conn, moved["id"])
    assert (seen["total_matched"], seen["ineligible"]) == (4, {"claimed": 1})


@pytest.mark.usefixtures("way")
async def test_undo_with_fewer_jobs_than_planned_is_accepted(conn: Conn, runner: Runner) -> None:
    ids = await add_jobs(conn, 5)
    moved = await operate(conn, runner, "move_queue", TO, {"kind": "work"})
    seen = await preview_undo(conn, moved["id"])
    async with conn.transaction():
        await cancel_waiting(conn, await engine.lock_waiting(conn, ids[:1]))
    again = await preview_undo(conn, moved["id"])
    assert again["total_matched"] == 4
    assert (await undo(conn, moved["id"], plan_token=seen["plan_token"]))["state"] == "pending"


async def test_undo_with_the_plan_token_of_another_operation_is_rejected(
    conn: Conn, runner: Runner
) -> None:
    await add_jobs(conn, 1)
    moved = await operate(conn, runner, "move_queue", TO, {"kind": "work"})
    other = await operate(conn, runner, "set_priority", {"priority": 1}, {"kind": "work"})
    tokens: list[Any] = [
        (await preview(conn, "move_queue", {"kind": "work"}, TO))["plan_token"],
        (await preview_undo(conn, other["id"]))["plan_token"],
        "no token",
    ]
    for token in tokens:
        with pytest.raises(ValidationError):
            await undo(conn, moved["id"], plan_token=token)


@pytest.mark.usefixtures("way")
async def test_preview_of_an_undo_omits_jobs_that_were_already_restored(
    conn: Conn, runner: Runner
) -> None:
    await add_jobs(conn, 5)
    moved = await operate(conn, runner, "move_queue", TO, {"kind": "work"})
    await undo(conn, moved["id"], max_jobs=2)
    await run_to_end(runner)
    seen = await preview_undo(conn, moved["id"])
    assert (seen["total_matched"], seen["ineligible"]) == (3, {})


async def test_preview_is_rejected_if_the_operation_cannot_be_undone(
    conn: Conn, runner: Runner
) -> None:
    await add_jobs(conn, 1)
    moved = await operate(conn, runner, "move_queue", TO, {"kind": "work"})
    await undo(conn, moved["id"])
    with pytest.raises(Conflict, check=details(undo_state="pending")):
        await preview_undo(conn, moved["id"])
    with pytest.raises(NotFound):
        await preview_undo(conn, "no uuid")
