"""Trigger, pause and resume schedules in the console."""

from awa.cron import service as cron
from awa.cron.schedule import make_schedule

HOSTILE = "report <script>alert(1)</script> a/b?c#d"


async def declare(conn, name):
    """Declare a schedule as a program does."""
    args = {"to": "ada@example.org", "password": "hunter2"}
    options = {"kind": "report", "queue": "reports"}
    made = make_schedule(name, "0 9 * * 1-5", args, timezone="Europe/Berlin", options=options)
    await cron.declare(conn, "shop", [made])


async def test_empty_list_explains_how_to_declare_a_schedule(console):
    assert (await console.get("/cron")).says("client.periodic(")


async def test_schedule_can_be_triggered_paused_and_resumed(console, client, conn):
    await declare(conn, HOSTILE)
    page = await console.get("/cron")
    assert "09:00" in page.row(HOSTILE).text
    page = await console.submit(page, "cron/pause")
    assert "paused" in page.row(HOSTILE).text
    assert (await client.get_cron_job(HOSTILE))["paused_by"] == "local"
    page = await console.submit(page, "cron/resume")
    assert page.form("cron/pause")
    assert HOSTILE in (await console.submit(page, "cron/trigger")).confirmation
    assert len(await client.list_jobs(kind="report", state="available")) == 1


async def test_page_shows_the_next_times_and_hides_secrets(console, conn):
    await declare(conn, HOSTILE)
    page = await console.follow((await console.get("/cron")).link("cron/schedule"))
    assert HOSTILE in page.one("h1").text
    assert len(list(next(page.all("dl", class_="facts")).all("dt"))) == 5
    assert page.says("•••")
    assert "hunter2" not in page.html


async def test_retired_schedules_are_shown_on_request(console, conn):
    await declare(conn, "daily")
    await conn.execute("UPDATE awa.cron_jobs SET retired_at = now()")
    page = await console.get("/cron")
    assert page.one(class_="empty")
    assert "retired" in (await console.follow(page.link("retired=1"))).row("daily").text


async def test_page_of_a_schedule_takes_a_reason_for_a_pause(console, client, conn):
    await declare(conn, "daily")
    page = await console.get("/cron/schedule", name="daily")
    assert "reason" in page.form("cron/pause").fields
    page = await console.submit(page, "cron/pause", reason="the provider is down")
    assert page.says("the provider is down")
    (event,) = await client.list_events(action="schedule.paused")
    assert event["reason"] == "the provider is down"

    await client.resume_cron_job("daily")
    await client.pause_cron_jobs(kind="report")
    assert not (await console.get("/cron/schedule", name="daily")).says("the provider is down")
