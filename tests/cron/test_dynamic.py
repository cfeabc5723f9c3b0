"""Schedules that an application creates while it runs."""

from datetime import timedelta

import asyncpg
import psycopg
import psycopg2
import pytest

import awa
from awa.core.db import run
from awa.cron import dynamic
from awa.cron import service as cron
from awa.cron.schedule import make_schedule
from awa.monitoring.diagnosing import schedule_findings
from awa.testing import drain
from tests.batch.kit import rows, value
from tests.cron.kit import START, created_at, declare, enqueued, hours

JOB = awa.Draft({"customer": 42}, kind="report")
TICKS_WITH_JOBS = """SELECT t.name, t.state, j.state AS job FROM awa.cron_ticks t
    JOIN awa.jobs j ON j.id = t.job_id WHERE t.tick = %s ORDER BY t.name"""
TWO_YEARS_BEHIND = """UPDATE awa.cron_jobs SET next_fire_at =
    timezone('UTC', date_trunc('year', timezone('UTC', now())) - interval '1 year')"""


async def store(conn, name="r", expr="@hourly", *, missed="coalesce", jitter=0, **options):
    made = make_schedule(name, expr, JOB, missed=missed, jitter=jitter, options=options)
    return await dynamic.store(conn, made)


async def test_schedule_is_committed_with_its_transaction(client):
    async with client.transaction() as tx:
        row = await client.set_cron_job("r", "0 9 * * MON", JOB, jitter=60, connection=tx)
        assert await client.list_cron_jobs() == []
    (listed,) = await client.list_cron_jobs()
    assert listed | {"now": row["now"]} == row
    async with client.transaction() as tx:
        await client.remove_cron_job("r", connection=tx, reason="left")
        assert await client.list_cron_jobs()
    with pytest.raises(awa.NotFound):
        await client.remove_cron_job("r")


async def test_asyncpg_sets_and_removes(client, conn, database_url):
    await store(conn)
    await created_at(conn)
    info = conn.info
    own = await asyncpg.connect(
        host=info.host, port=info.port, user=info.user, password=info.password, database=info.dbname
    )
    try:
        assert (await client.set_cron_job("r", "@daily", JOB, connection=own))["fired_count"] == 1
        assert (await client.remove_cron_job("r", connection=own))["args"] == JOB.args
    finally:
        await own.close()


@pytest.mark.parametrize("driver", [psycopg, psycopg2], ids=lambda driver: driver.__name__)
def test_blocking_client_uses_the_transaction(database_url, driver):
    own = driver.connect(database_url)
    with awa.Client(database_url) as client:
        with client.transaction() as tx:
            client.set_cron_job("kept", "@daily", JOB, connection=tx)
        client.set_cron_job("new", timedelta(hours=1), JOB, connection=own)
        client.remove_cron_job("kept", connection=own)
        own.close()
        assert [row["name"] for row in client.list_cron_jobs()] == ["kept"]


async def test_same_values_change_nothing_also_from_a_handler(client, conn):
    @client.task
    async def save() -> None:
        await client.set_cron_job("r", "@yearly", JOB, jitter=60)

    await store(conn, expr="@yearly", jitter=60)
    before = await value(conn, "SELECT xmin::text FROM awa.cron_jobs")
    job = await save.enqueue()
    await drain(client)
    assert (await client.get_job(job.id)).state == "completed"
    assert await value(conn, "SELECT xmin::text FROM awa.cron_jobs") == before


@pytest.mark.parametrize(("missed", "jobs"), [("coalesce", 1), ("catch_up", 2)])
@pytest.mark.parametrize("expr", ["@yearly", "@monthly"])
async def test_change_keeps_due_ticks_and_replays_none(conn, missed, jobs, expr):
    await store(conn, expr="@yearly", missed=missed)
    await conn.execute(TWO_YEARS_BEHIND)
    row = await store(conn, expr=expr, missed=missed, priority=1)
    await cron.fire_due(conn, row["now"])
    ticks = await enqueued(conn)
    assert [tick.utctimetuple().tm_yday for tick in ticks] == [1] * jobs


async def test_tick_that_fires_during_a_change_is_not_repeated(conn, connect, monkeypatch):
    await store(conn, expr="@yearly")
    await conn.execute(TWO_YEARS_BEHIND)
    leader, read = await connect(), dynamic._stored_times

    async def read_then_fire(*args):
        seen = await read(*args)
        await cron.fire_due(leader)
        return seen

    monkeypatch.setattr(dynamic, "_stored_times", read_then_fire)
    assert (await store(conn, expr="@monthly"))["fired_count"] == 1


async def test_change_keeps_a_pause(conn):
    await store(conn)
    await created_at(conn)
    await cron.pause(conn, "r")
    row = await store(conn, expr="@daily")
    assert (row["state"], row["fired_count"]) == ("paused", 0)


async def test_code_and_application_do_not_overwrite_each_other(client, conn):
    await declare(conn, name="declared")
    client.periodic("own", "@daily", JOB)
    for name in ("declared", "own"):
        with pytest.raises(awa.Conflict):
            await client.set_cron_job(name, "@daily", JOB)
    await store(conn)
    await cron.declare(conn, "shop", [make_schedule("r", "@hourly", JOB, options={})])
    apps = {row["name"]: row["app"] for row in await client.list_cron_jobs()}
    assert apps == {"declared": "shop", "r": "", "r@shop": "shop"}


async def test_jitter_is_a_stable_offset(conn):
    offsets = [(await store(conn, name, jitter=600))["offset_s"] for name in "aba"]
    assert offsets[0] == offsets[2] != offsets[1]
    await cron.remove(conn, "b")
    await created_at(conn)
    due = START + timedelta(seconds=offsets[0])
    assert await cron.fire_due(conn, due - timedelta(seconds=1)) == 0
    assert await cron.fire_due(conn, due) == 1
    assert await enqueued(conn) == [START]
    assert (await cron.get(conn, "a"))["next_fire_at"] == due + timedelta(hours=1)


@pytest.mark.parametrize("jitter", [-1, 0.5, True, "60", float("nan"), timedelta(days=8)])
def test_invalid_jitter_is_refused(jitter):
    with pytest.raises(awa.ValidationError, match="jitter"):
        make_schedule("r", "@daily", JOB, jitter=jitter, options={})


async def test_broken_and_locked_schedules_delay_no_other(client, conn):
    for name in "abcdefg":
        await store(conn, name, unique_opts={"key": name})
    await created_at(conn)
    await conn.execute("UPDATE awa.cron_jobs SET timezone = 'Mars/Base' WHERE name < 'd'")
    await conn.execute("UPDATE awa.cron_jobs SET options['priority'] = '9' WHERE name = 'd'")
    assert len(await client.list_cron_jobs()) == 7
    await client.insert(JOB)  # creates the lane
    async with client.transaction() as tx:
        await client.set_cron_job("e", "@hourly", JOB, connection=tx)
        await tx.insert(JOB, unique_opts={"key": "f"})
        for _ in range(7):
            await cron.fire_due(conn, START)
        assert [row["name"] for row in await client.list_cron_jobs() if row["fired_count"]] == ["g"]
    await cron.fire_due(conn)
    assert (await cron.get(conn, "e"))["fired_count"] == 1
    assert (await cron.get(conn, "f"))["skipped_count"] == 1
    params = dict.fromkeys(("disputed_s", "overdue_s", "paused_s", "max_rows"), 1000)
    troubled = await run.rows(conn, "monitoring/troubled_schedules", params)
    (finding,) = schedule_findings.about_schedules(troubled)
    assert "4 schedules" in finding.title
    repaired = await store(conn, "a")
    assert (repaired["last_error"], len(repaired["next_fires"])) == (None, cron.NEXT_FIRES)


async def test_running_job_that_cannot_be_replaced_costs_no_other_schedule_its_tick(world):
    conn, replaces = world.conn, {"on_conflict": "replace"}
    await store(conn, "busy", unique_opts=replaces | {"key": "busy"})
    await created_at(conn)
    await cron.fire_due(conn, START)
    assert len(await world.claim()) == 1
    await store(conn, "a-plain")
    await store(conn, "replaces", unique_opts=replaces | {"key": "other"})
    await created_at(conn, *hours(1))
    await cron.fire_due(conn, *hours(1))
    ticks = await rows(conn, TICKS_WITH_JOBS, *hours(1))
    assert [tuple(tick.values()) for tick in ticks] == [
        ("a-plain", "enqueued", "available"),
        ("busy", "skipped", "running"),
        ("replaces", "enqueued", "available"),
    ]


async def test_each_tick_has_one_job_with_two_leaders_and_a_rollback(conn, connect):
    for name in "abc":
        await store(conn, name)
    await created_at(conn)
    other = await connect()
    async with other.transaction(force_rollback=True):
        assert await cron.fire_due(other, START) == 3
        assert await cron.fire_due(conn, START) == 0
    assert [await cron.fire_due(one, START) for one in (conn, other)] == [3, 0]
    assert await enqueued(conn) == [START] * 3


async def test_old_ticks_are_forgotten_and_not_missed(conn, monkeypatch):
    monkeypatch.setattr(cron, "DYNAMIC_KEEP_TICKS", 2)
    await store(conn)
    await created_at(conn)
    for now in hours(*range(8)):
        await cron.fire_due(conn, now)
    oldest = await value(conn, "SELECT min(tick) FROM awa.cron_ticks")
    assert oldest in hours(5, 6)
    assert (await cron.get(conn, "r"))["recorded_since"] > oldest - timedelta(hours=1)


async def test_schedule_follows_a_clock_that_was_set_back(conn):
    await store(conn)
    assert [await cron.follow_clock(conn, START) for _ in range(2)] == [1, 0]
    assert [(await cron.get(conn, "r"))["next_fire_at"]] == hours(1)


async def test_http_sets_searches_and_removes(api):
    body = {"cron_expr": "@daily", "kind": "report", "args": {"password": "hunter2"}, "jitter": 9}
    response = await api.put("/api/cron/report-42", json=body)
    assert response.json()["jitter_s"] == 9
    assert "hunter2" not in response.text
    assert (await api.put("/api/cron/x", json=body | {"timezone": "Mars"})).status_code == 422
    for search, count in ("T-4", 1), ("%", 0):
        assert len((await api.get("/api/cron", params={"search": search})).json()["items"]) == count
    assert (await api.delete("/api/cron/report-42")).is_success


def test_commands_set_search_and_remove(awa):
    job = "--kind", "report", "--args", '{"customer": 42}', "--options", '{"priority": 1}'
    row = awa("--json", "cron", "set", "r", "@daily", *job).document
    assert (row["priority"], row["args"]) == (1, JOB.args)
    assert awa("--json", "cron", "list", "--search", "x").document["items"] == []
    assert awa("--json", "cron", "remove", "r").document["name"] == "r"


async def test_console_keeps_its_search_after_a_pause(console, conn):
    for name in ("report-41", "report-42"):
        await store(conn, name)
    page = await console.submit(await console.get("/cron?search=42"), "cron/pause")
    assert "paused" in page.row("report-42").text
    assert not page.says("report-41")


async def test_sequential_schedule_catches_up_in_order(conn):
    row = await store(conn, missed="catch_up", jitter=60, concurrency_key="k", sequential=True)
    await created_at(conn)
    await cron.fire_due(conn, *hours(2.5))
    assert (row["sequential"], await enqueued(conn)) == (True, hours(0, 1, 2))
