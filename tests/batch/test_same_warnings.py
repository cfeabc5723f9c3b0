"""Undos, continuations and limited operations get the warnings of an ordinary operation."""

import asyncio
import shlex

import pytest

from awa import Fleet
from awa.batch.preview.preview import preview
from awa.batch.submit.continuation import preview_continuation, submit_continuation
from awa.batch.submit.delays import NO_LEADER
from awa.batch.submit.undo import preview_undo, undo
from tests.batch.kinds.states import fail
from tests.batch.kit import WORK, a_runtime, add_jobs, add_scheduled, lead, operate, undone
from tests.batch.sequential import STRICT
from tests.workflows.shop import open_shop

DEFAULT, SLOW = {"queue": "default"}, {"queue": "slow"}


@pytest.fixture
def command(awa):
    async def run(text):
        result = await asyncio.to_thread(awa, *shlex.split(text))
        assert result.code == 0, result.err
        return result.out

    return run


def warnings(result):
    return " ".join(result.get("warnings", ()))


async def test_paused_target_is_a_warning_of_a_continuation_and_an_undo(conn, client, runner):
    for queue in ("mail", "post", "post"):
        await add_jobs(conn, 1, queue=queue, tags=[queue])
    move = (await operate(conn, runner, "move_queue", SLOW, WORK, max_jobs=2))["id"]
    for queue in ("mail", "post", "slow"):
        await client.pause_queue(queue)
    for call in (preview_continuation, submit_continuation):
        assert "queue slow is paused" in warnings(await call(conn, move))
    for call in (preview_undo, undo):
        text = warnings(await call(conn, move, {"tag": "mail"}))
        assert ("queue mail is paused" in text, "queue post" in text) == (True, False)


@pytest.mark.parametrize("state", ["retryable", "failed"])
async def test_undo_of_a_retry_warns_if_jobs_will_wait_in_a_paused_queue(
    conn, client, runner, state
):
    if state == "failed":
        await fail(conn, 1)
    else:
        await add_scheduled(conn, 1)
        await conn.execute("UPDATE awa.deferred_jobs SET state = 'retryable', attempt = 1")
    (job,) = await client.list_jobs()
    retry = await operate(conn, runner, "retry", SLOW, WORK)
    await client.pause_queue(job.queue)
    for call in (preview_undo, undo):
        assert ("is paused" in warnings(await call(conn, retry["id"]))) is (state == "retryable")


async def test_undo_warns_about_several_ticks_only_if_they_will_run(conn, runner):
    await add_scheduled(conn, 3)
    await conn.execute("""UPDATE awa.deferred_jobs SET metadata =
        jsonb_build_object('_awa_cron', jsonb_build_object('name', 'a', 'tick', now()))""")
    cancel = await operate(conn, runner, "cancel", {}, WORK)
    assert "several ticks" in warnings(await preview_undo(conn, cancel["id"]))
    back = await undone(conn, runner, cancel)
    assert "several ticks" not in warnings(await preview_undo(conn, back["id"]))


async def test_undo_of_a_rename_warns_if_no_worker_knows_the_old_kind(conn, runner):
    await add_jobs(conn, 2)
    rename = await operate(conn, runner, "set_kind", {"kind": "new"}, WORK)
    await a_runtime(conn)
    await conn.execute("UPDATE awa.runtimes SET kinds = '{new}'")
    ordinary = (await preview(conn, "set_kind", DEFAULT, WORK))["warnings"]
    assert "knows the kind work" in " ".join(ordinary)
    assert set(ordinary) <= set((await preview_undo(conn, rename["id"]))["warnings"])


async def test_limit_warns_about_the_sequential_jobs_that_it_leaves(conn, runner, world, command):
    await world.enqueue_keyed(6, "a", **STRICT)
    assert "later job" not in await command("bulk cancel queue:default --preview")
    assert "4 later jobs" in await command("bulk cancel queue:default --preview --max-jobs 2")
    first = await operate(conn, runner, "cancel", {}, DEFAULT, max_jobs=1)
    assert "3 later jobs" in await command(f"bulk continue {first['id']} --preview --max-jobs 2")
    assert "2 later jobs" in await command("bulk cancel queue:default --yes --max-jobs 3")


async def test_every_interface_warns_without_a_leader(conn, runner, client, api, command):
    await add_jobs(conn, 3)
    first = (await operate(conn, runner, "cancel", {}, WORK, max_jobs=1))["id"]
    await conn.execute("DELETE FROM awa.leases")
    rest = await client.continue_batch_operation(first)
    await client.pause_batch_operation(rest["id"])
    body = {"op_kind": "cancel", "filter": WORK, "spec": {}}
    for result in (
        rest,
        await client.resume_batch_operation(rest["id"]),
        await client.submit_batch_operation("cancel", {}, WORK),
        (await api.post("/api/batch-ops", json=body)).json(),
        (await api.post(f"/api/batch-ops/{first}/undo")).json(),
    ):
        assert result["warnings"].count(NO_LEADER) == 1
    for options in ("--yes", "--yes --json"):
        printed = await command(f"bulk cancel kind:work {options}")
        assert printed.count("No maintenance leader") == 1
    await client.pause_batch_operation(rest["id"])
    assert (await command(f"bulk resume {rest['id']}")).count("No maintenance leader") == 1
    await lead(conn)
    assert "leader" not in await command("bulk cancel kind:work --yes")


async def test_submission_in_sql_warns_without_a_leader(conn):
    notices = []
    conn.add_notice_handler(lambda notice: notices.append(notice.message_primary))
    await conn.execute("SELECT awa.submit_batch_operation('cancel', '{}', '{}', true)")
    assert "no maintenance leader" in " ".join(notices)


async def test_undo_that_cancels_workflows_again_warns_about_their_children(database_url, conn):
    async with open_shop(database_url, conn) as shop:
        job = await shop.started(shop.season, 3)
        back = await shop.undo(await shop.operate("cancel", {"ids": [job]}))
        await shop.lead()
        assert "2 children of the selected" in warnings(await preview_undo(conn, back["id"]))


async def test_fleet_counts_each_share_and_names_the_database_without_a_leader(two, conn, bare):
    async with Fleet(two.urls) as fleet:
        for name in [*two.urls] * 4:
            await fleet[name].insert({}, kind="work", concurrency_key=name, sequential=True)
    await lead(conn)
    ran = await asyncio.to_thread(bare, "bulk", "cancel", "kind:work", "--max-jobs=2", "--yes")
    assert ("6 later jobs" in ran.out, "\nus: No maintenance leader" in ran.out) == (True, True)


async def test_fleet_says_whether_a_number_is_a_total(two):
    async with Fleet(two.urls) as fleet:
        await fleet.pause_queue("default")
        for name in two.urls:
            await fleet[name].insert({}, kind="work")
            await fleet[name].set_cron_job(name, "@daily", {}, kind="work")
        moved = await preview(fleet._databases, "move_queue", WORK, SLOW)
        await fleet.pause_cron_jobs(kind="work")
        resumed = await fleet.resume_cron_jobs(paused_since="2999-01-01T00:00Z")
    assert "eu, us (each): Left out: 1 schedule " in warnings(resumed)
    assert "eu, us (in total): This takes 2 jobs " in warnings(moved)


async def test_fleet_names_the_databases_of_the_merged_errors(two, monkeypatch):
    async def merged_errors(*_):
        return ["3 jobs"]

    monkeypatch.setattr("awa.core.query.finding.causes.merged_errors", merged_errors)
    async with Fleet(two.urls) as fleet:
        seen = await preview(fleet._databases, "retry", WORK, {})
    assert "eu, us (each): 3 jobs" in seen["warnings"]
