"""A confirmed change affects the previewed schedules, and a resume can spare earlier pauses."""

import asyncio
import shlex

import pytest

import awa
from awa.cron import bulk_changes, cli

JOB = awa.Draft({}, kind="report")
PAUSES = "SELECT name, paused_at FROM awa.cron_jobs"


@pytest.fixture
async def schedules(client):
    await client.set_cron_job("bill", "@daily", {}, kind="bill")
    for name in "a", "b":
        await client.set_cron_job(name, "@daily", JOB)


async def paused(client):
    return [row["name"] for row in await client.list_cron_jobs() if row["paused_at"]]


@pytest.mark.parametrize("action", ["pause", "remove", "change"])
async def test_schedule_created_after_the_preview_is_left_out(client, schedules, action):
    change = getattr(client, f"{action}_cron_jobs")
    given = {"kind": "report"} | ({"to_queue": "slow"} if action == "change" else {})
    token = (await change(**given, preview=True))["plan_token"]
    await client.set_cron_job("later", "@daily", JOB)
    await client.set_cron_job("a", "@hourly", JOB)
    for count in 2, 0:
        done = await change(**given, plan_token=token)
        assert (done["count"], "1 schedule " in done["warnings"][0]) == (count, True)
    later = await client.get_cron_job("later")
    assert (later["state"], later["queue"]) == ("active", "default")


async def test_schedule_paused_after_the_preview_stays_paused(client, schedules):
    await client.pause_cron_job("b")
    plan = await client.resume_cron_jobs(kind="report", preview=True)
    await client.pause_cron_job("a")
    await client.resume_cron_jobs(kind="report", plan_token=plan["plan_token"])
    assert await paused(client) == ["a"]


async def test_other_schedules_with_the_same_count_are_refused(client, schedules):
    plan = await client.pause_cron_jobs(kind="report", preview=True)
    await client.remove_cron_job("a")
    await client.set_cron_job("bill", "@daily", JOB)
    with pytest.raises(awa.PlanDrifted):
        await client.pause_cron_jobs(kind="report", plan_token=plan["plan_token"])
    assert await paused(client) == []


async def test_token_of_an_empty_preview_changes_nothing(client):
    token = (await client.remove_cron_jobs(kind="report", preview=True))["plan_token"]
    await client.set_cron_job("later", "@daily", JOB)
    assert (await client.remove_cron_jobs(kind="report", plan_token=token))["count"] == 0


async def test_token_of_another_change_is_invalid(client, schedules):
    of_pause = (await client.pause_cron_jobs(kind="report", preview=True))["plan_token"]
    of_bills = (await client.remove_cron_jobs(kind="bill", preview=True))["plan_token"]
    for token in of_pause, of_bills, of_pause[:-3], "", "é", 7:
        with pytest.raises(awa.ValidationError, match="plan_token"):
            await client.remove_cron_jobs(kind="report", plan_token=token)


def test_command_removes_only_what_it_has_asked_about(awa, rows, monkeypatch):
    create = """INSERT INTO awa.cron_jobs (name, app, cron_expr, timezone, missed, args, options)
                SELECT 'later', app, cron_expr, timezone, missed, args, options FROM awa.cron_jobs
                RETURNING name"""
    awa("cron", "set", "old", "@daily", "--kind", "report")
    monkeypatch.setattr(cli, "confirm", lambda *_: rows(create))
    assert "Left out: 1 schedule" in awa("cron", "remove", "--kind", "report").out
    assert rows("SELECT name FROM awa.cron_jobs") == [("later",)]


async def test_api_confirms_a_pause_and_reverses_it(api, client, schedules):
    async def send(action, **fields):
        return await api.patch("/api/cron", json={"action": action, "kind": "report", **fields})

    stale = (await send("pause", preview=True)).json()["plan_token"]
    await client.pause_cron_job("a")
    assert (await send("pause", plan_token=stale)).status_code == 409
    token = (await send("pause", preview=True)).json()["plan_token"]
    since = (await send("pause", plan_token=token)).json()["paused_since"]
    assert (await send("remove", paused_since=since)).status_code == 422
    await send("resume", paused_since=since)
    assert await paused(client) == ["a"]


async def test_console_confirms_a_pause_and_reverses_it(console, client, schedules):
    stale = await console.get("/cron/change?kind=report")
    await client.pause_cron_job("a")
    renewed = await console.send(stale, "cron/change", 409)
    assert renewed.says("differ from the preview")
    await client.set_cron_job("later", "@daily", JOB)
    done = await console.submit(renewed, "cron/change")
    assert await paused(client) == ["a", "b"]
    await console.submit(done, "cron/change")
    assert await paused(client) == ["a"]


async def test_pause_prints_the_command_that_reverses_it(awa, client, schedules, follow):
    await client.pause_cron_job("a")
    ran = await asyncio.to_thread(awa, "cron", "pause", "--kind", "report", "--yes")
    await client.pause_cron_job("bill")
    await follow(ran.out, source="cron/cli.py", changes=["b"], watching=PAUSES)


async def test_preview_of_a_resume_groups_the_pauses(client, schedules, monkeypatch):
    await client.pause_cron_job("a", "billing")
    await client.pause_cron_job("bill", "support")
    await client.set_cron_job("c", "@daily", JOB)
    await client.pause_cron_jobs(kind="report")
    plan = await client.resume_cron_jobs(paused_since="1h", preview=True)
    window, support, billing, _ = plan["warnings"]
    assert ("2 schedules" in window, "support" in support, "billing" in billing) == (True,) * 3
    monkeypatch.setattr(bulk_changes, "SEPARATE_MAX_PAUSES", 1)
    await client.set_cron_job("d", "@daily", {}, kind="bill")
    await client.pause_cron_job("d", "sales")
    plan = await client.resume_cron_jobs(paused_since="1h", preview=True)
    assert "sales, support between" in plan["warnings"][0]
    assert "later: 4 schedules" in plan["warnings"][-1]
    assert (await client.resume_cron_jobs(kind="report"))["count"] == 3


def test_invalid_time_of_a_pause_names_the_option(awa):
    for words in ["--paused-since", "soon"], ["a", "--paused-since", "1h"]:
        ran = awa("cron", "resume", *words)
        assert (ran.code, "--paused-since" in ran.err) == (2, True)


async def test_resume_warns_about_the_later_pauses_that_it_ends(awa, client, schedules):
    ran = await asyncio.to_thread(awa, "cron", "pause", "--kind", "report", "--yes")
    *_, sentence, command = ran.out.splitlines()
    await client.set_cron_job("fraud", "@daily", JOB)
    await client.pause_cron_job("fraud", "billing")
    resumed = await asyncio.to_thread(awa, *shlex.split(command)[1:], "--yes")
    assert resumed.out.count("billing paused later: fraud.") == 1
    assert "--paused-since" not in resumed.out
    assert "paused later" in sentence


async def test_second_pause_names_the_first(awa, api, console, client, schedules):
    page = await console.get("/cron?search=bill")
    assert "warnings" not in await client.pause_cron_job("bill", "olga")
    assert (await console.submit(page, "cron/pause")).says("paused by olga at")
    for text in (
        (await asyncio.to_thread(awa, "cron", "pause", "bill")).out,
        (await api.post("/api/cron/bill/pause")).json()["warnings"][0],
        (await client.pause_cron_job("bill"))["warnings"][0],
        (await client.pause_cron_jobs(search="b"))["warnings"][0],
    ):
        assert ("paused by olga" in text, "ends with" in text) == (True, True)
