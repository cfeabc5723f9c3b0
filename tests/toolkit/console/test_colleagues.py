"""A form never overwrites what somebody else has done since its page was shown."""

import asyncio
import re
from pathlib import Path

import pytest

import awa
from awa import workflows
from awa.testing import drain
from tests.batch.kit import new_runner, operate
from tests.fixtures.pages import ORIGIN
from tests.fixtures.waiting import eventually

pytestmark = [pytest.mark.storage, pytest.mark.server]


async def value(conn, query):
    return await (await conn.execute(query)).fetchone()


def is_green(page):
    return bool(list(page.one("main").all(class_="ok", role="status")))


async def payments(client, paid, *, anew=False):
    """Start a workflow that pays after each approval."""

    @client.workflow
    async def pay() -> None:
        while True:
            await awa.step(paid.append, await awa.receive("approved"))
            if anew:
                await awa.continue_as_new()

    job = await pay.enqueue()
    await drain(client)
    return job


@pytest.mark.parametrize("anew", [False, True])
@pytest.mark.parametrize("has_continued", [False, True])
async def test_a_second_answer_is_refused(client, console, has_continued, anew):
    paid = []
    job = await payments(client, paid, anew=anew)
    page = await console.get(f"/jobs/{job.id}")
    await console.send(page, "/signals", name="approved", payload="1")
    if has_continued:
        await drain(client)
    refused = await console.send(page, "/signals", 409, name="approved", payload="2")
    assert refused.says("has continued" if anew and has_continued else "local has already sent")
    await drain(client)
    assert paid == [1]

    await console.send(
        await console.get(f"/jobs/{job.id}"), "/signals", name="approved", payload="3"
    )
    await drain(client)
    assert paid == [1, 3]


async def test_a_page_from_after_the_first_answer_is_refused_too(client, console):
    job = await payments(client, [])
    await client.signal(job, "approved")
    await console.send(await console.get(f"/jobs/{job.id}"), "/signals", 409, name="approved")


async def test_a_second_answer_waits_for_the_first_to_commit(client, console, conn):
    job = await payments(client, [])
    page = await console.get(f"/jobs/{job.id}")
    step = await workflows.latest_step(conn, job.id)
    async with conn.transaction():
        await workflows.refuse_second_answer(conn, job.id, "approved", step)
        second = asyncio.create_task(console.send(page, "/signals", 409, name="approved"))
        blocked = "SELECT pid FROM pg_locks WHERE pg_backend_pid() = ANY (pg_blocking_pids(pid))"
        await eventually(lambda: value(conn, blocked))
        await workflows.send_as_operator(conn, job.id, "approved", None, actor="ada")
    assert (await second).says("ada has already sent")


@pytest.mark.parametrize("has_continued", [False, True])
@pytest.mark.parametrize(("combine", "status"), [(awa.first, 409), (awa.gather, 303)])
async def test_another_signal_is_refused_only_in_a_race(
    client, console, combine, status, has_continued
):
    @client.workflow
    async def decide() -> None:
        while True:
            await combine(awa.receive("yes"), awa.receive("no"))

    job = await decide.enqueue()
    await drain(client)
    page = await console.get(f"/jobs/{job.id}")
    await console.send(page, "/signals", name="yes")
    if has_continued:
        await drain(client)
    await console.send(page, "/signals", status, name="no")


async def test_a_script_can_send_signals_ahead(client, console):
    paid = []
    job = await payments(client, paid)
    form = (await console.get(f"/jobs/{job.id}")).form("/signals")
    for payload in "12":
        data = {"csrf_token": form.fields["csrf_token"], "name": "approved", "payload": payload}
        await console.client.post(form.action, data=data, headers={"Origin": ORIGIN})
    await drain(client)
    assert paid == [1, 2]


async def test_a_queue_gets_only_the_edited_limit(client, console, conn):
    limits = "SELECT max_running, rate_limit FROM awa.queue_meta"
    await client.set_queue_limits("email", rate_limit=5)
    page = await console.get("/queue/limits", name="email")
    await client.set_queue_limits("email", max_running=3)
    await console.send(page, "/queue/limits", rate="9/s")
    assert await value(conn, limits) == (3, 9)
    event = (await client.list_events(action="queue.limited"))[0]
    assert re.search(r"9/s \(before: .*5/s\)", event["description"])

    refused = await console.send(page, "/queue/limits", 409, rate="7/s")
    assert refused.says("“Start rate” from 5/s to 9/s")
    assert await value(conn, limits) == (3, 9)
    await console.send(refused, "/queue/limits")
    assert await value(conn, limits) == (3, 7)


async def test_a_mistake_does_not_bring_an_old_limit_back(client, console, conn):
    await client.set_queue_limits("email", max_running=1)
    page = await console.get("/queue/limits", name="email")
    await client.set_queue_limits("email", max_running=3)
    again = await console.send(page, "/queue/limits", 422, rate="fast")
    await console.send(again, "/queue/limits", rate="2/s")
    assert await value(conn, "SELECT max_running, rate_limit FROM awa.queue_meta") == (3, 2)


async def test_a_rule_gets_only_the_edited_values(client, console, conn):
    rule = await client.create_rule("limit", {"rate_limit": 5}, filter={"kind": "mail"})
    page = await console.get(f"/rules/{rule['id']}")
    await console.send(page, "/change", rate="9/s")
    await console.send(page, "/change", expires_at="2h")
    await console.send(page, "/change", max_running="4")
    stored = await value(conn, "SELECT spec, expires_at FROM awa.rules")
    assert stored[0] == {"max_running": 4, "rate_limit": 9, "rate_period_seconds": 1}

    for fields, since in (({"rate": "7/s"}, "5/s to 9/s"), ({"expires_at": "3h"}, "“Expiry” from")):
        refused = await console.send(page, "/change", 409, **fields)
        assert refused.form("/change").fields.items() >= (fields | {"max_running": "4"}).items()
        assert refused.says("Nothing was saved")
        assert refused.says(since)
        assert not is_green(refused)
    assert await value(conn, "SELECT spec, expires_at FROM awa.rules") == stored
    assert refused.says("Rate from 5/s to 9/s")
    running, expiry, rate = await client.list_events(action="rule.changed")
    assert running["description"].endswith("; running jobs from none to 4")
    assert "; expiry from " in expiry["description"]
    assert rate["description"].endswith("; rate from 5/s to 9/s")


async def test_an_operation_gets_only_the_edited_pace(client, console, conn, world):
    await world.enqueue()
    operation = await client.submit_batch_operation("cancel", {}, {"queue": "default"})
    page = await console.get(f"/operations/{operation['id']}")
    await console.send(page, "/pace", max_rows_per_second="5", priority="2")
    await console.send(page, "/pace", priority="1")
    refused = await console.send(page, "/pace", 409, max_rows_per_second="9", priority="2")
    assert refused.says("from none to 5")
    pace = "SELECT max_rows_per_second, priority FROM awa.batch_operations"
    assert await value(conn, pace) == (5, 1)
    assert refused.one("option", selected="").attributes["value"] == "1"
    await console.send(refused, "/pace", priority="1")
    assert await value(conn, pace) == (9, 1)


async def refused_after_commit(conn, change, send):
    """Send a form while a colleague's change isn't committed yet, and return the refusal."""
    blocked = "SELECT pid FROM pg_locks WHERE pg_backend_pid() = ANY (pg_blocking_pids(pid))"

    async def is_blocked():
        return sending.done() or await value(conn, blocked)

    async with conn.transaction():
        await conn.execute(change)
        sending = asyncio.create_task(send)
        await eventually(is_blocked)
    return await sending


async def test_a_pace_is_checked_and_written_in_one_step(client, console, conn, world):
    await world.enqueue()
    operation = await client.submit_batch_operation("cancel", {}, {"queue": "default"})
    page = await console.get(f"/operations/{operation['id']}")
    send = console.send(page, "/pace", 409, max_rows_per_second="9", priority="2")
    await refused_after_commit(
        conn, "UPDATE awa.batch_operations SET max_rows_per_second = 5", send
    )
    assert await value(conn, "SELECT max_rows_per_second FROM awa.batch_operations") == (5,)


async def test_a_rule_is_checked_and_written_in_one_step(client, console, conn):
    rule = await client.create_rule("limit", {"rate_limit": 5}, filter={"kind": "mail"})
    send = console.send(await console.get(f"/rules/{rule['id']}"), "/change", 409, rate="9/s")
    change = """UPDATE awa.rules SET spec = spec || '{"max_running": 4}'"""
    await console.send(await refused_after_commit(conn, change, send), "/change")
    (spec,) = await value(conn, "SELECT spec FROM awa.rules")
    assert (spec["max_running"], spec["rate_limit"]) == (4, 9)


@pytest.mark.parametrize(
    ("path", "action", "table"),
    [
        ("/queues/default", "/queue/resume", "queue_meta"),
        ("/queues", "/queue/resume", "queue_meta"),
        ("/cron", "/cron/resume", "cron_jobs"),
        ("/releases", "/releases/resume", "releases"),
        ("/operations/{id}", "/resume", "batch_operations"),
    ],
)
async def test_resuming_ends_only_the_pause_that_was_shown(
    client, console, conn, world, schedule, *, path, action, table
):
    await world.enqueue()
    operation = await client.submit_batch_operation("cancel", {}, {"queue": "default"})
    await client.pause_batch_operation(operation["id"])
    await client.pause_queue("default")
    await client.pause_cron_job("digest")
    await client.pause_release("v1", allow_unknown=True)
    page = await console.get(path.format(**operation))
    console.client.headers["Referer"] = str(page.response.url)
    again = f"UPDATE awa.{table} SET paused_at = now(), paused_by = 'ada'"
    refused = await refused_after_commit(conn, again, console.send(page, action, 409))
    assert refused.says("paused again in the meantime, by ada")
    pauses = f"SELECT count(paused_at) FROM awa.{table}"
    assert await value(conn, pauses) == (1,)
    await console.send(refused, action)
    assert await value(conn, pauses) == (0,)


async def test_unfreezing_ends_only_the_freeze_that_was_shown(client, console):
    await client.hold_batch_operations()
    page = await console.get("/operations")
    await client.release_batch_operations()
    await client.hold_batch_operations(reason="a second incident")
    refused = await console.send(page, "/operations/release", 409)
    assert refused.one(role="alert").text.count("a second incident") == 1
    await console.send(refused, "/operations/release")


@pytest.mark.parametrize(
    ("action", "name", "first", "second"),
    [
        ("/priority", "priority", "1", "4"),
        ("/move", "queue", "urgent", "slow"),
        ("/reschedule", "run_at", "2h", "5m"),
    ],
)
async def test_a_job_keeps_the_change_of_a_colleague(
    console, world, *, action, name, first, second
):
    (job_id,) = await world.enqueue()
    page = await console.get(f"/jobs/{job_id}")
    await console.send(page, action, **{name: first})
    changed = (await world.job(job_id))[name]
    refused = await console.send(page, action, 409, **{name: second})
    assert refused.says("Nothing was saved")
    assert (await world.job(job_id))[name] == changed
    if name == "priority":
        assert refused.one("option", selected="").text == second
    else:
        assert refused.form(action).fields[name] == second
    await console.send(refused, action, **{name: second})
    assert (await world.job(job_id))[name] != changed


def test_enter_never_chooses_between_the_buttons_of_a_form():
    ambiguous = [
        path.name
        for path in Path(awa.__file__).parent.rglob("*.html")
        for form in re.findall(r'<form[^>]*method="post".*?</form>', path.read_text(), re.S)
        for names in [re.findall(r'button\([^)]*name="(\w+)"', form)]
        if len(names) > len(set(names)) and re.search(r'ui\.field\(|<input class="input', form)
    ]
    assert ambiguous == []


async def test_a_second_pause_of_a_queue_names_the_first(client, console, world):
    await world.enqueue()
    page = await console.get("/queues/default")
    assert "warnings" not in await client.pause_queue("default", "ada", "migration")
    assert "warnings" not in await client.pause_queue("default", "ada", "migration")
    after = await console.submit(page, "/queue/pause", reason="outage")
    assert re.search("already paused by ada at .*“migration”. Your pause isn't", after.text)
    assert not is_green(after)


async def test_a_second_pause_of_a_release_names_the_first(client):
    await client.pause_release("v1", "ada", "bug", allow_unknown=True)
    (warning,) = (await client.pause_release("v1", "bob", allow_unknown=True))["warnings"]
    assert "already paused by ada" in warning


@pytest.fixture
async def schedule(client):
    """A function that sets the schedule `digest`."""

    @client.task(queue="mail")
    async def digest(to: str, password: str) -> None: ...

    async def set_schedule(when="0 9 * * *"):
        await client.set_cron_job("digest", when, digest.draft("ada@example.org", "hunter2"))

    await set_schedule()
    return set_schedule


async def test_a_second_pause_of_a_schedule_names_the_first(client, console, schedule):
    page = await console.get("/cron/schedule", name="digest")
    await client.pause_cron_job("digest", "ada")
    after = await console.submit(page, "/cron/pause")
    assert after.says("already paused by ada")
    assert not is_green(after)


async def test_removing_a_schedule_asks_and_is_recorded(client, console, conn, schedule):
    page = await console.get("/cron/schedule", name="digest")
    assert not [form for form in page.all("form") if "remove" in form.attributes["action"]]
    question = await console.follow(page.link("cron/remove"))
    assert question.says("ada@example.org")
    assert "hunter2" not in question.html

    await schedule("0 7 * * *")
    renewed = await console.send(question, "/cron/remove", 409, reason="unused")
    assert renewed.says("0 7 * * *")
    assert await client.list_events(action="schedule.removed") == []
    await console.send(renewed, "/cron/remove")
    assert await value(conn, "SELECT count(*) FROM awa.cron_jobs") == (0,)
    (event,) = await client.list_events(action="schedule.removed")
    assert (event["actor"], event["reason"]) == ("local", "unused")
    assert event["description"].endswith("0 7 * * * (UTC), kind digest, queue mail")
    assert event["details"].keys() >= {"missed", "jitter_s", "start_at", "end_at"}
    assert event["details"]["job"]["args"]["to"] == "ada@example.org"
    assert "hunter2" not in str(await value(conn, "SELECT array_agg(details) FROM awa.events"))
    assert (await console.get("/timeline")).says("ada@example.org")


@pytest.mark.parametrize("order", ["erased after", "erased before", "removed by a program"])
async def test_a_removed_schedule_keeps_no_erased_value(
    client, console, conn, pool, schedule, *, order
):
    runner = await new_runner(conn, pool)
    where = {"args_contains": {"to": "ada@example.org"}}
    if order == "erased before":
        await operate(conn, runner, "erase", {}, where)
    if order == "removed by a program":
        await client.remove_cron_job("digest")
    else:
        await console.send(await console.get("/cron/remove", name="digest"), "/cron/remove")
    if order == "erased after":
        assert (await operate(conn, runner, "erase", {}, where))["remains"] == {}
    (event,) = await client.list_events(action="schedule.removed")
    assert "ada@" not in str(event)


async def test_a_second_end_of_a_rule_is_refused(client, console, conn, world):
    await world.enqueue(kind="mail")
    rule = await client.create_rule("hold", {}, filter={"kind": "mail"})
    page = await console.get(f"/rules/{rule['id']}")
    await console.send(page, "/end", spread="10m")
    assert (await console.send(page, "/end", 409, spread="1h")).says("has already ended")
    assert await value(conn, "SELECT release_gap_s FROM awa.rules") == (600,)
