"""Times and durations as people type them, and the hints for those that are refused."""

import re
import time
from datetime import UTC, datetime, timedelta, timezone

import pytest
from hypothesis import given
from hypothesis import strategies as st

from awa.core.errors import ValidationError
from awa.core.options import check_run_at
from awa.core.query.filter import JobFilter
from awa.core.query.searching import search
from awa.core.units.rates import read_rate
from awa.core.units.times import DURATION_EXAMPLES, InvalidTime, duration, read_time, time_of_day
from awa.toolkit.cli.values import past_time, start_time

NOW = datetime(2037, 1, 5, 12, tzinfo=UTC)


def utc(text):
    return datetime.fromisoformat(text).replace(tzinfo=UTC)


READERS = {
    "option": lambda text: start_time(text, "--not-before"),
    "job": check_run_at,
    "filter": lambda text: JobFilter.parse({"run_at_lt": text}).run_at_lt,
    "search": lambda text: search.parse(f'run:<"{text}"', now=NOW).filter.run_at_lt,
}


@pytest.fixture(params=READERS)
def read(request):
    return READERS[request.param]


def test_usual_forms_have_the_right_value(read):
    for text, meant in {
        "2037-01-05T03:30:00Z": "2037-01-05T03:30",
        "2037-01-05t03:30z": "2037-01-05T03:30",
        " 2037-01-05 3:30 UTC ": "2037-01-05T03:30",
        "2037-01-05 03:30:00.5+02": "2037-01-05T01:30:00.5",
        "2037-01-05 03:30:00 -0530": "2037-01-05T09:00",
        "2037-01-05T03:30\N{MINUS SIGN}01:00": "2037-01-05T04:30",
        "2037-01-05T03:30:00,123456789Z": "2037-01-05T03:30:00.123456",
        "20370105T033000Z": "2037-01-05T03:30",
        "2037-W02-1T03Z": "2037-01-05T03:00",
        "2037-01-05Z": "2037-01-05T00:00",
        "2037-01-05+02:00": "2037-01-04T22:00",
        "2037-01-05-05:00": "2037-01-05T05:00",
    }.items():
        assert read(text) == utc(meant), text


@pytest.fixture
def two_hours_east():
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", "EET-2")
        time.tzset()
        yield
    time.tzset()


def test_each_suggested_form_is_accepted_and_means_what_was_typed(read, two_hours_east):
    for text, meant in {
        "2037-01-05": ["2037-01-05T00:00", "2037-01-04T22:00"],
        "20370105": ["2037-01-05T00:00", "2037-01-04T22:00"],
        "2037-01-05 03:30": ["2037-01-05T03:30", "2037-01-05T01:30"],
        "2037-01-05T03.30Z": ["2037-01-05T03:30"],
        "2037-01-05 03.30.15+01:00": ["2037-01-05T02:30:15"],
        "2037/01/05 3h30": ["2037-01-05T03:30"],
        "2037-01-05T03:30+2": ["2037-01-05T01:30"],
        "2037-01-05T03:30:00 02:00": ["2037-01-05T01:30"],
    }.items():
        with pytest.raises(ValidationError) as refused:
            read(text)
        forms = re.findall(r"2037[-\d:TZ+]+", str(refused.value).rpartition("write")[2])
        assert [read(form) for form in forms] == [utc(one) for one in meant], text


@pytest.mark.parametrize(
    "text",
    [
        "2037-01-05+02:00Z",
        "2037-01-05T03:30.5Z",
        "2037-01-05T03,5Z",
        "2037-01-05T03:30+02:75",
        "2037-01-05T24:00Z",
        "2037-02-30T00:00Z",
        "2037-01-05 03:30 PM",
        "2037-01-05 03:30 CET",
        "01/05/2037",
        "",
    ],
)
def test_ambiguous_time_is_refused_without_a_guess(text):
    with pytest.raises(InvalidTime) as refused:
        read_time(text)
    assert refused.value.forms == ()


@given(st.datetimes(), st.integers(-86_399, 86_399))
def test_every_time_that_python_writes_is_read(moment, offset_s):
    aware = moment.replace(tzinfo=timezone(timedelta(seconds=offset_s)))
    assert read_time(aware.isoformat()).isoformat() == read_time(str(aware)).isoformat()
    assert read_time(aware.isoformat()).isoformat() == aware.isoformat()


@given(st.text("0123:.-+TZ /h", max_size=12))
def test_no_hint_suggests_a_form_that_is_refused(tail):
    try:
        forms = [read_time(f"2037-01-05{tail}").isoformat()]
    except InvalidTime as error:
        forms = error.forms
    assert all(read_time(form).year in (2036, 2037) for form in forms)


def test_date_with_an_offset_is_its_midnight_where_dates_are_allowed():
    assert past_time("2037-01-05+02:00", "--before") == utc("2037-01-04T22:00")


def test_fraction_of_a_minute_is_not_a_time_of_day():
    assert time_of_day("2:10z", NOW, past=True) == utc("2037-01-05T02:10")
    with pytest.raises(InvalidTime):
        time_of_day("02:10.5", NOW, past=True)


async def test_api_reads_times_like_the_other_interfaces(api):
    async def submit(not_before):
        body = {"op_kind": "cancel", "all": True, "not_before": not_before}
        return (await api.post("/api/batch-ops", json=body)).json()

    assert read_time((await submit("2037-01-05 3:30 UTC"))["not_before"]) == utc("2037-01-05T03:30")
    assert read_time((await submit(int(NOW.timestamp())))["not_before"]) == NOW
    assert "2037-01-05T00:00:00Z" in (await submit("20370105"))["error"]["message"]


def test_durations_have_the_right_length():
    examples = re.split(", | or ", DURATION_EXAMPLES)
    assert [duration(one).total_seconds() for one in examples] == [90, 300, 5_400, 172_800, 604_800]
    for text in ("1.5h", "1H 30m", "90 Minutes", "1 hour 30 min", "5400000ms"):
        assert duration(text) == timedelta(minutes=90), text
    for text in ("", "5", "1 5m", "1M", "1 month", "1,5h", "1h30", "-1h", "9999w"):
        assert duration(text) is None, text


def test_rate_takes_any_duration():
    assert [read_rate(one) for one in ("5/10s", "20 / Minute", "1/0.5h")] == [
        (5, 10),
        (20, 60),
        (1, 1_800),
    ]
    for text in ("1 0/s", "5/.5s", "5/", "5/10"):
        with pytest.raises(ValidationError):
            read_rate(text)
