"""Filters are strict: values are not converted, and unknown fields are rejected."""

from datetime import UTC, datetime
from typing import Any

import pytest

from awa.core.errors import ValidationError
from awa.core.query.filter import JobFilter
from awa.core.states import JobState

EVERYTHING: dict[str, Any] = {
    "kind": "send_email",
    "queue": "default",
    "ids": [1, 2, 3],
    "tag": "customer:acme",
    "state": "available",
    "created_at_gte": "2026-06-01T00:00:00Z",
    "created_at_lt": "2026-06-08T00:00:00+02:00",
    "kinds": ["send_email", "send_text"],
    "kind_prefix": "send_",
    "queues": ["default"],
    "priority": 2,
    "tags_any": ["a"],
    "tags_all": ["a", "b"],
    "tags_none": ["c"],
    "attempt_gte": 1,
    "attempt_lt": 3,
    "run_at_gte": "2026-06-01T00:00:00Z",
    "run_at_lt": "2026-06-02T00:00:00Z",
    "finalized_at_gte": "2026-06-01T00:00:00Z",
    "finalized_at_lt": "2026-06-02T00:00:00Z",
    "error_contains": "timeout",
    "args_contains": {"to": {"country": "FR"}},
    "args_match": "$.amount > 100",
    "states": ["available", "failed"],
    "tag_prefix": "customer:",
    "concurrency_key": "account-42",
    "concurrency_keys": ["account-42"],
    "concurrency_key_prefix": "account-",
    "ties": ["held"],
    "ties_none": ["child", "tick"],
    "exclude": [{"kind": "other"}],
    "text": "acme mail",
    "error_fingerprint": "3f2a9c1b7d40",
    "failed_at_gte": "2026-06-01T00:00:00Z",
    "failed_at_lt": "2026-06-02T00:00:00Z",
    "errored_at_gte": "2026-06-01T00:00:00Z",
    "errored_at_lt": "2026-06-02T00:00:00Z",
    "args_in": {"path": "order.id", "values": [17, "A-18"]},
    "context_in": {"path": "tenant", "values": ["acme"]},
    "metadata_in": {"path": "import.id", "values": [17]},
    "ids_in": f"1-{24 * 'f'}",
    "large_args": "include",
    "near_matches": "ignore",
    "dlq_reason": "terminal_error",
    "dlq_at_gte": "2026-06-01T00:00:00Z",
    "dlq_at_lt": "2026-06-02T00:00:00Z",
    "workflow_id": 7,
    "is_workflow": False,
    "anywhere": "ada@example.org",
    "release": "1.5.0",
    "awaits": "approved",
    "parent_id": 7,
    "operation_id": "3f2a9c1b",
    "running_since_gte": "2026-06-01T00:00:00Z",
    "running_since_lt": "2026-06-02T00:00:00Z",
}


def test_all_fields_are_accepted_and_stored() -> None:
    assert set(EVERYTHING) == set(JobFilter.model_fields)
    parsed = JobFilter.parse(EVERYTHING)
    assert parsed.state is JobState.AVAILABLE
    assert parsed.created_at_gte == datetime(2026, 6, 1, tzinfo=UTC)
    assert JobFilter.parse(parsed.to_json()) == parsed
    assert not parsed.is_empty()


WRONG: list[tuple[Any, str]] = [
    ({"queu": "a"}, "queu"),
    ({"xyzzy": 1}, "xyzzy"),
    ({"queue": 5}, "queue"),
    ({"queue": None}, "queue"),
    ({"queue": ""}, "queue"),
    ({"queue": "x" * 201}, "queue"),
    ({"queue": "a\x00"}, "queue"),
    ({"ids": 5}, "ids"),
    ({"ids": [1, "2"]}, "ids[1]"),
    ({"ids": [True]}, "ids[0]"),
    ({"ids": [1.0]}, "ids[0]"),
    ({"ids": [0]}, "ids[0]"),
    ({"ids": [2**63]}, "ids[0]"),
    ({"kinds": []}, "kinds"),
    ({"kind_prefix": ""}, "kind_prefix"),
    ({"tags_all": [""]}, "tags_all[0]"),
    ({"state": "availble"}, "state"),
    ({"state": 3}, "state"),
    ({"priority": 0}, "priority"),
    ({"priority": 5}, "priority"),
    ({"created_at_gte": "2026-06-01T00:00:00"}, "created_at_gte"),
    ({"created_at_gte": datetime(2026, 6, 1)}, "created_at_gte"),  # noqa: DTZ001
    ({"created_at_gte": "yesterday"}, "created_at_gte"),
    ({"created_at_gte": 1_780_000_000}, "created_at_gte"),
    ({"attempt_gte": 3, "attempt_lt": 3}, "attempt_gte"),
    (
        {"created_at_gte": "2026-06-02T00:00:00Z", "created_at_lt": "2026-06-01T00:00:00Z"},
        "created_at_gte",
    ),
    ({"args_contains": 5}, "args_contains"),
    ({"args_contains": {"a": float("nan")}}, "args_contains"),
    ({"args_contains": {"a": "\x00"}}, "args_contains"),
    ([1], "filter"),
    ("queue", "filter"),
]


@pytest.mark.parametrize(
    ("given", "field"),
    WRONG,
)
def test_invalid_values_are_rejected_by_field(given: Any, field: str) -> None:
    with pytest.raises(ValidationError) as refused:
        JobFilter.parse(given)
    (problem,) = refused.value.fields
    assert problem.field == field
    assert field in refused.value.message


def test_all_problems_are_reported_together() -> None:
    with pytest.raises(ValidationError) as refused:
        JobFilter.parse({"queu": "a", "priority": 9, "kind": 1})
    assert {problem.field for problem in refused.value.fields} == {"queu", "priority", "kind"}


def test_filter_without_fields_is_empty() -> None:
    assert JobFilter.parse({}).is_empty()
    assert JobFilter.parse(None).is_empty()
    assert not JobFilter.parse({"queue": "a"}).is_empty()


def test_empty_list_of_ids_matches_nothing() -> None:
    nothing = JobFilter.parse({"ids": []})
    assert nothing.is_empty()
    assert nothing.matches_nothing()
    assert nothing.to_json() == {"ids": []}
    assert not JobFilter.parse({"ids": [], "queue": "a"}).is_empty()
    assert JobFilter.parse({"ids": [], "queue": "a"}).matches_nothing()
