"""Pause, resume, remove and change many schedules at once, through every interface."""

from datetime import UTC, datetime, timedelta

import pytest

import awa
from awa.cron import service as cron
from awa.toolkit.http.tokens import parse_tokens
from tests.cron.kit import created_at, declare, enqueued, hours

JOB = awa.Draft({"customer": 42}, kind="report", queue="reports")
LATER = datetime.now(UTC) + timedelta(days=400)
TOKENS = parse_tokens(["olga:operator:operator-token-0123456789"])


@pytest.fixture
async def schedules(client, conn):
    """Three dynamic schedules, and the declared one `report`."""
    await declare(conn)
    for name in "Acme-1", "acme-2":
        await client.set_cron_job(name, "@hourly", JOB)
    await client.set_cron_job("acme-bill", "@hourly", {}, kind="bill")


async def column(client, name):
    return {row["name"]: row[name] for row in await client.list_cron_jobs()}


@pytest.mark.parametrize(
    ("selection", "names"),
    [
        ({"kind": "report"}, {"Acme-1", "acme-2", "report"}),
        ({"search": "ACME"}, {"Acme-1", "acme-2", "acme-bill"}),
        ({"kind": "report", "search": "acme"}, {"Acme-1", "acme-2"}),
        ({"search": "%"}, set()),
    ],
)
async def test_pause_selects_what_the_list_and_the_preview_show(
    client, schedules, selection, names
):
    plan = await client.pause_cron_jobs(**selection, preview=True)
    assert {row["name"] for row in plan["sample"]} == names
    assert {row["name"] for row in await client.list_cron_jobs(**selection)} == names
    assert "paused" not in (await column(client, "state")).values()
    done = await client.pause_cron_jobs(**selection)
    assert (done["count"], done["sample"]) == (plan["count"], plan["sample"])
    assert {name for name, at in (await column(client, "paused_at")).items() if at} == names
    assert (await client.pause_cron_jobs(**selection))["unchanged"] == len(names)


async def test_each_change_is_one_event(client, schedules):
    before = len(await client.list_events())
    await client.pause_cron_jobs(search="acme", reason="unpaid")
    await client.resume_cron_jobs(search="acme")
    await client.change_cron_jobs(kind="report", to_queue="slow")
    await client.remove_cron_jobs(search="acme")
    await client.remove_cron_jobs(search="acme")
    events = await client.list_events()
    assert [event["details"]["schedules"] for event in events[:-before]] == [3, 2, 3, 3]
    assert (events[3]["reason"], events[3]["subject"]) == ("unpaid", "acme")


async def test_resume_skips_the_pause_and_keeps_the_bounds(client, conn, schedules):
    await client.set_cron_job("acme-later", "@every 30d", JOB, start=LATER)
    await client.set_cron_job("acme-local", "@yearly", JOB, timezone="Asia/Tokyo", start=LATER)
    await client.set_cron_job("acme-over", "@hourly", JOB, end=hours(1)[0])
    expected = await column(client, "next_fire_at")
    await client.pause_cron_jobs(kind="report")
    await created_at(conn)
    await client.remove_cron_job("acme-bill")
    assert (await client.resume_cron_jobs(kind="report"))["count"] == 6
    resumed = await column(client, "next_fire_at")
    assert all(resumed[f"acme-{n}"] == expected[f"acme-{n}"] for n in ("later", "local", "over"))
    await cron.fire_due(conn, hours(5)[0])
    assert await enqueued(conn) == []


async def test_change_and_remove_leave_declared_schedules(client, schedules):
    done = await client.change_cron_jobs(kind="report", to_kind="mail", to_queue="slow")
    assert (done["count"], done["declared"]) == (2, 1)
    job = await client.trigger_cron_job("acme-2")
    assert (job.kind, job.queue, job.args) == ("mail", "slow", JOB.args)
    assert (await client.remove_cron_jobs(kind="report"))["count"] == 0
    assert (await client.remove_cron_jobs(kind="mail"))["count"] == 2
    assert await column(client, "kind") == {"acme-bill": "bill", "report": "report"}


async def test_change_warns_about_mixed_kinds(client, schedules):
    plan = await client.change_cron_jobs(search="acme", to_kind="mail", preview=True)
    kept, mixed = plan["warnings"]
    assert "keep their arguments, options and queue" in kept
    assert "bill, report" in mixed


@pytest.mark.parametrize(
    "given",
    [
        {"to_queue": "q"},
        {"search": "", "to_queue": "q"},
        {"kind": "a"},
        {"kind": "a", "to_kind": ""},
    ],
)
async def test_incomplete_change_is_refused(client, given):
    with pytest.raises(awa.ValidationError):
        await client.change_cron_jobs(**given)


def test_commands_show_the_schedules_and_ask(awa):
    for name in "a", "b":
        awa("cron", "set", name, "@daily", "--kind", "report")
    refused = awa("cron", "remove", "--kind", "report")
    assert (refused.code, "2 schedules" in refused.out) == (4, True)
    assert awa("cron", "pause").code == awa("cron", "pause", "a", "--kind", "report").code == 2
    for words in ["pause"], ["resume"], ["change", "--to-queue", "slow"], ["remove"]:
        assert awa("--json", "cron", *words, "--kind", "report", "--yes").document["count"] == 2
    assert "Changed 2 schedules of the kind report to the queue slow" in " ".join(
        awa("events").out.split()
    )


async def test_operator_removes_dynamic_schedules_and_chooses_no_kind(new_api, conn, schedules):
    api = new_api(tokens=TOKENS, token="operator")
    await conn.execute("UPDATE awa.cron_jobs SET retired_at = now() WHERE app <> ''")
    assert (await api.delete("/api/cron/report")).status_code == 403
    assert (await api.delete("/api/cron/acme-bill")).status_code == 200
    body = {"action": "change", "kind": "report", "to_kind": "reveal"}
    assert (await api.patch("/api/cron", json=body)).status_code == 403
    await api.patch("/api/cron", json={"action": "pause", "kind": "report"})
    assert (await cron.get(conn, "acme-2"))["paused_by"] == "olga"
    body = {"action": "remove", "kind": "report"}
    for preview in True, False:
        assert (await api.patch("/api/cron", json=body | {"preview": preview})).json()["count"] == 2


async def test_console_previews_and_changes(console, client, schedules):
    page = await console.follow((await console.get("/cron?search=acme")).link("cron/change"))
    assert (await console.get("/cron/change?action=change&kind=report")).says("New kind")
    assert page.says("Pause 3 schedules")
    assert "3 schedules" in (await console.submit(page, "cron/change")).confirmation
    assert list((await column(client, "state")).values()).count("paused") == 3
    assert (await console.get("/timeline")).says("Paused 3 schedules")
