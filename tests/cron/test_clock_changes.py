"""Ticks around clock changes, compared with a simulation that watches the clock."""

import random
from datetime import UTC, datetime, timedelta

import pytest

from awa.cron import service as cron
from awa.cron.schedule import make_schedule
from awa.cron.ticks import latest_tick, next_tick, next_ticks
from awa.cron.zones import load_zone

MINUTE, DAY = timedelta(minutes=1), timedelta(days=1)
ZONES = [
    ("America/New_York", 2026),
    ("Europe/Berlin", 2026),
    ("Europe/Dublin", 2026),  # its daylight saving time is negative
    ("America/St_Johns", 2010),  # at 00:01, back into the previous day
    ("America/Havana", 2026),  # at midnight
    ("America/Santiago", 2026),
    ("Asia/Beirut", 2026),
    ("Africa/Casablanca", 2025),
    ("Australia/Lord_Howe", 2026),  # by half an hour
    ("Pacific/Chatham", 2026),  # at 02:45
    ("Antarctica/Troll", 2026),  # by two hours
    ("Pacific/Apia", 2011),  # a whole day is skipped
]
MINUTES = {
    "*": range(60),
    "*/20": (0, 20, 40),
    "0": (0,),
    "30": (30,),
    "10,50": (10, 50),
    "15-45/15": (15, 30, 45),
    "58-1": (58, 59, 0, 1),
}
HOURS = {
    "*": range(24),
    "*/2": range(0, 24, 2),
    "1-3": (1, 2, 3),
    "23-1": (23, 0, 1),
    **{str(hour): (hour,) for hour in (0, 1, 2, 3, 23)},
}
WEEKDAYS = {"*": range(7), "SAT-SUN": (5, 6), "0": (6,), "MON-FRI": range(5)}
SECONDS = {"": (0,), "0 ": (0,), "*/30 ": (0, 30), "45 ": (45,)}


def changes(zone, year):
    """Yield the days on which the clock changes."""
    for day in (datetime(year, 1, 1, tzinfo=UTC) + n * DAY for n in range(365)):
        if day.astimezone(zone).utcoffset() != (day + DAY).astimezone(zone).utcoffset():
            yield day


def watch(zone, day):
    """Return each minute of three days, its local time, and the local times that are new then."""
    minutes, highest = [], (day - DAY - MINUTE).astimezone(zone).replace(tzinfo=None)
    for moment in (day - DAY + n * MINUTE for n in range(3 * 1440)):
        shown = moment.astimezone(zone).replace(tzinfo=None)
        new = [highest + (n + 1) * MINUTE for n in range((shown - highest) // MINUTE)]
        minutes.append((moment, shown, new))
        highest = max(highest, shown)
    return minutes


def promised(clock, second, minute, hour, weekday):
    """Return the ticks that the guide promises."""
    ticks = set()
    for moment, shown, new in clock:
        for local in [shown] if "*" in minute + hour else new:
            matches = local.minute in MINUTES[minute] and local.hour in HOURS[hour]
            if matches and local.weekday() in WEEKDAYS[weekday]:
                seconds = SECONDS[second] if local == shown else (0,)
                ticks.update(moment + timedelta(seconds=s) for s in seconds)
    return sorted(ticks)


@pytest.mark.sample(2)
@pytest.mark.parametrize(("name", "year"), ZONES)
def test_ticks_around_clock_changes_are_those_that_the_guide_promises(name, year):
    rng, zone = random.Random(name), load_zone(name)
    days = list(changes(zone, year))
    assert days
    for day in days:
        clock = watch(zone, day)
        change = next(moment for moment, _, new in clock if len(new) != 1)
        for _ in range(20):
            parts = [rng.choice(list(field)) for field in (SECONDS, MINUTES, HOURS, WEEKDAYS)]
            expression = "{}{} {} * * {}".format(*parts)
            ticks = promised(clock, *parts)
            near = [change + timedelta(seconds=rng.uniform(-7500, 7500)) for _ in range(4)]
            for now in (change, change - timedelta(microseconds=1), *near):
                later = [tick for tick in ticks if tick > now][:10]
                assert next_ticks(expression, name, now, len(later)) == later, (expression, now)
                assert next_tick(expression, name, now) > now
                if earlier := [tick for tick in ticks if tick <= now]:
                    assert latest_tick(expression, name, now) == earlier[-1], (expression, now)


def test_interval_keeps_its_length_when_clocks_change():
    ticks = next_ticks("@every 90m", "Europe/Berlin", datetime(2026, 10, 24, 23, tzinfo=UTC), 4)
    assert ticks == [datetime(2026, 10, 25, tzinfo=UTC) + n * 90 * MINUTE for n in range(4)]


@pytest.mark.parametrize(("missed", "jobs"), [("coalesce", 1), ("catch_up", 2)])
async def test_leader_that_returns_in_the_repeated_hour_fires_each_tick_once(conn, missed, jobs):
    given = {"timezone": "America/New_York", "missed": missed, "options": {"kind": "k"}}
    await cron.declare(conn, "shop", [make_schedule("daily", "30 1 * * *", {}, **given)])
    tick = datetime(2026, 11, 1, 5, 30, tzinfo=UTC)
    await conn.execute("UPDATE awa.cron_jobs SET next_fire_at = %s", [tick - DAY])
    assert [await cron.fire_due(conn, tick + 40 * MINUTE) for _ in range(2)] == [1, 0]
    row = await cron.get(conn, "daily")
    assert (row["fired_count"], row["last_tick_at"]) == (jobs, tick)
    assert row["next_fire_at"] == tick + timedelta(hours=25)
