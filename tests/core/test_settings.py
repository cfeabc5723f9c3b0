"""Settings from the environment, and the errors for invalid values."""

from dataclasses import fields

import pytest

import awa


def test_settings_have_defaults() -> None:
    settings = awa.Settings.from_env({})
    assert settings == awa.Settings()
    assert (settings.batch_op_retention_days, settings.batch_chunk_ms) == (90, 100)
    assert settings.database_url is None


def test_arguments_override_environment_variables() -> None:
    seen = {
        "AWA_BATCH_CHUNK_MS": "250",
        "AWA_POLL_MAX_MS": "2000",
        "DATABASE_URL": "postgresql:///b",
    }
    settings = awa.Settings.from_env(seen, poll_max_ms=500)
    assert (settings.batch_chunk_ms, settings.poll_max_ms) == (250, 500)
    assert settings.database_url == "postgresql:///b"
    both = {"AWA_DATABASE_URL": "postgresql:///a", "DATABASE_URL": "postgresql:///b"}
    assert awa.Settings.from_env(both).database_url == "postgresql:///a"


def test_empty_variable_is_ignored() -> None:
    assert awa.Settings.from_env({"AWA_BATCH_CHUNK_MS": ""}).batch_chunk_ms == 100


@pytest.mark.parametrize(
    ("variable", "value", "words"),
    [
        ("AWA_BATCH_OP_RETENTION_DAYS", "ninety", "'ninety'"),
        ("AWA_BATCH_OP_RETENTION_DAYS", "-1", "36500"),
        ("AWA_BATCH_OP_RETENTION_DAYS", "nan", "nan"),
        ("AWA_BATCH_CHUNK_MS", "1.5", "'1.5'"),
        ("AWA_BATCH_CHUNK_MS", "0", "10000"),
        ("AWA_COMPLETED_RETENTION_HOURS", "inf", "87600"),
        ("AWA_RUNTIME_STALE_S", "6", " 5 s"),
        ("AWA_POLL_MIN_MS", "5000", "AWA_POLL_MAX_MS"),
    ],
)
def test_invalid_value_is_reported_with_its_variable(variable: str, value: str, words: str) -> None:
    with pytest.raises(awa.ValidationError) as refused:
        awa.Settings.from_env({variable: value})
    assert variable in refused.value.message
    assert words in refused.value.message
    assert value in refused.value.message


def test_all_invalid_settings_are_reported_together() -> None:
    with pytest.raises(awa.ValidationError) as refused:
        awa.Settings.from_env({"AWA_BATCH_CHUNK_MS": "x", "AWA_POOL_MAX_SIZE": "y"})
    assert {p.field for p in refused.value.fields} == {"batch_chunk_ms", "pool_max_size"}


def test_all_settings_have_a_description() -> None:
    for setting in fields(awa.Settings):
        assert setting.metadata["about"]
