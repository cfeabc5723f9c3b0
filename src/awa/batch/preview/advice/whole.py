"""Merge the warnings of the databases, and add those about the whole of a preview."""

from collections.abc import Mapping, Sequence
from dataclasses import replace

from awa.batch.kinds.erase import Erase
from awa.batch.preview.advice import approvals, consequence_words, move_words
from awa.batch.preview.advice.part import Part
from awa.batch.request import unchecked
from awa.batch.rows import Preview
from awa.core.fleet.gather import as_only, is_member
from awa.core.query.advising import remarks
from awa.core.query.filter import JobFilter
from awa.core.units.formatting import quantity
from awa.core.warning_codes import Code, Coded, coded, without, worst_first
from awa.toolkit.hints import DatabaseChoice


def with_warnings(
    summary: Preview,
    parts: Mapping[str, Part],
    search: JobFilter | None,
    search_remarks: Sequence[str],
) -> Preview:
    """Return the sum of these parts with the warnings that every preview gets."""
    parts = {name: _with_own_commands(name, part) for name, part in parts.items()}
    for name, of_database in summary.get("databases", {}).items():
        part = parts[name]
        own = _in_words(part.counted.summary, as_only(part))
        of_database["consequences"] = own["consequences"]
        of_database["warnings"] = worst_first(own["warnings"] + approvals.remarks(part.counted.why))
    summary = _in_words(summary, parts)

    warnings = remarks.by_database({name: part.advice.of_queues for name, part in parts.items()})
    warnings += coded(Code.SEARCH, search_remarks)
    # An undo doesn't count the jobs that are too large for its search.
    if search and not summary["unchecked"] and not summary.get("undo_of"):
        warnings = without(warnings, Code.LARGE_ARGS)
    if not any(part.counted.change.spec.name == "hold" for part in parts.values()):
        warnings += unchecked.warnings(summary["unchecked"])  # which a hold doesn't leave out
    return summary | {"warnings": warnings + summary["warnings"]}


def _with_own_commands(name: str, part: Part) -> Part:
    """Limit a part's commands to its database, because they may be wrong for the other ones."""
    choice = DatabaseChoice(name if is_member(name) else None)
    findings = [
        warning.with_command(choice.added_to(warning.command))
        if isinstance(warning, Coded) and warning.command
        else warning
        for warning in coded(Code.FINDING, part.advice.findings)
    ]
    return Part(part.counted, replace(part.advice, findings=findings))


def _in_words(summary: Preview, parts: Mapping[str, Part]) -> Preview:
    """Return a preview with the consequences and the findings of these parts."""
    warnings = move_words.warnings(summary["moves"])
    warnings += dict.fromkeys(text for part in parts.values() for text in part.advice.of_kind)
    warnings += remarks.by_database({name: part.advice.findings for name, part in parts.items()})
    change = next(iter(parts.values())).counted.change
    if summary["op_kind"] == Erase.name and (descendants := summary["descendants"]):
        jobs = quantity(descendants, "descendant")
        sentence = f"This also erases {jobs} of these workflows, with their results."
        warnings.append(Coded(Code.RELATIVES, sentence, jobs=descendants))
    cases = [case for part in parts.values() for case in part.counted.cases]
    return consequence_words.added_to(summary | {"warnings": warnings}, change, cases)
