"""The sentences about the values of a list that select no job."""

from awa.batch.preview.advice import list_words
from awa.core.query.filter import JobFilter


def test_summary_says_that_the_jobs_of_a_value_cannot_be_changed() -> None:
    given = JobFilter.parse({"args_in": {"path": "order", "values": ["7"]}})
    report = {"path": "order", "no_job": [], "not_eligible": ["7"], "unchecked": []}
    assert list_words.summary(given, report) == [
        "This operation can't change the jobs for 1 value: 7."
    ]
