"""Expressions as people write them: shorthands, zones, intervals, and warnings."""

import random
import re
from contextlib import suppress
from datetime import UTC, datetime, timedelta

import pytest

import awa
from awa.cron import service as cron
from awa.cron.pitfalls import pitfalls
from awa.cron.schedule import explain, make_schedule
from awa.cron.ticks import next_ticks

URL = "postgresql://localhost/unused"


def declared(expression, **more):
    client = awa.AsyncClient(URL)
    client.periodic("s", expression, {}, kind="k", **more)
    return client.schedules["s"]


@pytest.mark.parametrize(
    ("written", "stored", "zone"),
    [
        ("@daily", "0 0 * * *", "UTC"),
        (" @Weekly\r\n", "0 0 * * 0", "UTC"),
        ("0 0 * * SAT-SUN", "0 0 * * 6,0", "UTC"),
        ("0 0 * * mon-sun", "0 0 * * 1,2,3,4,5,6,0", "UTC"),
        ("0 22-2/2 * NOV-FEB 3,5-1", "0 22,0,2 * 11,12,1,2 3,5,6,0,1", "UTC"),
        ("CRON_TZ=Asia/Tokyo 45 9 * * 1-5", "45 9 * * 1-5", "Asia/Tokyo"),
        ('TZ="Asia/Tokyo"\n@hourly', "0 * * * *", "Asia/Tokyo"),
        ("0 18 * * * America/New_York", "0 18 * * *", "America/New_York"),
        (timedelta(minutes=90), "@every 1h30m", "UTC"),
        ("@every 1.5h", "@every 1h30m", "UTC"),
        ("@Every 2 weeks", "@every 14d", "UTC"),
        ("@every 36h", "@every 1d12h", "UTC"),
        *(
            (same, same, "UTC")
            for same in ("*/60 */24 * */12 *", "*/12 */8 1,15 * MON", "0 9 1-31/2 * 1")
        ),
        *((same, same, "UTC") for same in ("*/15 * * * * *", "5-59/30 9-17/4 L * 1-5/2")),
    ],
)
def test_usual_forms_are_accepted_without_a_warning(written, stored, zone):
    schedule = declared(written)
    assert (schedule.cron_expr, schedule.timezone) == (stored, zone)


@pytest.mark.parametrize(
    ("expression", "remedy"),
    [
        ("*/7 * * * *", "timedelta(minutes=7)"),
        ("0 */5 * * *", "timedelta(hours=5)"),
        ("0 0 */7 * *", "timedelta(days=7)"),
        ("0 0 * * */2", "timedelta(days=2)"),
        ("0 9 */2 * MON", "write 1-31/2"),
        ("0 9 1 * */2", "write 0-6/2"),
        ("0 9 8-14 * MON", "MON#2"),
    ],
)
def test_misleading_expression_causes_a_warning_with_the_remedy(expression, remedy):
    with pytest.warns(UserWarning, match="the schedule 's'") as warned:
        assert declared(expression).cron_expr == expression
    assert remedy in str(warned[0].message)
    assert warned[0].filename == __file__


@pytest.mark.parametrize(
    ("expression", "remedy"),
    [
        ("@reboot", "when your program starts"),
        ("@dayly", "@daily"),
        ("@every 1M", "1h30m"),
        ("@every 500ms", "whole number"),
        (timedelta(0), "from 1 second"),
        (timedelta(seconds=1.5), "whole number"),
        (timedelta.max, "3650 days"),
        (90, "timedelta"),
        ("0 0 12 * * ?", "* instead of ?"),
        ("0 0 12 * * * 2030", "year"),
        ("0 0 * * * /usr/bin/backup", "command"),
        ("* * * * * 30", "seconds"),
        ("0 9 * * Monday", "three letters"),
        ("0 18 * * * America/New_Yrok", "timezone="),
        ("CRON_TZ=Mars/Olympus 0 9 * * *", "no time zone 'Mars/Olympus'"),
        ("CRON_TZ=Europe/Berlin * 2 * 3 0L", "matches no time"),
    ],
)
def test_refused_expression_names_the_remedy(expression, remedy):
    with pytest.raises(awa.ValidationError) as refusal:
        declared(expression)
    assert remedy in str(refusal.value)


@pytest.mark.parametrize(("day", "days"), [("*/2", [1, 15, 29]), ("1-31/2", [1, 3, 5, 7, 8])])
def test_day_and_weekday_must_both_match_only_if_one_starts_with_a_star(day, days):
    ticks = next_ticks(f"0 9 {day} * MON", "UTC", datetime(2026, 6, 1, tzinfo=UTC), len(days))
    assert [tick.day for tick in ticks] == days


def test_two_different_time_zones_are_refused():
    with pytest.raises(awa.ValidationError, match="leave out one"):
        declared("CRON_TZ=Asia/Tokyo @daily", timezone="Europe/Berlin")


def test_random_expressions_are_refused_or_can_be_described():
    rng, accepted = random.Random(1), 0
    terms = ["*", "1", "7", "0", "L", "LW", "5L", "SAT", "MON#2", "DEC", "31", "²", ""]
    for _ in range(3000):
        odd = rng.choice(terms) + "".join(
            rng.choice("-/,") + rng.choice(terms) for _ in range(rng.randrange(3))
        )
        parts = ["*"] * rng.choice((4, 5))
        parts.insert(rng.randrange(len(parts) + 1), odd)
        with suppress(awa.ValidationError):
            text = make_schedule("s", " ".join(parts), {}, options={"kind": "k"}).cron_expr
            assert explain(text)
            assert all(pitfalls(text))
            accepted += 1
    assert accepted > 100


NOON = datetime(2026, 6, 1, 12, tzinfo=UTC)
GAP = timedelta(minutes=90)


async def interval_due_at_noon(conn, **more):
    await cron.declare(conn, "shop", [declared(GAP, **more)])
    await conn.execute("UPDATE awa.cron_jobs SET next_fire_at = %s", [NOON])


@pytest.mark.parametrize(("missed", "jobs"), [("coalesce", 1), ("catch_up", 3)])
async def test_interval_is_fired_and_listed(conn, missed, jobs):
    await interval_due_at_noon(conn, missed=missed)
    await cron.fire_due(conn, NOON + 2.5 * GAP)
    row = await cron.get(conn, "s")
    assert (row["fired_count"], row["last_tick_at"]) == (jobs, NOON + 2 * GAP)
    assert row["next_fires"] == [NOON + n * GAP for n in range(3, 8)]
    assert (row["cron_expr"], row["every_s"]) == ("@every 1h30m", 5400)
    assert row["description"] == "Every 1 hour 30 minutes"
    await cron.pause(conn, "s")
    assert (await cron.resume(conn, "s"))["next_fire_at"].timestamp() % 5400 == 0


@pytest.mark.parametrize(
    ("expression", "remedy"),
    [
        ("*/90 * * * *", "timedelta(minutes=90)"),
        ("0/360 * * * *", "timedelta(minutes=360)"),
        ("*/45 * * * *", "minute 0, 45"),
        ("0 */48 * * *", "timedelta(hours=48)"),
        ("0 9-17/12 * * *", "only hour 9"),
        ("0 0 */30 * *", "timedelta(days=30)"),
        ("0 0 1 */18 *", "list the months"),
        ("0 0 * * */14", "timedelta(days=14)"),
        ("*/120 * * * * *", "timedelta(seconds=120)"),
        ("* * * * * */15", "'*/15 * * * * *'"),
        ("* * * * * */5", "'*/5 * * * * *'"),
        ("0 0 */90 * MON", "timedelta(days=90)"),
    ],
)
async def test_new_schedule_with_a_step_that_does_not_fit_twice_is_refused(
    client, expression, remedy
):
    with pytest.raises(awa.ValidationError, match=re.escape(remedy)):
        await client.set_cron_job("dynamic", expression, {}, kind="k")
    client.periodic("declared", expression, {}, kind="k")
    with pytest.raises(awa.ValidationError, match=re.escape(remedy)):
        await client.start(["default"])
    assert await client.list_cron_jobs(retired=True) == []


async def test_stored_schedule_keeps_a_long_step_but_gets_no_new_one(conn, client):
    await cron.declare(conn, "shop", [declared("@hourly")])
    await client.set_cron_job("dynamic", "@hourly", {}, kind="k")
    await conn.execute("UPDATE awa.cron_jobs SET cron_expr = '*/90 * * * *'")
    await cron.declare(conn, "shop", [declared("*/90 * * * *", priority=1)])
    await client.set_cron_job("dynamic", "*/90 * * * *", {}, kind="k", priority=1)
    with pytest.raises(awa.ValidationError):
        await cron.declare(conn, "shop", [declared("*/100 * * * *")])
    with pytest.raises(awa.ValidationError):
        await client.set_cron_job("dynamic", "*/100 * * * *", {}, kind="k")
    assert [one["priority"] for one in await client.list_cron_jobs()] == [1, 1]
    assert await cron.fire_due(conn, datetime.now(UTC) + timedelta(hours=1)) == 2
