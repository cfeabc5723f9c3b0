"""The error for a time without a zone suggests the local offset of that date."""

import time

import pytest

from awa.core.units.times import InvalidTime, read_time


@pytest.fixture
def in_los_angeles():
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", "America/Los_Angeles")
        time.tzset()
        yield
    time.tzset()


@pytest.mark.parametrize(
    ("text", "zones"),
    [
        ("2026-01-15T09:00:00", ["Z", "-08:00"]),
        ("2026-07-15T09:00:00", ["Z", "-07:00"]),
        ("9999-12-31T23:00:00", ["Z"]),
    ],
)
def test_hint_has_the_local_offset_of_the_date(in_los_angeles, text, zones):
    with pytest.raises(InvalidTime) as refusal:
        read_time(text)
    assert list(refusal.value.forms) == [text + zone for zone in zones]
