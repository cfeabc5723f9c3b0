"""Refuse filters that the caller may not use, because they would reveal a hidden value.

The caller's rights are in the context variables that `masking` sets. `may_search_anywhere` is true
for an admin, and outside of such a block.
"""

from typing import Any

from awa.core.errors import FieldProblem, Forbidden
from awa.core.query.filter import JobFilter
from awa.core.query.paths import METADATA_FIELDS, NESTED, each_path
from awa.core.query.redaction.hidden_paths import (
    can_read_hidden_key,
    is_hidden_path,
    may_test_hidden_value,
)
from awa.core.query.redaction.masking import (
    Mask,
    hidden_from_filters,
    hidden_in_lists,
    may_search_anywhere,
)
from awa.core.query.redaction.stored_filters import names_hidden_key


def as_permitted(job_filter: JobFilter) -> JobFilter:
    """Return the caller's filter so that a path such as api.key reads only its nested value.

    The key "api.key" is hidden, although neither of its words is. The mark stays in the filter,
    because leaders and claims evaluate it without the caller. Never pass somebody else's filter,
    whose matches would confirm a guess of its values.
    """
    given = job_filter.given()
    fields = _with_nested_paths(given)
    if job_filter.exclude:
        fields["exclude"] = [_with_nested_paths(part) for part in job_filter.exclude]
    return job_filter if fields == given else JobFilter.parse(fields)


def _with_nested_paths(fields: dict[str, Any]) -> dict[str, Any]:
    mask = hidden_from_filters.get()
    marked = dict(fields)
    for name in fields.keys() & METADATA_FIELDS.keys():
        conditions = [
            listed | {NESTED: True}
            if can_read_hidden_key(mask, METADATA_FIELDS[name], listed["path"])
            else listed
            for listed in each_path(fields[name])
        ]
        marked[name] = conditions if len(conditions) > 1 else conditions[0]
    return marked


def refuse_hidden_fields(job_filter: JobFilter) -> None:
    """Raise Forbidden if a filter tests a hidden value, because that would confirm a guess."""
    for excluded in job_filter.exclusions:
        refuse_hidden_fields(excluded)
    if job_filter.anywhere is not None and not may_search_anywhere.get():
        raise Forbidden(
            "only admins can use the filter anywhere, because it also finds hidden values",
            hint="filter by an argument or by the error, or use a token with the role admin",
            fields=[FieldProblem("anywhere", "requires the role admin")],
            details={"reason": "role"},
        )
    mask = hidden_from_filters.get()
    if not mask.names:
        return
    # A key may contain a hidden value, which prefixes would reveal one character at a time.
    if job_filter.concurrency_key_prefix and job_filter.concurrency_key_prefix[-1].isalnum():
        raise Forbidden(
            "only admins can search for a part of a word in a key, which may be a hidden value",
            hint="put the * after a separator, as in key:account-*, or give the whole key",
            fields=[FieldProblem("concurrency_key_prefix", "must end with a separator")],
            details={"reason": "role"},
        )
    _, contains_secret = mask.value(job_filter.args_contains)
    if contains_secret:
        field = "args_contains"
    elif names_hidden_key(mask, job_filter.args_match):
        field = "args_match"
    elif job_filter.args_in and is_hidden_path(mask, "arg", job_filter.args_in["path"]):
        field = "args_in"
    elif hidden := _hidden_metadata_field(mask, job_filter):
        field = hidden
    else:
        return
    raise Forbidden(
        "only admins can filter by hidden values",
        hint="filter by another value, or use a token with the role admin",
        fields=[FieldProblem(field, "names a field whose value is hidden")],
        details={"reason": "role"},
    )


def shown_value(value: str) -> str:
    """Return a value of a list as the caller may read it. Somebody else may have stored it."""
    return hidden_in_lists.get().text(value)


def _hidden_metadata_field(mask: Mask, job_filter: JobFilter) -> str | None:
    for name, source in METADATA_FIELDS.items():
        conditions = each_path(getattr(job_filter, name))
        if any(may_test_hidden_value(mask, source, listed) for listed in conditions):
            return name
    return None
