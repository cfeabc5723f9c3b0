"""Derive the searches that Awa suggests from the filter that an operator gave.

A suggestion keeps every term of that filter, except those that a change has made untrue. Without
such a term, the jobs of the changing operation may include some that the filter had excluded.
`is_covered` tells if they can't. `bulk_command` writes the result as a command.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, Final

from awa.batch.request.footprint import Footprint, Term
from awa.core.query.filter import JobFilter
from awa.core.query.searching.search_text import normal

# Each item of these fields is a condition of its own.
_CONJUNCTIONS: Final = ("tags_all", "tags_none", "exclude")


def after(job_filter: JobFilter, changes: Sequence[Footprint], **fields: Any) -> JobFilter:
    """Return the filter without the terms that the changes can make untrue, and with `fields`.

    A field that is None is removed.
    """
    kept = _joined(
        term
        for term in _terms(job_filter.given())
        if not any(change.can_falsify(term) for change in changes)
    )
    if "args_in" not in kept:
        kept.pop("near_matches", None)
    return normal({name: value for name, value in (kept | fields).items() if value is not None})


def is_covered(job_filter: JobFilter, source: Footprint, changes: Sequence[Footprint]) -> bool:
    """Return whether each job of `source` that matches `after` the changes has matched before."""
    if job_filter.operation_id is not None:  # a search can name only one operation
        return False
    required = list(_terms(source.conditions))
    return all(
        term in required or source.requires(term)
        for term in _terms(job_filter.given())
        if any(change.affects(term) for change in changes)
    )


def _terms(fields: Mapping[str, Any]) -> Iterator[Term]:
    for name, value in fields.items():
        if name == "tag":
            yield Term("tags_all", [value])
        elif name in _CONJUNCTIONS:
            yield from (Term(name, [item]) for item in value)
        elif name == "args_contains" and isinstance(value, dict):
            yield from (Term(name, {key: item}) for key, item in value.items())
        else:
            yield Term(name, value)


def _joined(terms: Iterable[Term]) -> dict[str, Any]:
    fields: dict[str, Any] = {}
    for name, value in terms:
        if name not in fields:
            fields[name] = value
        elif name in _CONJUNCTIONS:
            fields[name] = fields[name] + value
        else:
            fields[name] = fields[name] | value
    return fields
