"""Say which values of an ended operation's list have changed nothing."""

from collections.abc import Mapping
from typing import Final
from uuid import UUID

from awa.batch import service
from awa.batch.operation import FINAL_OPERATION_STATES
from awa.batch.preview.advice import list_words
from awa.batch.preview.counting.list_reports import by_list
from awa.batch.request.records import chains
from awa.batch.rows import Operation, Unmatched
from awa.core.errors import Conflict, Forbidden
from awa.core.query.filter import JobFilter
from awa.core.units.formatting import quantity
from awa.core.warning_codes import Code, coded
from awa.toolkit.fleet import Target

TITLE: Final = "Not all requested jobs were changed"
_LIST_FIELDS: Final = frozenset({"args_in", "ids", "ids_in"})


async def sentences(target: Target, operation: Operation) -> list[str]:
    """Return a sentence for each reason, or none if every listed value has had its effect.

    The changes of the operation's continuations count too.
    """
    stored: object = operation["filter"]  # SQL can submit any JSON
    has_list = isinstance(stored, Mapping) and _LIST_FIELDS & set(stored)
    is_later_step = operation.get("continues") or operation.get("undo_of")
    if not has_list or is_later_step or operation["state"] not in FINAL_OPERATION_STATES:
        return []
    try:
        report = await service.unmatched(target, operation["id"])
    except Conflict, Forbidden:  # it ended before its scan, or the values are erased or hidden
        return []
    later = [step for step in (await chains.of(target, operation)).steps[1:] if step.processed]
    if operation["max_jobs"]:  # whose limit may have left a value to a continuation
        for step in later:
            await _remove_continued(target, report, step.id)
    missed = coded(Code.UNMATCHED_VALUES, list_words.summary(JobFilter(), report))
    changed = operation["processed"] + sum(step.processed for step in later)
    if (unchanged := (operation["total_matched"] or 0) - changed) > 0:
        verb = "was" if unchanged == 1 else "were"
        missed.append(f"{quantity(unchanged)} {verb} found, but not changed.")
    return missed


async def _remove_continued(target: Target, report: Unmatched, continuation: UUID) -> None:
    """Remove the values from a report for which a continuation has found a job."""
    try:
        continued = await service.unmatched(target, continuation)
    except Conflict:  # it has no report
        return
    left = {part["path"]: set(part["not_eligible"]) for part in by_list(continued)}
    for part in by_list(report):
        still_left = left.get(part["path"], ())
        part["not_eligible"] = [value for value in part["not_eligible"] if value in still_left]
