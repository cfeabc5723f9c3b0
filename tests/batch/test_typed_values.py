"""A duration that a person gave is repeated without rounding."""

import asyncio

import pytest
from hypothesis import given
from hypothesis import strategies as st

from awa.batch.kinds import KINDS
from awa.batch.request import wording
from awa.core.units.formatting import exact_span, rate_words
from awa.core.units.times import duration
from awa.timeline.changes import change_words, setting_words
from tests.batch.kinds.states import fail


@pytest.mark.parametrize(
    ("seconds", "words"),
    [
        (0, "0 s"),
        (0.25, "0.25 s"),
        (110, "110 s"),
        (600, "10 min"),
        (23_400, "6 h 30 min"),
        (129_600, "1 d 12 h"),
        (90_061.1, "1 d 1 h 1 min 1.1 s"),
        (86_400_000, "1,000 d"),
    ],
)
def test_duration_has_the_units_that_people_type(seconds, words):
    assert exact_span(seconds) == words


@given(st.integers(0, 366 * 86_400_000))
def test_duration_reads_back_as_the_same_value(milliseconds):
    seconds = milliseconds / 1000
    assert duration(exact_span(seconds)).total_seconds() == seconds


@pytest.mark.parametrize(
    "op_kind", [name for name, kind in KINDS.items() if "spread_seconds" in kind.model_fields]
)
def test_every_kind_repeats_its_spread(op_kind):
    spec = {"spread_seconds": 110} | ({"shift_seconds": -100} if op_kind == "reschedule" else {})
    for words in (wording.result(op_kind, spec), change_words(op_kind, "jobs", spec)):
        assert "110 s" in words
        assert ("100 s earlier" in words) is (op_kind == "reschedule")


def test_timeline_repeats_settings_and_times():
    assert "100 s" in setting_words({"expiry_seconds": 100})
    assert "100 s" in change_words("breaker", "jobs", {"max_open_seconds": 100})
    assert "09:00:30" in change_words("reschedule", "jobs", {"run_at": "2030-01-01T09:00:30Z"})
    assert rate_words(1, 12_345.678) == "1/12345.678s"


async def test_preview_has_no_rounded_form_of_the_spread(conn, awa):
    await fail(conn, 2)
    words = ("bulk", "retry", "state:failed", "--spread", "110s", "--preview")
    out = (await asyncio.to_thread(awa, *words)).out
    assert (out.count("110 s"), " min" in out) == (2, False)
