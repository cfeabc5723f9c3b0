"""Tokens are parsed strictly, stored as hashes, and never printed in an error."""

import hashlib
from pathlib import Path

import pytest

from awa.core.errors import Unauthorized, ValidationError
from awa.toolkit.http.tokens import Role, hash_token, parse_tokens, tokens_from_environment

SECRET = "a-secret-of-some-length"
DIGEST = hashlib.sha256(SECRET.encode()).hexdigest()


def test_plain_token_line_has_name_and_role() -> None:
    table = parse_tokens(["# who may come in", "", f"deploy:operator:{SECRET}"])
    actor = table.find(SECRET).actor
    assert (actor.name, actor.role) == ("deploy", Role.OPERATOR)


def test_hashed_token_line_has_name_and_role() -> None:
    table = parse_tokens([f"deploy:admin:sha256:{DIGEST}"])
    actor = table.find(SECRET).actor
    assert actor.role is Role.ADMIN


def test_only_the_hash_of_a_token_is_stored() -> None:
    table = parse_tokens([f"deploy:operator:{SECRET}"])
    assert SECRET not in repr(table)
    assert table.tokens[0].digest == hash_token(SECRET)


@pytest.mark.parametrize("presented", ["", SECRET[:-1], SECRET + "x", DIGEST, f"sha256:{DIGEST}"])
def test_unknown_token_has_no_holder(presented: str) -> None:
    with pytest.raises(Unauthorized):
        parse_tokens([f"deploy:operator:{SECRET}"]).find(presented)


def test_name_can_have_two_tokens_during_a_rotation() -> None:
    table = parse_tokens([f"deploy:viewer:{SECRET}", f"deploy:viewer:{SECRET}-new"])
    assert table.find(SECRET).actor == table.find(f"{SECRET}-new").actor


@pytest.mark.parametrize(
    ("line", "report"),
    [
        (SECRET, "form"),
        (f"deploy:{SECRET}", "form"),
        (f"deploy:root:{SECRET}", "viewer, operator, admin"),
        (f":viewer:{SECRET}", "name"),
        (f"de ploy:viewer:{SECRET}", "name"),
        ("deploy:viewer:short", "16"),
        ("deploy:viewer:a secret with a space", "spaces"),
        ("deploy:viewer:a-secret-wíth-an-accent", "ASCII"),
        ("deploy:viewer:sha256:abc", "64 hex"),
    ],
)
def test_invalid_token_line_is_reported_by_its_number_only(line: str, report: str) -> None:
    with pytest.raises(ValidationError, match=report) as caught:
        parse_tokens(["# first", line], source="tokens.txt")
    text = str(caught.value) + repr(caught.value.fields)
    assert "tokens.txt, line 2" in text
    assert line.rpartition(":")[2] not in text


def test_name_with_two_roles_is_rejected() -> None:
    with pytest.raises(ValidationError, match="deploy"):
        parse_tokens([f"deploy:viewer:{SECRET}", f"deploy:admin:{SECRET}-new"])


def test_token_with_two_names_is_rejected() -> None:
    with pytest.raises(ValidationError, match=r"deploy.*grafana"):
        parse_tokens([f"deploy:viewer:{SECRET}", f"grafana:viewer:sha256:{DIGEST}"])


def test_tokens_of_environment_and_file_are_combined(tmp_path: Path) -> None:
    file = tmp_path / "tokens"
    file.write_text(f"grafana:viewer:{SECRET}-file\n")
    table = tokens_from_environment(
        {
            "AWA_API_TOKENS_FILE": str(file),
            "AWA_API_TOKENS": f"deploy:operator:{SECRET},root:admin:{SECRET}-root",
        }
    )
    assert [token.actor.name for token in table.tokens] == ["grafana", "deploy", "root"]


def test_token_table_may_be_empty() -> None:
    assert not tokens_from_environment({})


@pytest.mark.parametrize("content", [None, b"\xff\xfe\xff"])
def test_unreadable_token_file_is_an_error(tmp_path: Path, content: bytes | None) -> None:
    file = tmp_path / "tokens"
    if content is not None:
        file.write_bytes(content)
    with pytest.raises(ValidationError, match="AWA_API_TOKENS_FILE"):
        tokens_from_environment({"AWA_API_TOKENS_FILE": str(file)})


@pytest.mark.parametrize(
    ("mode", "warns"), [(0o600, False), (0o640, True), (0o604, True), (0o602, True)]
)
def test_token_file_that_others_can_access_causes_a_warning(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, mode: int, warns: bool
) -> None:
    file = tmp_path / "tokens"
    file.write_text(f"deploy:operator:{SECRET}")
    file.chmod(mode)
    assert tokens_from_environment({"AWA_API_TOKENS_FILE": str(file)})
    assert (f"chmod 600 {file}" in caplog.text) == warns


@pytest.mark.parametrize("short", ["", "admin"])
def test_short_token_is_refused_even_if_its_hash_is_listed(short: str) -> None:
    table = parse_tokens([f"deploy:admin:sha256:{hash_token(short).hex()}"])
    with pytest.raises(Unauthorized):
        table.find(short.ljust(20))
