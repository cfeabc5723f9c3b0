"""A run that should have happened is shown as overdue, with the reason, in every interface."""

import asyncio

import pytest

from awa.cron.service import LEADER_IS_BEHIND, NO_LEADER

LEAD = """
    INSERT INTO awa.leases (name, holder, acquired_at, expires_at)
    VALUES ('maintenance', gen_random_uuid(), now(), now() + interval '1 hour')
"""


@pytest.fixture(autouse=True)
async def overdue(client, conn):
    await client.set_cron_job("hourly", "0 * * * *", {}, kind="report")
    await conn.execute("UPDATE awa.cron_jobs SET next_fire_at = next_fire_at - interval '9 hours'")


async def test_look_up_says_why_the_next_run_lies_in_the_past(client):
    schedule = await client.get_cron_job("hourly")
    assert schedule["next_fires"][0] < schedule["now"]
    assert schedule["warnings"] == [NO_LEADER]


@pytest.mark.parametrize("path", ["/cron", "/cron/schedule?name=hourly"])
async def test_pages_say_why_a_run_is_overdue(console, conn, path):
    page = await console.follow(path)
    assert page.one(class_="badge").text == "overdue"
    assert page.says(NO_LEADER)
    await conn.execute(LEAD)
    page = await console.follow(path)
    assert page.says(LEADER_IS_BEHIND)
    assert not page.says(NO_LEADER)


@pytest.mark.parametrize("command", [("list",), ("show", "hourly")])
async def test_commands_say_why_a_run_is_overdue(awa, command):
    words = " ".join((await asyncio.to_thread(awa, "cron", *command)).out.split())
    assert "overdue" in words
    assert NO_LEADER in words


async def test_paused_and_punctual_schedules_are_not_overdue(client, console):
    await client.pause_cron_job("hourly")
    await client.set_cron_job("yearly", "0 0 1 1 *", {}, kind="report")
    assert not any("warnings" in schedule for schedule in await client.list_cron_jobs())
    assert not (await console.get("/cron")).says("overdue")
