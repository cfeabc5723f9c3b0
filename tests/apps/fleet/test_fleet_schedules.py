"""A created schedule lives in one database of a fleet."""

import pytest

import awa
from awa.core.fleet import leaving

JOB = awa.Draft({}, kind="report")


async def holders(fleet):
    return [name for name, client in fleet.databases.items() if await client.list_cron_jobs()]


async def test_schedule_lives_in_the_database_of_its_key(fleet):
    keys = {await fleet.database_for(key): key for key in range(20)}
    for database, key in keys.items():
        await fleet.set_cron_job("r", "@daily", JOB, key=key)
        await fleet.set_cron_job("r", "@hourly", JOB)
        assert await holders(fleet) == [database]
    await fleet.pause_cron_job("r")
    await fleet.remove_cron_job("r")
    async with fleet.transaction(key=7) as tx:
        await fleet.set_cron_job("r", "@daily", JOB, connection=tx)
    assert await holders(fleet) == [await fleet.database_for(7)]


async def test_schedule_without_a_key_is_not_created_during_an_outage(fleet, line):
    line.cut()
    with pytest.raises(awa.DatabaseError):
        await fleet.set_cron_job("r", "@daily", JOB)


async def test_many_schedules_change_in_all_databases(fleet):
    for name in fleet.databases:
        await fleet.set_cron_job(f"r-{name}", "@daily", JOB, database=name)
    done = await fleet.pause_cron_jobs(kind="report")
    assert done["count"] == len(fleet.databases)
    assert {row["database"] for row in done["sample"]} == set(fleet.databases)
    assert {row["state"] for row in await fleet.list_cron_jobs(kind="report")} == {"paused"}


async def test_draining_warns_that_created_schedules_stay(fleet):
    await fleet.set_cron_job("r", "@daily", JOB, database="us")
    (warning,) = await leaving.drain(fleet._databases, "us", preview=True)
    assert "1 created schedule" in warning
