"""A leader of an older release runs an operation correctly, or says to finish the upgrade."""

import pytest

from tests.batch.kit import add_jobs, jobs_by
from tests.upgrades.releases import RELEASES, Version, check_out

pytestmark = [pytest.mark.long, pytest.mark.slow]

LEADERS = {"0.7.0": RELEASES[10], "0.8.0": RELEASES[11]}
MAIL, INVOICES = {"queue": "unserved"}, {"kind": "invoice"}


@pytest.fixture(params=LEADERS)
def release(request, database_url):
    with Version(check_out(LEADERS[request.param]), database_url).working():
        yield request.param


async def ended(client, submitting):
    return await client.wait_batch_operation((await submitting)["id"], timeout=120)


def assert_refused(operation):
    assert (operation["state"], operation["processed"]) == ("failed", 0)
    assert operation["last_error"].count("finish the upgrade") == 1


@pytest.fixture
async def move(conn, client, release):
    for kind in ("newsletter", "invoice"):
        await add_jobs(conn, 4, kind=kind, **MAIL)
    return (await ended(client, client.move_queue("elsewhere", filter=MAIL)))["id"]


async def test_undo_restores_only_the_jobs_that_it_means(conn, client, world, release, move):
    for limit in (2, None):
        undo = await ended(client, client.undo_batch_operation(move, INVOICES, max_jobs=limit))
        if release == "0.7.0":
            assert_refused(undo)
    restored = [job.kind for job in await client.list_jobs(**MAIL)]
    assert restored == ([] if release == "0.7.0" else ["invoice"] * 4)

    await world.finish(await world.claim(8, "elsewhere"), "retried", delay_s=600.0)
    assert (await ended(client, client.undo_batch_operation(move)))["processed"] == 0
    await ended(client, client.undo_batch_operation(move, also_ran=True))
    assert (await jobs_by(conn, "queue"))["unserved"] == 8


async def test_newer_requests_fail_with_the_advice_to_upgrade(client, move):
    step = {"from_step": "invoice"}
    for kind, spec, search in (
        ("cancel", {}, {"operation_id": move}),
        ("cancel", {}, {"ties_none": ["copy"]}),
        ("rerun", step, {"state": "failed"}),
        ("rerun", step, {"states": ["completed", "failed"]}),
    ):
        submitting = client.submit_batch_operation(kind, spec, INVOICES | search)
        assert_refused(await ended(client, submitting))
