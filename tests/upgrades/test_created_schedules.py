"""Workers of the previous release run created schedules, and neither retire nor overwrite them."""

import awa
from tests.upgrades.releases import BEFORE_STRICT_ORDER, Version

DEPLOY = """
import asyncio, awa

async def main():
    client, ran = awa.AsyncClient(), asyncio.Queue()

    @client.task(dict, kind="report")
    async def report(job): ran.put_nowait(job.id)

    client.periodic("same", "@yearly", {}, kind="other")
    await client.start([("default", 1)])
    await ran.get(), await ran.get()
    await client.close()

asyncio.run(main())
"""


def test_older_worker_runs_created_schedules(checkout, database_url):
    with awa.Client(database_url) as client:
        client.set_cron_job("often", "@every 1s", {}, kind="report", jitter=600)
        client.set_cron_job("same", "@yearly", {}, kind="kept")
        Version(checkout(BEFORE_STRICT_ORDER), database_url).run("-c", DEPLOY)
        rows = [row for row in client.list_cron_jobs() if not row["app"]]
    assert {row["name"]: row["kind"] for row in rows} == {"often": "report", "same": "kept"}
    assert rows[0]["fired_count"] >= 2
