"""The start and the end of a schedule."""

from datetime import UTC, datetime, timedelta

import pytest

import awa
from awa.core.db import run
from awa.cron import backfill, dynamic, history
from awa.cron import service as cron
from awa.cron.schedule import make_schedule
from tests.cron.kit import START, created_at, enqueued, hours

JOB = awa.Draft({"customer": 42}, kind="report")
MONTH = timedelta(days=30)
YEAR = datetime.now(UTC).year + 2
LATER = datetime(YEAR, 3, 5, 9, 30, 0, 250, tzinfo=UTC)


@pytest.fixture(params=["created", "declared"])
def store(request, conn):
    """Return a function that stores the schedule r, in one of the two ways."""

    async def store(expr, **times):
        schedule = make_schedule("r", expr, JOB, options={}, **times)
        if request.param == "created":
            await dynamic.store(conn, schedule)
        else:
            await cron.declare(conn, "shop", [schedule])
        return await cron.get(conn, "r")

    return store


async def test_interval_counts_from_its_start(store):
    signed_up = datetime.now(UTC) - timedelta(days=4)
    row = await store(MONTH, start=signed_up)
    assert row["next_fires"][:2] == [signed_up + MONTH, signed_up + 2 * MONTH]


async def test_start_and_end_are_the_first_and_last_ticks(store):
    row = await store(MONTH, start=LATER, end=LATER + MONTH)
    assert row["next_fires"] == [LATER, LATER + MONTH]
    row = await store("@daily", start=LATER, end=LATER + timedelta(days=1))
    assert row["next_fires"] == [datetime(YEAR, 3, 6, tzinfo=UTC)]


@pytest.mark.parametrize(("missed", "ticks"), [("coalesce", [2.5]), ("catch_up", [0.5, 1.5, 2.5])])
async def test_late_leader_enqueues_nothing_after_the_end(conn, store, missed, ticks):
    start, end, now = hours(0.5, 3, 9)
    await store("@every 1h", start=start, end=end, missed=missed)
    await created_at(conn, start)
    await cron.fire_due(conn, now)
    assert await enqueued(conn) == hours(*ticks)
    row = await history.get(conn, "r")
    assert (row["next_fire_at"], row["missed_ticks"]) == (None, 3 - len(ticks))
    assert (await backfill.backfill(conn, "r", START))["ticks"] == hours(0.5, 1.5)[: 3 - len(ticks)]


async def test_resume_keeps_to_an_end_that_was_set_after_it_read_the_schedule(conn, store):
    await store("@hourly", end=LATER)
    await cron.pause(conn, "r")
    await run.rows(conn, "cron/resume", {"name": "r", "next_fire_at": LATER + MONTH})
    assert (await cron.get(conn, "r"))["next_fire_at"] is None


async def test_new_end_keeps_a_due_tick_and_the_records(conn, store):
    await store("@hourly", end=LATER)
    await created_at(conn)
    row = await store("@hourly", end=LATER + MONTH)
    assert (row["next_fire_at"], row["recorded_since"]) == (START, START)
    assert (await store("@hourly", end=START - MONTH))["next_fire_at"] is None


async def test_renewed_schedule_has_missed_nothing(conn, store):
    await store("@yearly", end=START - MONTH)
    await conn.execute("UPDATE awa.cron_jobs SET created_at = %s", [START - 2 * MONTH])
    assert (await store("@yearly"))["next_fires"]
    assert (await history.get(conn, "r"))["missed_ticks"] == 0


async def test_resumed_schedule_keeps_its_start(conn, store):
    await store(MONTH, start=LATER)
    await cron.pause(conn, "r")
    assert (await cron.resume(conn, "r"))["next_fire_at"] == LATER


async def test_new_start_enqueues_the_due_tick_of_the_old_one(client, conn):
    await client.set_cron_job("r", "@every 1h", JOB, start=hours(0.5)[0], end=hours(1)[0])
    await created_at(conn, *hours(0.5))
    row = await client.set_cron_job("r", "@every 1h", JOB, start=LATER)
    assert (await enqueued(conn), row["next_fire_at"]) == (hours(0.5), LATER)


@pytest.mark.parametrize(
    ("times", "field"),
    [
        ({"start": LATER.replace(tzinfo=None)}, "start"),
        ({"end": LATER.date()}, "end"),
        ({"end": datetime.max.replace(tzinfo=UTC)}, "end"),
        ({"start": LATER, "end": START}, "end"),
    ],
)
def test_invalid_bounds_are_refused(times, field):
    with pytest.raises(awa.ValidationError) as refused:
        make_schedule("r", "@daily", JOB, options={}, **times)
    assert [problem.field for problem in refused.value.fields] == [field]


async def test_fixed_expiry_warns(client):
    with pytest.warns(UserWarning, match="expires is a fixed time"):
        client.periodic("declared", "@daily", JOB, expires=LATER)
    with pytest.warns(UserWarning, match="expires is a fixed time"):
        await client.set_cron_job("created", "@daily", JOB, expires=LATER)


async def test_http_takes_bounds(api):
    body = {"cron_expr": "@every 30d", "kind": "report", "start": LATER.isoformat()}
    response = await api.put("/api/cron/r", json=body | {"end": LATER.isoformat()})
    assert list(map(datetime.fromisoformat, response.json()["next_fires"])) == [LATER]


def test_command_shows_that_a_schedule_has_ended(awa):
    options = "--kind", "report", "--end", START.isoformat(), "--timezone", "Europe/Berlin"
    ended, zone = awa("--json", "cron", "set", "r", "@every 1d", *options).document["warnings"]
    assert "no tick left" in ended
    assert "ignores the time zone" in zone
    assert "ended" in awa("cron", "list").out
