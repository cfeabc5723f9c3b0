"""A schedule follows the newer of the system's zone files and the package tzdata."""

import zoneinfo
from datetime import UTC, datetime
from importlib.resources import files

import pytest

from awa.cron.schedule import check_timezone
from awa.cron.ticks import next_tick
from awa.cron.times import local_time

NEW_YEAR = datetime(2020, 1, 1, tzinfo=UTC)


@pytest.mark.parametrize(
    ("file", "text", "hour"),
    [
        ("tzdata.zi", "# version 2019a\n", 8),
        ("+VERSION", "2019a\n", 8),
        ("tzdata.zi", "# version 2999a\n", 9),
        ("tzdata.zi", "# version unknown\n", 9),
    ],
)
def test_newer_rules_decide(tmp_path, file, text, hour):
    (tmp_path / "Europe").mkdir()
    (tmp_path / "Europe/Berlin").write_bytes((files("tzdata") / "zoneinfo/UTC").read_bytes())
    (tmp_path / file).write_text(text)
    before = zoneinfo.TZPATH
    zoneinfo.reset_tzpath([str(tmp_path)])
    try:
        tick = next_tick("0 9 * * *", "Europe/Berlin", NEW_YEAR)
        assert tick == NEW_YEAR.replace(hour=hour)
        assert local_time(tick, "Europe/Berlin").startswith("2020-01-01 09:00")
    finally:
        zoneinfo.reset_tzpath(before)


def test_zone_objects_are_accepted():
    assert check_timezone(zoneinfo.ZoneInfo("Asia/Tokyo")) == "Asia/Tokyo"
    assert check_timezone(UTC) == "UTC"
