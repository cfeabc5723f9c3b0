"""Typed input means one thing in every command, and suggestions keep their scope."""

import shlex
import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path

import psycopg
import pytest

from awa.batch import KINDS, read_repeated
from awa.batch.pages.form import read_operation
from awa.core.errors import ValidationError
from awa.core.units.times import typed_seconds
from awa.toolkit.cli.raw_output import safe_to_print
from awa.toolkit.hints import for_database
from tests.fixtures.commands import Awa


def test_a_number_means_seconds_only_by_itself_and_after_minutes() -> None:
    texts = ["90", "-1h30m", "1h30", "1h 30", "2m5", "1h 2 min 5"]
    assert [typed_seconds(text) for text in texts] == [90, -5_400, None, None, 125, 3_725]


@pytest.mark.parametrize("value", ["crop?w=100,h=200", "a\nb=1", " a, b ", "1,2", "a=b", ""])
def test_set_takes_the_whole_value(value: str) -> None:
    assert read_repeated(KINDS["edit_args"], "set", [f"url={value}"]) == {"url": value}


@pytest.mark.parametrize("pair", ["v=False", "v=None", "v='a'", "a[0]=1", "v+=1", "$.c=x"])
def test_set_refuses_the_spellings_of_other_languages(pair: str) -> None:
    with pytest.raises(ValidationError):
        read_repeated(KINDS["edit_args"], "set", [pair])


@pytest.mark.parametrize(
    ("text", "value", "warns"),
    [("1.20", 1.2, True), ("1e3", 1000.0, True), ("1.2", 1.2, False), ('"1.20"', "1.20", False)],
)
def test_set_warns_about_a_number_that_may_be_a_text(awa: Awa, caplog, *, text, value, warns):
    ran = awa("--json", "bulk", "edit-args", "kind:a", "--set", f"v={text}", "--preview")
    assert ran.document["spec"] == {"set": {"v": value}}
    assert ("as a number" in ran.err + caplog.text) is warns


def test_form_refuses_a_number_that_may_be_a_text() -> None:
    with pytest.raises(ValidationError, match="a number or a text"):
        KINDS["edit_args"].parse_form({"set": "v=1.20"})


def test_set_takes_several_arguments_with_a_warning(awa: Awa, caplog) -> None:
    ran = awa("--json", "bulk", "edit-args", "kind:a", "--set", "a=1,b=x, c=y", "--preview")
    assert ran.document["spec"] == {"set": {"a": 1, "b": "x", "c": "y"}}
    assert "separates arguments" in ran.err + caplog.text


def test_a_comma_that_may_begin_another_argument_is_refused(awa: Awa) -> None:
    ran = awa("bulk", "edit-args", "kind:a", "--set", "url=crop?w=1,h=2", "--preview")
    assert (ran.code, "repeat --set" in ran.err) == (2, True)
    with pytest.raises(ValidationError, match="quote the value"):
        KINDS["edit_args"].parse_form({"set": "url=crop?w=1,h=2"})


def test_durations_work_where_a_time_is_taken(awa: Awa) -> None:
    awa("enqueue", "--kind", "a", "--run-at", "2h")
    assert len(awa("job", "list", "run:>1h run:<3h", "--json").document["items"]) == 1
    row = awa("bulk", "cancel", "kind:a", "--not-before", "1h", "--yes", "--json").document
    wait = datetime.fromisoformat(row["not_before"]) - datetime.now(UTC)
    assert timedelta(minutes=50) < wait <= timedelta(hours=1)
    before = awa("batch-ops", "purge", "--before", "30d", "--yes", "--json").document["before"]
    assert (datetime.now(UTC) - datetime.fromisoformat(before)).days == 30


def test_the_console_keeps_the_time_of_a_duration_for_the_submission() -> None:
    now = datetime(2026, 6, 1, tzinfo=UTC)
    form = read_operation({"op_kind": "reschedule", "reschedule.run_at": "2h"}, now)
    assert form.spec_texts == {"reschedule.run_at": "2026-06-01T02:00:00+00:00"}
    assert form.problems == {}


def test_an_exclusion_that_excludes_nothing_gets_a_remark(awa: Awa) -> None:
    awa("enqueue", "--kind", "a", "--tag", "vip")
    awa("enqueue", "--kind", "b", "--tag", "gold")
    for command in ("bulk", "cancel"), ("rule", "hold"):
        seen = awa(*command, "kind:a -tag:VIP,vip,gold", "--preview", "--json").document
        vip, gold = (text for text in seen["warnings"] if "excludes nothing" in text)
        assert vip.startswith("-tag:VIP")
        assert vip.endswith("Did you mean 'vip'?")
        assert gold.startswith("-tag:gold")


def test_a_numbered_tag_is_not_taken_for_a_typo_of_its_neighbour(awa: Awa) -> None:
    awa("enqueue", "--kind", "a", "--tag", "tenant:42")
    seen = awa("bulk", "cancel", "kind:a -tag:tenant:41", "--preview", "--json").document
    (remark,) = (text for text in seen["warnings"] if "excludes nothing" in text)
    assert "tenant:42" not in remark


def test_an_exclusion_is_not_taken_for_an_option(awa: Awa) -> None:
    seen = awa("bulk", "cancel", "kind:a", "-tag:vip", "--preview", "--json").document
    assert seen["filter"] == {"kind": "a", "tags_none": ["vip"]}


def test_rules_take_values_and_short_ids(awa: Awa) -> None:
    for order in 17, 18:
        awa("enqueue", "--kind", "a", "--args", f'{{"order": {order}}}')
    assert (
        awa("rule", "hold", "in:order=17,19", "--preview", "--json").document["total_matched"] == 1
    )
    rule = awa("rule", "hold", "in:order=17,19", "--yes", "--json").document
    assert rule["id"] in awa("job", "show", "1").out
    assert rule["id"] not in awa("job", "show", "2").out
    short = rule["id"][:8]
    for words in ["show"], ["change", "--for", "1h"], ["end", "--spread", "60"]:
        assert awa("rule", *words, short, "--json").document["id"] == rule["id"]
    assert awa("rule", "jobs", short).code == 0
    assert awa("events", "--subject", short, "--json").document["items"]


def test_a_suggestion_keeps_its_database_and_limits(bare: Awa, database_url: str) -> None:
    bare("--database-url", database_url, "enqueue", "--kind", "a", "--repeat", "3")
    words = ["bulk", "cancel", "kind:a", "--max-jobs", "2", "--preview"]
    command = shlex.split(bare("--database-url", database_url, *words).out.splitlines()[-1])
    assert bare(*command[1:], "--yes", "--json").document["max_jobs"] == 2


def test_a_fleet_database_is_added_to_each_command_but_not_to_a_search() -> None:
    text = "Don't wait: awa bulk retry 'error:\"awa job x\"', or awa dlq list"
    assert for_database(text, "eu") == (
        "Don't wait: awa --database eu bulk retry 'error:\"awa job x\"', "
        "or awa --database eu dlq list"
    )
    assert for_database("awa rule show 1, awa rule end 1, awa migrate now", "eu") == (
        "awa --database eu rule show 1, awa rule end 1, awa migrate now"
    )


def test_a_csv_export_has_the_stored_digits(awa: Awa, database_url: str) -> None:
    with psycopg.connect(database_url) as conn:
        conn.execute(
            """SELECT awa.enqueue('pay', '{"a" : 1234.123456789012345678, "b": [1.10]}')"""
        )
    awa("job", "export", "--output", "jobs.csv")
    assert '{""a"":1234.123456789012345678,""b"":[1.10]}' in Path("jobs.csv").read_text()


def test_a_terminal_gets_no_escape_sequence(monkeypatch: pytest.MonkeyPatch) -> None:
    data = "17\x1b]0;x\x07\x9b,ü\r\n".encode()
    assert safe_to_print(data) == data
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    assert safe_to_print(data).decode() == "17\ufffd]0;x\ufffd\ufffd,ü\r\n"
