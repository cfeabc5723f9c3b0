"""Errors for invalid values name the option."""

from datetime import UTC, datetime
from pathlib import Path

import pytest

from awa.core.errors import ValidationError
from awa.toolkit.cli.values import json_object, memory_bytes, past_time, queue_spec, start_time


def test_json_value_can_be_read_from_a_file(tmp_path: Path) -> None:
    (tmp_path / "filter.json").write_text('{"queue": "mail"}')
    assert json_object(f"@{tmp_path}/filter.json", "--filter") == {"queue": "mail"}


@pytest.mark.parametrize(
    ("text", "value"),
    [("{queue: mail}", "{queue: mail}"), ("[1]", "list"), ("null", "null"), ("@/no/file", "/no/f")],
)
def test_invalid_json_error_names_the_option(text: str, value: str) -> None:
    with pytest.raises(ValidationError, match=value) as caught:
        json_object(text, "--filter")
    assert [problem.field for problem in caught.value.fields] == ["filter"]


def test_duplicate_json_keys_are_refused() -> None:
    with pytest.raises(ValidationError, match="--filter has a duplicate key 'queue'"):
        json_object('{"queue": "cold", "queue": "mail"}', "--filter")


def test_hint_uses_the_option_that_was_typed(tmp_path: Path) -> None:
    with pytest.raises(ValidationError) as caught:
        json_object("{to: ada}", "--args")
    assert "--args '{" in str(caught.value.hint)
    (tmp_path / "spec.json").write_text("priority: 1")
    with pytest.raises(ValidationError, match=r"spec\.json") as caught:
        json_object(f"@{tmp_path}/spec.json", "--spec")
    assert caught.value.hint is None


def test_time_without_a_zone_is_rejected_with_a_hint() -> None:
    with pytest.raises(ValidationError, match="--run-at") as caught:
        start_time("2026-06-01T12:00:00", "--run-at")
    assert "2026-06-01T12:00:00Z" in str(caught.value.hint)


def test_date_means_midnight_utc() -> None:
    assert past_time("2026-03-01", "--before") == datetime(2026, 3, 1, tzinfo=UTC)


def test_invalid_time_is_rejected() -> None:
    with pytest.raises(ValidationError, match="yesterday"):
        past_time("yesterday", "--before")


def test_queue_option_accepts_a_concurrency() -> None:
    assert queue_spec("email=50") == {"queue": "email", "max_workers": 50}
    assert queue_spec("email") == {"queue": "email"}
    assert queue_spec("email=5:weight=3,rate=0.5,min=1,deadline=30") == {
        "queue": "email",
        "max_workers": 5,
        "weight": 3,
        "rate_limit": 0.5,
        "min_workers": 1,
        "deadline_seconds": 30,
    }
    assert queue_spec("mail:eu:weight=2") == {"queue": "mail:eu", "weight": 2}
    assert queue_spec("mail:eu=7") == {"queue": "mail:eu", "max_workers": 7}


@pytest.mark.parametrize("text", ["email=", "email=0", "email=-1", "email=many"])
def test_queue_concurrency_must_be_at_least_1(text: str) -> None:
    with pytest.raises(ValidationError, match="at least 1"):
        queue_spec(text)


def test_memory_sizes_have_decimal_or_binary_units() -> None:
    sizes = [memory_bytes(text, "--max-memory") for text in ("500", "500MB", "1.5G", "2Gi")]
    assert sizes == [500_000_000, 500_000_000, 1_500_000_000, 2**31]
    for text in ("0", "-1MB", "much"):
        with pytest.raises(ValidationError, match="not a size"):
            memory_bytes(text, "--max-memory")
