"""Cron expressions, time zones and daylight saving time."""

import os
import subprocess
import sys
from datetime import UTC, datetime

import pytest

from awa.core.errors import ValidationError
from awa.cron.schedule import Missed, Schedule, explain, make_schedule
from awa.cron.ticks import latest_tick, next_tick, next_ticks

BERLIN = "Europe/Berlin"


def schedule(**changes: object) -> Schedule:
    """Return a valid schedule with these changes."""
    given = {"name": "report", "cron_expr": "0 9 * * *", "args": {}, "options": {"kind": "report"}}
    return make_schedule(**{**given, **changes})  # type: ignore[arg-type]


def at(text: str) -> datetime:
    """Return a time in UTC."""
    return datetime.fromisoformat(text).replace(tzinfo=UTC)


def fields_of(**changes: object) -> list[str]:
    """Return the invalid fields."""
    with pytest.raises(ValidationError) as refusal:
        schedule(**changes)
    return [problem.field for problem in refusal.value.fields]


def test_schedule_has_the_default_job_options() -> None:
    made = schedule()
    assert (made.timezone, made.missed, made.job.options["queue"], made.job.options["kind"]) == (
        "UTC",
        Missed.COALESCE,
        "default",
        "report",
    )


def test_six_fields_start_with_the_seconds() -> None:
    assert next_tick("*/5 * * * *", "UTC", at("2026-01-01 00:01:30")) == at("2026-01-01 00:05:00")
    assert next_tick("*/5 * * * * *", "UTC", at("2026-01-01 00:01:31")) == at("2026-01-01 00:01:35")


def test_next_tick_is_after_and_latest_tick_not_after_a_time() -> None:
    tick = at("2026-01-01 00:05:00")
    assert next_tick("*/5 * * * *", "UTC", tick) == at("2026-01-01 00:10:00")
    assert latest_tick("*/5 * * * *", "UTC", tick) == tick
    just_before = tick.replace(minute=4, second=59, microsecond=999_999)
    assert next_tick("*/5 * * * *", "UTC", just_before) == tick
    assert latest_tick("*/5 * * * *", "UTC", just_before) == at("2026-01-01 00:00:00")


def test_ticks_follow_the_time_zone() -> None:
    assert next_ticks("0 9 * * *", BERLIN, at("2026-03-27 12:00:00"), 3) == [
        at("2026-03-28 08:00:00"),
        at("2026-03-29 07:00:00"),
        at("2026-03-30 07:00:00"),
    ]


def test_skipped_local_time_fires_at_the_end_of_the_gap() -> None:
    """On 29 March, clocks go forward from two to three."""
    assert next_ticks("30 2 * * *", BERLIN, at("2026-03-28 00:00:00"), 3) == [
        at("2026-03-28 01:30:00"),
        at("2026-03-29 01:00:00"),
        at("2026-03-30 00:30:00"),
    ]


def test_repeated_local_time_fires_once() -> None:
    """On 25 October, clocks go back from three to two."""
    assert next_ticks("30 2 * * *", BERLIN, at("2026-10-24 12:00:00"), 2) == [
        at("2026-10-25 00:30:00"),
        at("2026-10-26 01:30:00"),
    ]


def test_intervals_continue_through_the_repeated_hour() -> None:
    ticks = next_ticks("*/30 * * * *", BERLIN, at("2026-10-24 23:45:00"), 6)
    assert ticks == [
        at("2026-10-25 00:00:00"),
        at("2026-10-25 00:30:00"),
        at("2026-10-25 01:00:00"),
        at("2026-10-25 01:30:00"),
        at("2026-10-25 02:00:00"),
        at("2026-10-25 02:30:00"),
    ]


@pytest.mark.parametrize("zone", ["UTC", BERLIN, "America/St_Johns", "Australia/Lord_Howe"])
@pytest.mark.parametrize("expression", ["*/15 * * * *", "30 2 * * *", "0 0 1 * *", "7 1,2,3 * * 0"])
def test_latest_tick_agrees_with_next_tick(zone: str, expression: str) -> None:
    """Covers both clock changes of a year."""
    for ticks in (
        next_ticks(expression, zone, at("2026-03-05 00:00:00"), 40),
        next_ticks(expression, zone, at("2026-10-01 00:00:00"), 40),
    ):
        assert ticks == sorted(set(ticks))
        assert [latest_tick(expression, zone, tick) for tick in ticks] == ticks


def test_time_zones_work_without_system_data() -> None:
    """Minimal containers and Windows have no time zones. They come from a package there."""
    script = (
        "from awa.cron.schedule import check_timezone as c; print(c('UTC'), c('Europe/Berlin'))"
    )
    environment = {**os.environ, "PYTHONTZPATH": ""}
    command = [sys.executable, "-c", script]
    completed = subprocess.run(command, env=environment, capture_output=True, text=True, check=True)
    assert completed.stdout == "UTC Europe/Berlin\n"


def test_expressions_are_described_in_words() -> None:
    assert "09:00" in explain("0 9 * * 1-5")
    assert explain("nonsense") == "nonsense"


@pytest.mark.parametrize(
    "wrong", ["", "* * * *", "* * * * * * *", "61 * * * *", "0 0 30 2 *", "a b c d e", 5, None]
)
def test_invalid_expression_is_rejected(wrong: object) -> None:
    assert fields_of(cron_expr=wrong) == ["cron_expr"]


@pytest.mark.parametrize("wrong", ["Europe/Berln", "", "/etc/passwd", "../UTC", 2, None])
def test_unknown_time_zone_is_rejected(wrong: object) -> None:
    assert fields_of(timezone=wrong) == ["timezone"]


def test_all_errors_are_reported_together() -> None:
    wrong = {"name": " ", "cron_expr": "x", "timezone": "y", "missed": "z"}
    options = {"kind": "k", "run_at": at("2026-01-01 00:00:00")}
    assert set(fields_of(**wrong, options=options)) == {*wrong, "run_at"}


def test_job_options_are_checked() -> None:
    assert fields_of(options={"kind": "k", "priority": 9}) == ["priority"]
    assert fields_of(args={"a": object()}) == ["args"]
