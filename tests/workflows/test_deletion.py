"""Discarding, retention, erasure and export of workflows and their children."""

import subprocess

import pytest

from awa.embedded.binaries import find_binaries
from awa.jobs.cli.stored_jobs import StoredJobs
from awa.testing import drain
from awa.workflows import maintenance_tasks
from tests.batch.kit import value
from tests.fixtures.maintenance_tasks import maintenance_task
from tests.workflows.shop import later, open_shop

pytestmark = pytest.mark.storage


@pytest.fixture
async def shop(database_url, conn):
    async with open_shop(database_url, conn) as shop:
        yield shop


async def test_discarded_child_fails_its_step_at_once(shop):
    job = await shop.started(shop.order, 2)
    first, _ = await shop.ids("charge")
    await shop.operate("cancel", {"ids": [first]}, reason="by mistake")
    assert "failures become final" in await shop.warnings("discard", {"ids": [first]})
    await shop.operate("discard", {"ids": [first]})
    await drain(shop.client)
    assert "by mistake" in (await shop.client.get_job(job)).errors[-1]["error"]


@pytest.mark.parametrize("how", ["discard", "purge_dlq", "retention", "previous release"])
async def test_journal_lives_as_long_as_its_job(shop, monkeypatch, how):
    monkeypatch.setattr(maintenance_tasks, "CHORES_MAX_ROWS", 2)
    job, _ = await shop.failed(6)
    await shop.conn.execute(
        "INSERT INTO awa.workflow_signals (workflow_id, sent_by, name, payload)"
        " VALUES (%s, 'ada', 'go', '1')",
        [job],
    )
    stored = await shop.stored()
    await maintenance_task("workflow-retention")(shop.conn)
    await shop.lead()
    assert await shop.stored() == stored
    if how == "retention":
        await maintenance_task("job-retention")(shop.conn, now=later(days=999))
    elif how == "previous release":
        await shop.conn.execute("DELETE FROM awa.finished_jobs")
        await maintenance_task("workflow-retention")(shop.conn)
    else:
        if how == "purge_dlq":
            await shop.operate("move_to_dlq", {"ids": [job]})
        await shop.operate(how, {"ids": [job]})
    await shop.lead()
    assert await shop.stored() == 0


async def test_failure_outlives_the_retention_of_its_child(shop):
    shop.broken = {0}
    job = await shop.started(shop.careful)
    await drain(shop.client, "work")
    await maintenance_task("job-retention")(shop.conn, now=later(days=999))
    assert await shop.ids("charge") == []
    assert await shop.result(job) == "refunded"


async def test_signals_of_jobs_that_are_gone_are_deleted(shop, monkeypatch):
    monkeypatch.setattr(maintenance_tasks, "ORPHANS_MAX_IDS", 1)
    stays, goes = await shop.charge.enqueue(1), await shop.charge.enqueue(2)
    for job in (stays, goes):
        await shop.client.signal(job, "go")
    await shop.client.cancel(goes.id)
    await shop.operate("discard", {"ids": [goes.id]})
    sweep = maintenance_task("workflow-retention")
    for _ in range(2):
        await sweep(shop.conn)
    await shop.lead()
    left = await value(shop.conn, "SELECT array_agg(workflow_id) FROM awa.workflow_signals")
    assert left == [stays.id]


def dump(url, binaries):
    command = [(binaries or find_binaries()).bin_dir / "pg_dump", "--data-only", url]
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout


async def test_dump_has_nothing_of_an_erased_workflow(shop, database_url, pg_binaries):
    await shop.failed(3, "Lovelace")
    job = await shop.started(shop.order, 2, "Lovelace")
    await shop.client.signal(job, "approved", "Lovelace")
    assert "Lovelace" in dump(database_url, pg_binaries)
    await shop.operate("erase", {"args_contains": {"name": "Lovelace"}})
    assert "Lovelace" not in dump(database_url, pg_binaries)
    await shop.lead()
    assert await shop.stored() == 0


async def test_erased_child_that_waits_fails_its_step(shop):
    job = await shop.started(shop.careful)
    await shop.operate("erase", {"workflow_id": job})
    assert await shop.result(job) == "refunded"


async def test_error_of_an_erased_child_is_erased_in_the_journal(shop, database_url, pg_binaries):
    shop.broken = {0}
    job = await shop.started(shop.careful)
    await drain(shop.client, "work")
    await drain(shop.client, "default")
    await shop.operate("erase", {"kind": "charge"})
    assert "declined" not in dump(database_url, pg_binaries)
    assert await shop.result(job) == "refunded"


async def test_workflow_does_not_continue_with_an_erased_result(shop):
    job = await shop.started(shop.order, 1)
    await drain(shop.client, "work")
    await shop.operate("erase", {"kind": "charge"})
    assert await value(shop.conn, "SELECT count(value) FROM awa.workflow_values") == 0
    await drain(shop.client)
    error = (await shop.client.get_job(job)).errors[-1]["error"]
    assert (await shop.state(job), "step charge#1 was erased" in error) == ("failed", True)


def test_imported_copies_leave_their_workflow_and_journal_behind():
    stored = StoredJobs()
    job = {"id": 1, "state": "scheduled", "args": {}, "ordering_key": None, "unique_opts": None}
    metadata = {"_awa_workflow": True, "_awa_awaits": {"steps": ["a#1"]}, "_awa_parent": 7}
    (copy,) = stored.new_jobs(job | {"metadata": metadata})
    assert copy["metadata"] == {"_awa_workflow": True}
    assert [text.split(",")[0][:22] for text in stored.warnings()] == [
        "Journals aren't copied",
        "Copies of children bel",
    ]
