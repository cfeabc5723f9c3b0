"""A time that is shown means the same moment in a search, and one without a zone gets a warning."""

import re
import time
from datetime import UTC, datetime, timedelta
from pathlib import Path
from zoneinfo import ZoneInfo

import pytest

from awa.core.query.searching import search
from awa.core.units.formatting import with_zone
from awa.toolkit.console.render import exact_instant

SOURCE = Path(search.__file__).parents[3]
SHOWN = re.compile(r"(?:\d{4}-\d\d-\d\d )?\d\d:\d\d(?::\d\d)?(?: UTC|[+-]\d\d:\d\d)?")


@pytest.fixture
def zone(request, monkeypatch):
    with monkeypatch.context() as patched:
        patched.setenv("TZ", request.param)
        time.tzset()
        yield
    time.tzset()


@pytest.mark.parametrize("zone", ["UTC", "Asia/Kolkata", "America/Vancouver"], indirect=True)
def test_times_of_commands_select_their_job_when_they_are_pasted(zone, awa, rows):
    for hours in (47, 48, 49):
        due = f"date_trunc('minute', now()) + interval '{hours} hours'"
        rows(f"SELECT awa.enqueue('due{hours}', '{{}}', run_at => {due})")
    [(job_id,)] = rows("SELECT id FROM awa.jobs WHERE kind = 'due48'")
    page = awa("job", "show", str(job_id)).out
    for printed in (awa("job", "list", "kind:due48").out, page[page.index("run at") :]):
        shown = SHOWN.search(printed)[0]
        found = awa("--json", "job", "list", f"run:>={shown} run:<={shown}").document
        assert [job["id"] for job in found["items"]] == [job_id]
        assert "warnings" not in found


@pytest.mark.parametrize("name", ["UTC", "Europe/Berlin", "Europe/London", "America/St_Johns"])
def test_search_reads_every_form_in_which_times_are_shown(name):
    now = datetime(2026, 6, 1, 17, 45, tzinfo=UTC)
    local = now.astimezone(ZoneInfo(name))
    forms = ("%H:%M", "%H:%M:%S", "%Y-%m-%d %H:%M", "%Y-%m-%d %H:%M:%S")
    for shown in (exact_instant(local), *(with_zone(local, form) for form in forms)):
        found = search.parse(f"ended:>={shown} acme", now=now)
        assert found.filter.given() == {"finalized_at_gte": now, "text": "acme"}
        assert found.warnings(ZoneInfo(name)) == []


def test_no_time_is_formatted_with_the_abbreviation_of_its_zone():
    files = [file for ending in ("py", "html") for file in SOURCE.rglob(f"*.{ending}")]
    assert [file.name for file in files if re.search(r"%[MS] %Z", file.read_text())] == []


@pytest.mark.parametrize("zone", ["Asia/Kolkata"], indirect=True)
@pytest.mark.parametrize(
    "command",
    [
        ("job", "list", "run:>19:45"),
        ("job", "count", "run:>19:45"),
    ],
)
def test_time_without_a_zone_gets_both_readings(zone, awa, command):
    warning = re.compile(
        r"run:>19:45 means 19:45 UTC, which is 01:15 (tomorrow )?here. "
        r"For 19:45 local time, write run:>19:45\+05:30$"
    )
    assert warning.match(awa(*command).err)
    assert warning.match(awa("--json", *command).document["warnings"][0])
    assert "warnings" not in awa("--json", "job", "list").document


@pytest.mark.parametrize("zone", ["Asia/Kolkata"], indirect=True)
@pytest.mark.parametrize("command", [("bulk", "cancel"), ("rule", "hold")])
def test_change_refuses_a_time_without_a_zone_and_accepts_both_readings(zone, awa, command):
    refused = awa(*command, "run:>19:45", "--yes")
    assert refused.code == 2
    for term, time_of_day in ("run:>19:45+05:30", "19:45+05:30"), ("run:>19:45Z", "19:45+00:00"):
        assert term in refused.err
        bound = awa("--json", *command, term, "--preview").document["filter"]["run_at_gte"]
        assert bound[11:16] + bound[-6:] == time_of_day


@pytest.mark.parametrize("zone", ["UTC"], indirect=True)
def test_change_in_utc_accepts_a_time_without_a_zone(zone, awa):
    assert awa("bulk", "cancel", "run:>19:45", "--preview").code == 0


def test_suggested_offset_is_the_one_of_the_local_reading():
    after_the_change = datetime(2026, 10, 25, 5, tzinfo=UTC)
    found = search.parse("-ended:>01:30", now=after_the_change)
    [warning] = found.warnings(ZoneInfo("Europe/Berlin"))
    assert warning.endswith("here. For 01:30 local time, write -ended:>01:30+02:00")
    assert found.warnings(ZoneInfo("Europe/London")) == []


def test_warning_says_that_a_time_means_yesterday():
    east, now = ZoneInfo("Asia/Tokyo"), datetime.now(UTC)
    found = search.parse("ended:>02:00", now=now)
    is_today = found.chips[0].bare_time.astimezone(east).date() == now.astimezone(east).date()
    day_before = search.parse("ended:>02:00", now=now - timedelta(days=is_today))
    assert "which is 11:00 yesterday here" in day_before.warnings(east)[0]
