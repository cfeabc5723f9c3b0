"""The summary above the list of jobs agrees with their number."""

import re
from datetime import UTC, datetime

import pytest

from awa.core.query.searching.search import parse
from awa.core.query.searching.search_words import WORDS
from awa.core.query.ties import TIES
from awa.core.units.formatting import Count
from awa.jobs.headings import summary

PLURAL = re.compile(
    r"\b(are|aren't|their|those|belong|wait|mention"
    r"|workflows|letters|ticks|members|children|compensations|copies)\b"
)


def described(search: str, jobs: int) -> str:
    return summary(parse(search, now=datetime.now(UTC)), Count(jobs), None)


def test_no_term_describes_one_job_in_the_plural():
    terms = [word.example for word in WORDS]
    terms += [f"{sign}is:{tie}" for tie in TIES for sign in ("", "-")]
    assert [text for term in terms if PLURAL.search(text := described(term, 1))] == []


@pytest.mark.parametrize(
    ("search", "one", "many"),
    [
        ("is:workflow", "that is a workflow", "that are workflows"),
        ("-is:tick", "that isn't a tick of a schedule", "that aren't ticks of a schedule"),
        ("-kind:a", "other than those of the kind a", "except those of the kind a"),
        ('tag:"that are x"', "with the tag “that are x”", "with the tag “that are x”"),
    ],
)
def test_summary_of_one_job_and_of_many(search, one, many):
    assert (described(search, 1), described(search, 2)) == (f"1 job {one}.", f"2 jobs {many}.")


@pytest.mark.parametrize("sign", ["", "-"])
def test_summary_omits_the_fractions_of_its_own_times_only(sign):
    text = described(f'{sign}created:<2026-01-01T09:00:00.25Z error:"at 08:00:00.75 UTC"', 2)
    assert "before 2026-01-01 09:00:00 UTC" in text
    assert "“at 08:00:00.75 UTC”" in text
