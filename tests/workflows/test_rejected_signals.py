"""The doctor reports workflows that can't read the payload of a signal."""

from awa import receive, workflows
from awa.core.db import run
from awa.monitoring.diagnosing.workflow_findings import about_workflows
from awa.testing import drain
from awa.workflows.signals import remove_signal
from tests.workflows.shop import open_shop


async def test_rejection_is_reported_until_the_wait_ends_or_the_signal_is_removed(
    database_url, conn
):
    async def findings():
        await shop.lead()
        await drain(shop.client)
        health = await run.row(conn, "workflows/health", workflows.health_query().params)
        return list(about_workflows(health, None))

    async with open_shop(database_url, conn) as shop:

        @shop.client.workflow
        async def asking() -> None:
            await receive("approved", int)
            await receive("shipped")

        first, second, _ = [await shop.started(asking) for _ in range(3)]
        await shop.operate("signal", {"ids": [first, second]}, name="approved", payload="s3cret")
        (finding,) = await findings()
        assert (finding.code, finding.command) == ("signals_rejected", f"awa workflow show {first}")
        assert finding.title.startswith("2 workflows")
        assert "s3cret" not in str(finding)
        await shop.client.signal(first, "approved", 1)
        assert [finding.job_id for finding in await findings()] == [second]
        (signal,) = (await shop.client.get_workflow(second))["unreceived_signals"]
        await remove_signal(conn, second, signal["id"], actor="ada")
        assert await findings() == []
