"""A dynamic schedule lives in one database of a fleet."""

import pytest

import awa
from awa.core.fleet import leaving
from awa.cron import bulk_changes
from awa.monitoring.doctor import examine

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


async def test_drift_in_one_database_changes_no_database(fleet):
    await fleet.set_cron_job("older", "@daily", {}, kind="bill", database="us")
    for name in fleet.databases:
        await fleet.set_cron_job(f"r-{name}", "@daily", JOB, database=name)
    token = (await fleet.remove_cron_jobs(kind="report", preview=True))["plan_token"]
    await fleet.set_cron_job("older", "@daily", JOB)
    with pytest.raises(awa.PlanDrifted):
        await fleet.remove_cron_jobs(kind="report", plan_token=token)
    assert await holders(fleet) == list(fleet.databases)
    with pytest.raises(awa.ValidationError):
        await fleet["us"].remove_cron_jobs(kind="report", plan_token=token)


async def test_confirmation_leaves_out_a_database_that_was_not_previewed(fleet):
    for name in fleet.databases:
        await fleet.set_cron_job(f"r-{name}", "@daily", JOB, database=name)
    reached = {"eu": fleet._databases["eu"]}
    plan = await bulk_changes.apply(reached, bulk_changes.Change("remove", "report"), preview=True)
    done = await fleet.remove_cron_jobs(kind="report", plan_token=plan["plan_token"])
    assert (done["count"], "us" in await holders(fleet)) == (1, True)


async def test_time_of_a_pause_resumes_it_in_all_databases(fleet):
    for name in fleet.databases:
        await fleet.set_cron_job(f"r-{name}", "@daily", JOB, database=name)
    await fleet.set_cron_job("unpaid", "@daily", JOB, database="us")
    await fleet.pause_cron_job("unpaid")
    paused = await fleet.pause_cron_jobs(kind="report")
    await fleet.resume_cron_jobs(kind="report", paused_since=paused["paused_since"])
    assert [row["name"] for row in await fleet.list_cron_jobs() if row["paused_at"]] == ["unpaid"]


async def test_doctor_reports_a_schedule_in_two_databases_until_it_is_set_with_its_key(fleet):
    async def duplicates():
        findings = (await examine(fleet._databases)).running
        return [one.command for one in findings if one.code == "schedules_duplicated"]

    for name in fleet.databases:
        await fleet[name].set_cron_job("twice", "@daily", JOB)
        await fleet[name].set_cron_job(f"once-{name}", "@daily", JOB)
    assert await duplicates() == ["awa cron show twice"]
    await fleet.set_cron_job("twice", "@daily", JOB, key=1)
    assert await duplicates() == []


async def test_draining_warns_that_dynamic_schedules_stay(fleet):
    await fleet.set_cron_job("r", "@daily", JOB, database="us")
    (warning,) = await leaving.drain(fleet._databases, "us", preview=True)
    assert "1 dynamic schedule" in warning


@pytest.mark.parametrize("names", [["eu"], ["eu", "us"]])
async def test_resume_warns_only_about_the_later_pause(fleet, names):
    for name in names:
        await fleet.set_cron_job(f"r-{name}", "@daily", JOB, database=name)
    since = (await fleet.pause_cron_jobs(kind="report"))["paused_since"]
    await fleet.set_cron_job("fraud", "@daily", JOB, database="us")
    await fleet.pause_cron_job("fraud", "billing")
    (warning,) = (await fleet.resume_cron_jobs(paused_since=since))["warnings"]
    assert "billing paused later: fraud." in warning
