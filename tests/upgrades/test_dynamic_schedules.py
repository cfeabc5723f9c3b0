"""Workers of the previous release run dynamic schedules, and neither retire nor overwrite them."""

import asyncio

import awa
from tests.cron.kit import created_at, enqueued, hours
from tests.upgrades.releases import BEFORE_STRICT_ORDER, OLDER_COMMIT, Version, check_out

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


def test_older_worker_runs_dynamic_schedules(database_url):
    with awa.Client(database_url) as client:
        client.set_cron_job("often", "@every 1s", {}, kind="report", jitter=600)
        client.set_cron_job("same", "@yearly", {}, kind="kept")
        Version(check_out(BEFORE_STRICT_ORDER), database_url).run("-c", DEPLOY)
        rows = [row for row in client.list_cron_jobs() if not row["app"]]
    assert {row["name"]: row["kind"] for row in rows} == {"often": "report", "same": "kept"}
    assert rows[0]["fired_count"] >= 2


async def test_older_leader_keeps_to_the_start_and_the_end(database_url, client, conn):
    start, end = hours(0.5, 2)
    await client.set_cron_job(
        "r", "@every 1h", {}, kind="report", missed="catch_up", start=start, end=end
    )
    await created_at(conn, start)
    await asyncio.to_thread(Version(check_out(OLDER_COMMIT), database_url).run, "-c", DEPLOY)
    assert await enqueued(conn) == hours(0.5, 1.5)
    assert (await client.get_cron_job("r"))["next_fire_at"] is None
