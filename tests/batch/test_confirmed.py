"""An operation changes the jobs that were confirmed, however long it waits."""

import asyncio

import psycopg
import pytest

import awa
from awa.batch import service
from awa.batch.preview.preview import preview
from awa.batch.request.records import read
from awa.batch.submit.submit import submit
from tests.batch.kit import add_jobs, add_scheduled, check_sums, operate, run_to_end, value

MAIL = {"queue": "mail"}


async def token_of(conn, kind, where, spec=None):
    return (await preview(conn, kind, where, spec or {}))["plan_token"]


async def result_of(conn, runner, submitted):
    await run_to_end(runner)
    done = await check_sums(conn, submitted["id"])
    assert await value(conn, "SELECT count(*) FROM awa.confirmed_jobs") == 0
    return done["state"], done["processed"], done["arrived_later"]


@pytest.mark.parametrize(
    ("kind", "spec"), [("erase", {}), ("cancel", {"running": True}), ("add_tags", {"tags": ["a"]})]
)
async def test_jobs_that_arrive_before_or_after_the_submission_are_left_out(
    conn, runner, kind, spec
):
    await add_jobs(conn, 3, queue="mail")
    await conn.execute("SELECT setval('awa.job_positions', 8190)")  # across two blocks
    await add_scheduled(conn, 4, queue="mail")
    token = await token_of(conn, kind, MAIL, spec)
    await add_jobs(conn, 150, queue="mail")
    submitted = await submit(conn, kind, MAIL, spec, plan_token=token, hold_jobs=True)
    assert "150 jobs arrived after the preview" in submitted["warnings"][-1]
    await add_scheduled(conn, 50, queue="mail")
    assert await result_of(conn, runner, submitted) == ("completed", 7, 200)
    untouched = "SELECT count(*) FROM awa.waiting_jobs WHERE tags = '{}'"
    assert await value(conn, untouched) == 200


@pytest.mark.parametrize("by_id", [False, True])
async def test_older_jobs_that_begin_to_match_while_it_waits_are_left_out(conn, runner, by_id):
    ids = await add_jobs(conn, 20, queue="sms") + await add_jobs(conn, 3, queue="mail")
    where = MAIL | ({"ids": ids} if by_id else {})
    token = await token_of(conn, "cancel", where)
    submitted = await submit(conn, "cancel", where, {}, plan_token=token)
    await service.pause(conn, submitted["id"])
    await operate(conn, runner, "move_queue", MAIL, {"queue": "sms"})
    await service.resume(conn, submitted["id"])
    assert await result_of(conn, runner, submitted) == ("completed", 3, 20)


@pytest.mark.parametrize("kind", ["retry", "discard"])
async def test_older_jobs_that_end_after_the_preview_are_left_out(conn, runner, kind):
    ids = await add_jobs(conn, 23, queue="mail")
    await operate(conn, runner, "cancel", {}, {"ids": ids[20:]})
    cancelled = MAIL | {"state": "cancelled"}
    token = await token_of(conn, kind, cancelled)
    await operate(conn, runner, "cancel", {}, MAIL)
    submitted = await submit(conn, kind, cancelled, {}, plan_token=token)
    assert await result_of(conn, runner, submitted) == ("completed", 3, 20)


async def test_preview_of_no_jobs_confirms_none(conn, runner):
    token = await token_of(conn, "erase", MAIL)
    await add_jobs(conn, 2, queue="mail")
    submitted = await submit(conn, "erase", MAIL, {}, plan_token=token)
    assert await result_of(conn, runner, submitted) == ("completed", 0, 2)


async def test_leader_of_an_older_release_cannot_list_more_jobs(conn):
    await add_jobs(conn, 2, queue="mail")
    await submit(conn, "erase", MAIL, {}, plan_token=await token_of(conn, "erase", MAIL))
    with pytest.raises(psycopg.errors.CheckViolation):
        await conn.execute("UPDATE awa.batch_operations SET total_matched = 3")


@pytest.mark.parametrize("output", [(), ("--json",)])
def test_yes_confirms_the_preview(awa, database_url, output):
    awa("enqueue", "--kind", "send", "--queue", "mail", "--repeat", "3")
    assert awa(*output, "bulk", "cancel", "queue:mail", "--yes").code == 0
    with psycopg.connect(database_url) as conn:
        assert conn.execute("SELECT confirmed FROM awa.batch_operations").fetchall() == [(3,)]


async def test_approvals_count_the_descendants_of_workflows(conn, runner, database_url):
    async with awa.AsyncClient(database_url) as client:

        @client.task(queue="packing")
        async def pack(n: int) -> None: ...

        @client.workflow
        async def box() -> None:
            await awa.gather(pack.run(n) for n in range(6))

        @client.workflow
        async def fulfil() -> None:
            await awa.gather(box.run() for _ in range(2))

        await client.set_approval_policy(more_than=10)
        await fulfil.enqueue()
        where = {"kind": "fulfil"}
        early = await client.submit_batch_operation("cancel", {}, where, hold_jobs=False)
        assert early["approval"]["state"] == "not_needed"
        await client.start(["default"], roles={"worker"})
        async with asyncio.timeout(30):
            while await value(conn, "SELECT count(*) FROM awa.jobs WHERE queue = 'packing'") < 12:  # noqa: ASYNC110
                await asyncio.sleep(0.02)
        await client.shutdown()
    seen = await preview(conn, "cancel", where, {})
    assert seen["descendants"] == 14
    assert "must approve" in seen["warnings"][-1]
    late = await submit(conn, "cancel", where, {})
    await run_to_end(runner)
    for operation in (early, late):
        request = (await read.get(conn, operation["id"]))["approval"]
        assert (request["state"], request["jobs"], request["descendants"]) == ("requested", 15, 14)
    retag = await submit(conn, "add_tags", where, {"tags": ["a"]})
    assert retag["approval"]["state"] == "not_needed"
