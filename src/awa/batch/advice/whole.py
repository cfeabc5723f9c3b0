"""Merge the warnings of the databases, and add those about the whole of a preview."""

from collections.abc import Collection, Mapping, Sequence

from awa.batch.advice import approvals, consequence_words, move_words
from awa.batch.advice.part import Part
from awa.batch.rows import Preview
from awa.batch.selecting import unchecked
from awa.core.fleet.gather import as_only
from awa.core.query.advising import remarks
from awa.core.query.filter import JobFilter
from awa.core.warning_codes import Code, Coded, coded, without


def with_warnings(
    summary: Preview,
    parts: Mapping[str, Part],
    search: JobFilter | None,
    search_remarks: Sequence[str],
) -> Preview:
    """Return the sum of these parts with the warnings that every preview gets."""
    for name, of_database in summary.get("databases", {}).items():
        part = parts[name]
        own = _in_words(part.counted.summary, as_only(part))
        of_database["consequences"] = own["consequences"]
        of_database["warnings"] = own["warnings"] + approvals.warnings(part.counted.why)
    summary = _in_words(summary, parts)

    warnings = remarks.by_database({name: part.advice.of_queues for name, part in parts.items()})
    warnings += coded(Code.SEARCH, search_remarks)
    # An undo doesn't count the jobs that are too large for its search.
    if search and not summary["unchecked"] and not summary.get("undo_of"):
        warnings = without(warnings, Code.LARGE_ARGS)
    are_held = any(part.counted.change.spec.name == "hold" for part in parts.values())
    warnings += unchecked.warnings(summary["unchecked"], are_held=are_held)
    return summary | {"warnings": warnings + summary["warnings"]}


def _in_words(summary: Preview, parts: Mapping[str, Part]) -> Preview:
    """Return a preview with the consequences and the findings of these parts."""
    warnings = move_words.warnings(summary["moves"])
    warnings += dict.fromkeys(text for part in parts.values() for text in part.advice.of_kind)
    warnings += remarks.by_database({name: part.advice.findings for name, part in parts.items()})
    change = next(iter(parts.values())).counted.change
    if uncounted := summary["uncounted_states"]:
        warnings.append(Coded(Code.UNCOUNTED_STATES, _not_counted(uncounted)))
    cases = [case for part in parts.values() for case in part.counted.cases]
    return consequence_words.added_to(summary | {"warnings": warnings}, change, cases)


def _not_counted(uncounted: Collection[str]) -> str:
    """Return the sentence about the states that weren't counted."""
    *first, last = sorted(uncounted)
    states = f"{', '.join(first)} or {last}" if first else last
    return f"Not counted: any {states} jobs that match but can't be changed."
