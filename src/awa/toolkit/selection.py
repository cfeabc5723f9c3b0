"""Read the `filter` argument of the client's methods, which is a search or a filter."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, Final, TypeAlias

from awa.core.db import reading
from awa.core.errors import FieldProblem, invalid_field, invalid_fields
from awa.core.query.advising import remarks
from awa.core.query.filter import JobFilter
from awa.core.query.searching import search
from awa.toolkit.fleet import Target, each

Filter: TypeAlias = JobFilter | Mapping[str, Any] | None

# None is the strictest value of these fields.
_NOT_CONDITIONS: Final = frozenset({"large_args", "near_matches"})


@dataclass(frozen=True, slots=True)
class Selection:
    """A filter, and the warnings about the search from which it was made."""

    filter: Filter
    warnings: Sequence[str] = ()

    def add_warnings[R: Mapping[str, Any]](self, result: R) -> R:
        """Return a result with the warnings about the search before its own warnings."""
        return remarks.added(result, [*self.warnings, *result.get("warnings", ())])


async def for_reading(target: Target, given: Filter | str) -> JobFilter:
    """Return the filter for a call that only reads jobs, and log any warnings."""
    if not isinstance(given, str):
        return JobFilter.parse(given)
    parsed = await _at_database_time(target, search.parse(given, now=datetime.now(UTC)))
    remarks.log(parsed.warnings(zone=None))
    return parsed.filter


async def for_change(target: Target, given: Filter | str) -> Selection:
    """Return the selection of an operation or a rule, or of its preview."""
    if not isinstance(given, str):
        _refuse_none(given)
        return Selection(given)
    parsed = await _at_database_time(target, search.parse_for_change(given, now=datetime.now(UTC)))
    return Selection(parsed.filter, parsed.warnings(zone=None))


def for_declaration(given: Filter | str) -> Filter:
    """Return the filter of a declared rule, which must be the same in every worker."""
    if not isinstance(given, str):
        _refuse_none(given)
        return given
    parsed = search.parse_for_change(given, now=datetime.now(UTC))
    for chip in parsed.chips:
        if chip.frozen != chip.text:
            raise invalid_field(
                "filter",
                f"{chip.text} would mean a different time in each worker that declares the rule",
                hint=f"write a fixed time, such as {chip.frozen}",
            )
    remarks.log(remarks.about_spelling(parsed.filter))
    return parsed.filter


def _refuse_none(given: Filter) -> None:
    """Raise ValidationError if the caller gave a `JobFilter` None, as for a mapping.

    Only a caller's filter can be checked, because Awa's own copies remove fields with None.
    """
    if not isinstance(given, JobFilter):
        return
    message = (
        "is None, which can be a missing value or mean any job; pass a value to select by this "
        "field, or leave it out to match any job"
    )
    if missing := given.model_fields_set - given.given().keys() - _NOT_CONDITIONS:
        raise invalid_fields("filter", [FieldProblem(name, message) for name in sorted(missing)])


async def _at_database_time(target: Target, parsed: search.Search) -> search.Search:
    """Return the search with its ages measured by the clock that has dated the jobs."""
    if not parsed.relative:
        return parsed
    clocks = await each(target, reading.clock)
    return search.parse(parsed.text, now=max(clocks.values()))
