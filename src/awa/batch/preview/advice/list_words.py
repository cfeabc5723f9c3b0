"""Put into words which values or ids of a filter's list select no job."""

from collections.abc import Sequence
from typing import Final

from awa.batch.preview.counting.list_reports import REASONS, has_unchecked_near_matches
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
        job_filter, report.get("similar", {}), is_complete=not has_unchecked_near_matches(report)
    )
    return coded(Code.UNMATCHED_VALUES, summary(job_filter, report)) + coded(Code.LIST, similar)


def summary(job_filter: JobFilter, report: Unmatched | None) -> list[str]:
    """Return a sentence for each reason. Unknown `ids` already have a remark."""
    if report is None or (job_filter.args_in is None and job_filter.ids is not None):
        return []
    noun = "id" if report["path"] is None else "value"
    return [
        f"{words} for {quantity(len(report[reason]), noun)}: {_format_values(report[reason])}."
        for reason, words in REASONS.items()
        if report[reason]
    ]


def _format_values(values: Sequence[str]) -> str:
    shown = [value[:SHOWN_MAX_CHARS] for value in values[:SHOWN_MAX_VALUES]]
    shown = [f"“{value}”" if "," in value or " " in value else value for value in shown]
    more = len(values) - len(shown)
    return ", ".join(shown) + (f" and {more:,} more" if more else "")
