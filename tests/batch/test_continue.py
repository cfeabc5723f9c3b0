"""The rest of an operation is its continuation, and an undo can take some of its jobs."""

import asyncio
import shlex

import pytest

import awa
from awa.batch import service
from awa.batch.preview.preview import preview
from awa.batch.submit import undo as undoing
from awa.batch.submit.continuation import preview_continuation, submit_continuation
from awa.batch.submit.submit import submit
from awa.toolkit.cli.output import Output
from tests.batch.kit import (
    WORK,
    add_jobs,
    add_scheduled,
    check_sums,
    jobs_by,
    operate,
    pictures,
    run_to_end,
    undone,
    value,
)

SHIFT, SLOW, REMIND = {"shift_seconds": 60}, {"queue": "slow"}, {"kind": "remind"}


@pytest.fixture
def command(awa):
    return lambda text: asyncio.to_thread(awa, *shlex.split(text))


@pytest.fixture
async def begun(conn, runner):
    """A slow operation that has postponed two of six jobs. A seventh has arrived since."""
    await add_scheduled(conn, 6)
    options = {"max_jobs": 2, "max_rows_per_second": 500, "reason": "outage", "priority": 1}
    operation = await operate(conn, runner, "reschedule", SHIFT, WORK, hold_jobs=True, **options)
    await add_scheduled(conn, 1)
    return operation


async def continued(conn, runner, operation, **options):
    rest = await submit_continuation(conn, operation["id"], **options)
    await run_to_end(runner)
    return await check_sums(conn, rest["id"])


async def newest(conn):
    return (await service.operations_page(conn, limit=1))[0][0]


def assert_kept(rest, first):
    kept = ("op_kind", "filter", "spec", "max_rows_per_second", "reason", "priority", "hold_jobs")
    assert {name: rest[name] for name in kept} == {name: first[name] for name in kept}
    assert (str(rest["continues"]), rest["max_jobs"]) == (str(first["id"]), None)


async def test_continuations_change_each_meant_job_once(conn, runner, begun):
    seen = await preview_continuation(conn, begun["id"])
    second = await continued(conn, runner, begun, max_jobs=1, plan_token=seen["plan_token"])
    assert (seen["total_matched"], second["remaining"]) == (4, {"scheduled": 3})
    third = await continued(conn, runner, second)
    assert_kept(third, second)
    assert (third["processed"], third["remaining"], third["arrived_later"]) == (3, {}, 0)
    assert (await continued(conn, runner, begun))["total_matched"] == 0
    once = "SELECT count(*) = count(DISTINCT job_id) FROM awa.batch_operation_items"
    assert await value(conn, once)


async def test_every_interface_keeps_the_options(conn, begun, *, client, api, console, command):
    async def by_console():
        page = await console.get(f"/operations/{begun['id']}/continue")
        (priority,) = (o for o in page.all("option") if "selected" in o.attributes)
        (hold,) = (box for box in page.all("input") if "checked" in box.attributes)
        chosen = {"priority": priority.attributes["value"], hold.attributes["name"]: "1"}
        await console.submit(page, "/continue", **chosen)

    for submitting in (
        lambda: client.continue_batch_operation(begun["id"], reason=None),
        lambda: api.post(f"/api/batch-ops/{begun['id']}/continue"),
        lambda: command(f"bulk continue {begun['id']} --yes"),
        by_console,
    ):
        await submitting()
        assert_kept(rest := await newest(conn), begun)
        assert (rest["state"], rest["confirmed"]) == ("pending", 4)
        await service.cancel(conn, rest["id"])


async def test_preview_ends_with_the_command_that_has_its_options(conn, begun, command):
    shown = (await command(f"bulk continue {begun['id']} --preview --max-rows-per-second 7")).out
    assert "7 jobs per second" in shown
    await command(shown.splitlines()[-1].removeprefix("awa ") + " --yes")
    assert (await newest(conn))["max_rows_per_second"] == 7


async def test_there_is_one_continuation_at_a_time(conn, begun):
    rest = await submit_continuation(conn, begun["id"], idempotency_key="k")
    assert (await submit_continuation(conn, begun["id"], idempotency_key="k"))["id"] == rest["id"]
    with pytest.raises(awa.Conflict, match="hasn't ended"):
        await submit_continuation(conn, begun["id"])


async def test_operation_that_was_stopped_before_its_start_keeps_its_trial(conn):
    await add_jobs(conn, 3)
    first = await submit(conn, "move_queue", WORK, SLOW, trial={"jobs": 2, "min_success": 0.5})
    await service.cancel(conn, first["id"])
    await add_jobs(conn, 1)
    rest = await submit_continuation(conn, first["id"])
    assert (rest["trial"], rest["confirmed"]) == (first["trial"], 3)


async def test_continuation_of_an_approved_operation_needs_an_approval(conn, client, runner):
    await add_jobs(conn, 5)
    await client.set_approval_policy(more_than=3)
    first = await submit(conn, "cancel", WORK, {}, max_jobs=4, actor="ada")
    await service.approve(conn, first["id"], actor="grace")
    await run_to_end(runner)
    assert "must approve" in " ".join((await preview_continuation(conn, first["id"]))["warnings"])
    request = (await submit_continuation(conn, first["id"]))["approval"]
    assert (request["state"], request["jobs"]) == ("requested", 1)


async def test_undo_of_either_operation_offers_the_other(conn, runner, begun, command, console):
    rest = await continued(conn, runner, begun)
    assert f"continues {str(begun['id'])[:8]}" in (await command("bulk list")).out
    for viewed, other in ((begun, rest), (rest, begun)):
        offer = f"awa bulk undo {other['id']}"
        assert offer in " ".join((await undoing.preview_undo(conn, viewed["id"]))["warnings"])
        assert str(other["id"])[:8] in (await console.get(f"/operations/{viewed['id']}")).text
    back = await undone(conn, runner, rest)
    assert f"awa bulk undo {begun['id']}" in (await command(f"bulk show {back['id']}")).out
    assert (await continued(conn, runner, begun))["processed"] == 4


@pytest.mark.parametrize("by_id_max", [0, 100])
async def test_undo_restores_the_jobs_of_a_search_and_later_the_others(
    conn, runner, command, monkeypatch, by_id_max
):
    monkeypatch.setattr(undoing, "BY_ID_MAX_JOBS", by_id_max)
    await add_scheduled(conn, 2, **REMIND)
    await add_jobs(conn, 3)
    before = await pictures(conn)
    cancelled = await operate(conn, runner, "cancel", {}, {"queue": "default"})
    seen = await undoing.preview_undo(conn, cancelled["id"], REMIND)
    assert (seen["total_matched"], seen["ineligible"]) == (2, {})
    with pytest.raises(awa.ValidationError, match="another filter"):
        await undoing.undo(conn, cancelled["id"], plan_token=seen["plan_token"])
    back = await undone(conn, runner, cancelled, filter=REMIND, plan_token=seen["plan_token"])
    assert (back["total_matched"], back["processed"], back["filter"]) == (2, 2, REMIND)
    assert await jobs_by(conn, "state") == {"scheduled": 2, "cancelled": 3}
    assert "3 other jobs" in (await command(f"bulk show {back['id']}")).out
    assert (await undone(conn, runner, cancelled))["total_matched"] == 3
    assert await pictures(conn) == before


async def test_every_interface_takes_a_search_and_jobs_that_ran(
    conn, runner, world, *, client, api, console, command
):
    for n in range(5):
        await add_jobs(conn, 1, args={"n": n})
    moved = (await operate(conn, runner, "move_queue", SLOW, WORK))["id"]
    await world.finish(await world.claim(5, "slow"), "retried", delay_s=600.0)

    async def by_console():
        page = await console.get(f"/operations/{moved}/undo", q="arg:n=3", also_ran="1")
        await console.submit(page, "/undo")

    body = {"filter": {"args_contains": {"n": 1}}, "also_ran": True}
    for restored, submitting in enumerate(
        (
            lambda: client.undo_batch_operation(moved, {"args_contains": {"n": 0}}, also_ran=True),
            lambda: api.post(f"/api/batch-ops/{moved}/undo", json=body),
            lambda: command(f"bulk undo {moved} arg:n=2 --also-ran --yes"),
            by_console,
        ),
        start=1,
    ):
        await submitting()
        await run_to_end(runner)
        assert await jobs_by(conn, "queue") == {"default": restored, "slow": 5 - restored}


async def test_jobs_that_ran_can_only_be_returned_from_a_move(conn, begun):
    with pytest.raises(awa.Conflict, match="isn't a move"):
        await undoing.undo(conn, begun["id"], also_ran=True)


async def test_times_of_a_preview_leave_out_the_jobs_with_a_unique_conflict(conn, world):
    for _ in range(3):
        await add_jobs(conn, 1, unique_opts={"key": "k"})
        await world.finish(await world.claim(limit=1), "failed")
    seen = await preview(conn, "retry", WORK, {})
    assert [period["jobs"] for side in seen["times"].values() for period in side] == [1, 1]
    assert (len(seen["sample"]), "error" in seen["consequences"][0]["text"]) == (1, True)


async def test_retry_of_several_ticks_of_a_schedule_is_a_warning(conn, client, world):
    for name, ticks in (("a", 3), ("b", 2), ("c", 1)):
        for tick in range(ticks):
            await add_scheduled(conn, 1, tags=[name, str(tick)])
    await conn.execute("""UPDATE awa.deferred_jobs SET state = 'retryable', metadata =
        jsonb_build_object('_awa_cron', jsonb_build_object('name', tags[1], 'tick', now()))""")
    assert "5 jobs of 2 schedules" in " ".join((await preview(conn, "retry", WORK, {}))["warnings"])
    assert "ticks" not in " ".join((await preview(conn, "retry", {"tag": "0"}, {}))["warnings"])


async def test_console_keeps_the_reason_of_a_cancellation(conn, runner, console):
    await add_jobs(conn, 2)
    first = await operate(conn, runner, "cancel", {}, WORK, max_jobs=1, reason="wrong list")
    await console.submit(await console.get(f"/operations/{first['id']}/continue"), "/continue")
    assert (await newest(conn))["reason"] == "wrong list"
    assert "still matched" not in (await console.get(f"/operations/{first['id']}")).text


async def test_undo_at_a_terminal_also_asks_about_the_other_operation(
    conn, runner, begun, command, monkeypatch
):
    rest = await continued(conn, runner, begun)
    at_terminal = property(lambda _: True, lambda *_: None)
    monkeypatch.setattr(Output, "can_ask", at_terminal, raising=False)
    monkeypatch.setattr("awa.batch.cli.questions.confirm", lambda *_: None)
    assert (await command(f"bulk undo {begun['id']} kind:mistyped")).code == 0
    assert (await command(f"bulk undo {begun['id']} --not-before 1h")).code == 0
    undos = "SELECT array_agg(undo_of ORDER BY submitted_at) FROM awa.batch_operations"
    assert await value(conn, undos) == [None, None, begun["id"], rest["id"]]
