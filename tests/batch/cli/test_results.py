"""An ended operation reports its result in one sentence, and a preview has only what matters."""

import re
import shlex
from datetime import UTC, datetime, timedelta

import pytest

from awa.batch.request import wording
from awa.core.query.searching import search, search_text

NOON = datetime(2026, 6, 1, 12, tzinfo=UTC)
MOVE = {
    "op_kind": "move_queue",
    "spec": {"queue": "slow"},
    "state": "completed",
    "total_matched": 2048,
    "processed": 2045,
    "pending": 0,
    "started_at": NOON,
    "finalized_at": NOON + timedelta(seconds=1.23),
}


@pytest.mark.parametrize(
    ("changes", "sentence"),
    [
        ({}, "Moved 2,045 jobs to slow in 1.2 s."),
        (
            {"op_kind": "set_priority", "spec": {"priority": 1}},
            "Gave 2,045 jobs priority 1 in 1.2 s.",
        ),
        (
            {"state": "cancelled", "pending": 3},
            "Moved 2,045 of 2,048 jobs to slow before it was stopped.",
        ),
        (
            {"state": "failed", "processed": 0, "total_matched": None, "pending": None},
            "Moved 0 jobs to slow before it failed.",
        ),
    ],
)
def test_result_is_one_sentence(changes, sentence):
    assert wording.report(MOVE | changes) == sentence


def test_result_accounts_for_the_jobs_that_were_not_changed():
    totals = {"skipped": {"claimed": 2, "not_found": 1}, "errored": {"unique_conflict": 1}}
    assert wording.not_changed(MOVE | {"totals": totals, "left_before_scan": 4}) == [
        "Skipped 3 jobs: already running (2), deleted (1).",
        "Couldn't change 1 job: unique key held by another job.",
        "4 jobs of the preview had already started, ended or changed.",
    ]


def test_preview_leaves_out_what_says_nothing(awa, rows):
    rows("""SELECT awa.enqueue('mail', '{"n": 1}'), awa.enqueue('mail', '{"n": "x"}')""")
    for terms in ("arg:n=1", 'match:"$.n > 0"'):
        printed = awa("bulk", "cancel", terms, "--preview").out
        assert "1 job would be cancelled" in printed
        assert not re.search("MiB|due|afterwards", printed)


@pytest.mark.parametrize(
    "typed", ["arg:tenant=acme", "ended:>2026-06-01T10:00:00Z", "-run:<=2026-06-01T10:00:00Z"]
)
def test_report_writes_a_term_as_it_was_typed(typed):
    assert search_text.write(search.parse(typed, now=NOON).filter) == typed


@pytest.mark.parametrize("command", ["rerun", "retry", "discard"])
def test_preview_names_the_command_for_jobs_in_other_states(awa, rows, command):
    rows(
        "SELECT awa.enqueue('apply', '{}', run_at => now() + interval '1 day',"
        " concurrency_key => 'a-1', concurrency_limit => 1)"
    )
    printed = awa("bulk", command, "key:a-1", "--preview").out
    advice = re.search("only jobs in other states: 1 scheduled. For these jobs: awa (.*)", printed)
    assert awa(*shlex.split(advice[1]), "--preview", "--json").document["total_matched"] == 1
    refused = awa("bulk", command, "key:a-1 state:scheduled", "--preview").err
    assert advice[1] in refused
