"""The diagnosis reports dynamic schedules that a deploy has left behind, before their tick."""

import pytest

from awa.monitoring.diagnosing.diagnosis import examine
from tests.cron.kit import START


async def findings(conn):
    return {one.code: one for one in await examine(conn) if one.code.startswith("schedules_")}


@pytest.fixture
async def deployed(client):
    """Schedules of the tasks before a deploy, and the tasks after it."""

    async def handler() -> None: ...

    client.task(kind="mail_report", queue="reports")(handler)
    client.task(kind="invoice", queue="invoices")(handler)
    for n in range(2):
        await client.set_cron_job(f"a-{n}", "@yearly", {}, kind="send_report", queue="reports")
        await client.set_cron_job(f"b-{n}", "@yearly", {}, kind="invoice", queue="billing")
    await client.set_cron_job("fine", "@yearly", {}, kind="invoice", queue="invoices")
    await client.set_cron_job("ended", "@yearly", {}, kind="gone", end=START)


async def test_findings_have_the_count_and_the_repair(client, conn, deployed):
    assert await findings(conn) == {}  # "No worker is running" says it all
    await client.start(["reports", "invoices"], roles={"worker"})
    found = await findings(conn)
    assert all("2 schedules" in finding.title for finding in found.values())
    assert {code: finding.command for code, finding in found.items()} == {
        "schedules_of_unknown_kind": "awa cron list --kind send_report",
        "schedules_without_worker": "awa cron change --kind invoice --to-queue invoices",
    }
    misspelt = await client.change_cron_jobs(kind="invoice", to_queue="invoice", preview=True)
    assert "Did you mean 'invoices'?" in misspelt["warnings"][-1]
    await client.change_cron_jobs(kind="invoice", to_queue="invoices")
    await client.change_cron_jobs(kind="send_report", to_kind="mail_report")
    assert await findings(conn) == {}


async def test_excepted_queue_of_a_schedule_has_no_worker(client, conn, deployed):
    await client.start(all_queues=True, except_queues=["bill*"], roles={"worker"})

    finding = (await findings(conn))["schedules_without_worker"]
    served = await client.change_cron_jobs(kind="invoice", to_queue="other", preview=True)
    excepted = await client.change_cron_jobs(kind="invoice", to_queue="bills", preview=True)

    assert finding.subject == "invoice"
    assert len(excepted["warnings"]) == len(served["warnings"]) + 1
