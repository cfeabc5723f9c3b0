"""Put into words which values or ids of a filter's list select no job."""

from collections.abc import Sequence
from typing import Final

from awa.batch.preview.counting.list_reports import (
    REASONS,
    by_list,
    has_unchecked_near_matches,
    similar_values,
)
from awa.batch.rows import Unmatched
from awa.core.query.advising import near_matches
from awa.core.query.filter import JobFilter
from awa.core.units.formatting import quantity
from awa.core.warning_codes import Code, coded

SHOWN_MAX_VALUES: Final = 10
SHOWN_MAX_CHARS: Final = 40


def warnings(job_filter: JobFilter, report: Unmatched | None) -> list[str]:
    """Return the `summary` of a report, and the similar values that jobs have."""
    if report is None:
        return []
    similar = near_matches.remarks(
        job_filter, similar_values(report), is_complete=not has_unchecked_near_matches(report)
    )
    return coded(Code.UNMATCHED_VALUES, summary(job_filter, report)) + coded(Code.LIST, similar)


def summary(job_filter: JobFilter, report: Unmatched) -> list[str]:
    """Return a sentence for each list and reason, unless the preview says it in other words."""
    sentences = []
    for part in by_list(report):
        noun = "id" if part["path"] is None else "value"
        for reason, words in REASONS.items():
            if (values := part[reason]) and not (noun == "id" and _is_said(job_filter, reason)):
                jobs = quantity(len(values), noun)
                sentences.append(f"{words} for {jobs}: {_format_values(values)}.")
    return sentences


def _is_said(job_filter: JobFilter, reason: str) -> bool:
    """Unknown `ids` have a remark. Without other terms, only its state leaves out a known one."""
    return job_filter.ids is not None and (reason == "no_job" or len(job_filter.given()) == 1)


def _format_values(values: Sequence[str]) -> str:
    shown = [value[:SHOWN_MAX_CHARS] for value in values[:SHOWN_MAX_VALUES]]
    shown = [f"“{value}”" if "," in value or " " in value else value for value in shown]
    more = len(values) - len(shown)
    return ", ".join(shown) + (f" and {more:,} more" if more else "")
