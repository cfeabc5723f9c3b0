"""`awa bulk` has a command for each kind, with the search language and short values."""

import os
import time
from datetime import UTC, datetime, timedelta

import pytest

from awa.batch.kinds import KINDS
from awa.toolkit.cli.search import complete_search


@pytest.fixture
def jobs(rows):
    rows(
        "SELECT awa.enqueue(k, '{}', 'mail') FROM unnest('{newsletter,newsletter,invoice}'::text[]) k"
    )


@pytest.fixture
def in_berlin(monkeypatch):
    with monkeypatch.context() as patched:
        patched.setenv("TZ", "Europe/Berlin")
        time.tzset()
        yield
    time.tzset()


@pytest.mark.parametrize("kind", KINDS)
def test_each_kind_has_a_command(bare, kind):
    name = {"retry_from_dlq": "retry", "purge_dlq": "discard", "move_queue": "move"}.get(kind, kind)
    assert bare("bulk", name.replace("_", "-"), "--help").code == 0


def test_search_and_options_become_the_filter_and_the_spec(awa, jobs):
    def submit(*words):
        row = awa("--json", "bulk", *words, "--yes").document
        return row["op_kind"], row["filter"], row["spec"], row["priority"], row["reason"]

    assert submit("cancel", "kind:newsletter", "--reason", "typo") == (
        "cancel", {"kind": "newsletter"}, {"reason": "typo"}, 2, "typo",
    )  # fmt: skip
    assert submit("move", "kind:a", "queue:b", "--to", "c", "--priority", "1", "--operation-priority", "3") == (
        "move_queue", {"kind": "a", "queue": "b"}, {"queue": "c", "priority": 1}, 3, None,
    )  # fmt: skip
    assert submit("retry", "--all", "--spread", "10m")[2] == {"spread_seconds": 600}
    assert submit("reschedule", "--all", "--shift", "-90")[2] == {"shift_seconds": -90}
    assert submit("reschedule", "--all", "--spread", "1h")[2]["shift_seconds"] == 0
    assert submit("add-tags", "--all", "--tag", "a,b", "--tag", "c")[2] == {"tags": ["a", "b", "c"]}


def test_time_is_local_and_is_echoed_with_its_zone(awa, jobs, rows, in_berlin):
    began = datetime.now(UTC)
    ran = awa("bulk", "reschedule", "kind:newsletter", "--run-at", "tomorrow 09:00", "--yes")
    assert "09:00:00+0" in ran.out
    ((text,),) = rows("SELECT spec ->> 'run_at' FROM awa.batch_operations")
    moment = datetime.fromisoformat(text).astimezone()
    assert moment.hour == 9
    today = {
        instant.astimezone().date() for instant in (began, datetime.now(UTC))
    }  # midnight may pass
    assert moment.date() - timedelta(days=1) in today


@pytest.mark.parametrize(
    ("words", "code"),
    [
        (["cancel", "--yes"], 2),
        (["cancel", "knd:a", "--yes"], 2),
        (["cancel", "queue:mail", "error:timed out", "--yes"], 2),
        (["move", "kind:a", "--yes"], 2),
        (["move", "kind:a", "--to", "b", "--to", "c", "--yes"], 2),
        (["retry", "kind:a", "--spread", "soon", "--yes"], 2),
        (["reschedule", "kind:a", "--run-at", "tomorrow 25:00", "--yes"], 2),
        (["cancel", "kind:newsletter"], 4),
        (["cancel", "kind:newsletter", "--preview", "--yes"], 0),
    ],
)
def test_nothing_is_submitted_without_clear_input_and_a_confirmation(awa, jobs, rows, words, code):
    assert awa("bulk", *words).code == code
    assert rows("SELECT FROM awa.batch_operations") == []


def test_queues_and_kinds_are_completed(no_context, database_url, jobs, monkeypatch):
    assert complete_search("kind:") == []
    monkeypatch.setenv("AWA_DATABASE_URL", database_url)
    assert complete_search("qu") == ["queue:"]
    assert complete_search("queue:mail kind:n") == ["queue:mail kind:newsletter"]
    monkeypatch.setitem(os.environ, "COMP_WORDS", "awa\nbulk\ncancel\nkind\n:")
    monkeypatch.setitem(os.environ, "COMP_CWORD", "4")
    assert complete_search(":") == ["invoice", "newsletter"]


def test_pairs_become_objects_with_json_or_text_values(awa, jobs):
    words = ["--set", "n=5", "--set", "zip=007", "--set", 'text="5"', "--rename", "a=1"]
    ran = awa("--json", "bulk", "edit-args", "kind:invoice", *words, "--yes")
    assert ran.document["spec"] == {
        "set": {"n": 5, "zip": "007", "text": "5"},
        "rename": {"a": "1"},
    }
    assert awa("bulk", "edit-args", "kind:invoice", "--set", "a={1", "--yes").code == 2
