"""Every search that a refusal or the help suggests is accepted."""

import re
from datetime import UTC, datetime, timedelta

import pytest

from awa.core.errors import ValidationError
from awa.core.query.searching.search import parse
from awa.core.query.searching.search_words import ALIASES, BY_NAME, NEARBY, WORDS
from awa.core.units import times

NOW = datetime(2026, 6, 1, 12, tzinfo=UTC)
VALUES = [
    *("", "x", "7", "1h", "-1h", "1y", "5M", "yesterday", "today", "now", "09:00", "9:61", "9am"),
    *("2026-05-31", "2026/05/31", "2026-05-31T09:00", "2026-05-31T09.30Z", "2026-13-01", "failed"),
    *('"2026-05-31 09:00"', '"2 days"', '"last week"', "a*", "*a", "a,b*", "a=b", "!a", "a|b"),
]
FORMS = ["{}:{}", "{}:>{}", "{}:<={}", "-{}:{}", "{}={}", "{}>{}", "not {}:{}", "{0}:{1} {0}:{1}"]
WITHOUT_NAME = [
    "7",
    "9" * 30,
    '"a b"',
    '"a',
    '""',
    "-a",
    "-a*b",
    "a*",
    "*a",
    "a<b",
    "$.a",
    "$.",
    "=",
]
NAMES = "|".join(sorted({*BY_NAME, *ALIASES}))
TERM = rf'-?(?:{NAMES}):(?:"(?:[^"\\]|\\.)*"|[^\s"])+'


def refusal(search):
    try:
        parse(search, now=NOW)
    except ValidationError as refused:
        return refused
    return None


def suggestions(search):
    """Yield the corrected searches, and the terms that the messages advise."""
    refused = refusal(search)
    for problem in refused.details["problems"] if refused else ():
        if problem["suggestion"] and len(refused.details["problems"]) == 1:
            yield problem["suggestion"]
        advice = re.split(r"\b(?:write|such as|as in|before or after:) ", problem["message"])[1:]
        for term in re.findall(rf"(?<!\S){TERM}", " ".join(advice)):
            yield term.rstrip(",;.)")


@pytest.mark.parametrize("form", FORMS)
def test_terms_that_a_refusal_suggests_are_accepted(form):
    names = [*BY_NAME, *ALIASES, *NEARBY, "custom", "args.order", "context.tenant"]
    searches = [form.format(name, value) for name in names for value in VALUES]
    suggested = {term: search for search in searches for term in suggestions(search)}
    assert suggested
    assert {search: term for term, search in suggested.items() if refusal(term)} == {}


@pytest.mark.parametrize("word", WITHOUT_NAME)
def test_terms_that_are_suggested_for_a_bare_word_are_accepted(word):
    assert [term for term in suggestions(word) if refusal(term)] == []


def test_time_without_a_comparison_is_suggested_with_both():
    assert list(suggestions("ended:1h")) == ["ended:>1h", "ended:<1h"]


def test_examples_of_the_help_are_accepted():
    texts = " ".join(f"{word.example} {word.about}" for word in WORDS)
    terms = [term.rstrip(",;:") for term in re.findall(rf"(?<!\S){TERM}", texts)]
    assert len(terms) > len(WORDS)
    assert [term for term in terms if refusal(term)] == []


def test_suggested_times_and_durations_are_accepted():
    forms = [times.EXAMPLE]
    for value in VALUES:
        try:
            times.read_time(value.strip('"'))
        except times.InvalidTime as error:
            forms += error.forms
    assert len(forms) > 5
    for form in forms:
        assert times.typed_time(form, NOW, UTC, past=True) == times.read_time(form)
        assert not refusal(f"ended:>{form}")
    for example in re.split(", | or ", times.DURATION_EXAMPLES):
        assert times.duration(example) > timedelta()
        assert not refusal(f"age:>{example}")
