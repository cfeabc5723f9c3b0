"""Commands find the database URL. Passwords are never printed."""

import os
from pathlib import Path

import pytest

from awa.core.db.pool import connection_string
from awa.core.errors import DatabaseError, ValidationError
from awa.toolkit.cli.options import (
    URL_VARIABLES,
    Options,
    checked,
    find_url,
    warn_if_password_is_exposed,
    without_passwords,
)

URL = "postgresql://ann@db.example/app"


@pytest.fixture(autouse=True)
def nothing_around(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    for name in ("AWA_DATABASE_URL", "DATABASE_URL", "AWA_CONTEXT"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    monkeypatch.chdir(tmp_path)


def test_database_option_overrides_the_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("AWA_DATABASE_URL", "postgresql:///other")
    assert find_url(URL) == URL


def test_awa_database_url_overrides_database_url(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DATABASE_URL", "postgresql:///other")
    assert find_url(None) == "postgresql:///other"
    monkeypatch.setenv("AWA_DATABASE_URL", URL)
    assert find_url(None) == URL


def test_context_file_applies_to_subfolders(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / ".awa").mkdir()
    (tmp_path / ".awa" / "context.toml").write_text(f'database_url = "{URL}"\n')
    (tmp_path / "deep" / "er").mkdir(parents=True)
    monkeypatch.chdir(tmp_path / "deep" / "er")
    assert find_url(None) == URL


def test_context_file_of_another_user_in_a_shared_folder_is_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / ".awa" / "context.toml"
    path.parent.mkdir()
    path.write_text(f'database_url = "{URL}"\n')
    monkeypatch.chdir(tmp_path)
    tmp_path.chmod(0o1777)
    assert find_url(None) == URL
    if os.geteuid() == 0:
        os.chown(path.parent, 12345, -1)
    monkeypatch.setattr(os, "geteuid", lambda: os.getuid() + 1)
    with pytest.raises(ValidationError, match="belongs to another user"):
        find_url(None)
    tmp_path.chmod(0o755)
    assert find_url(None) == URL


def test_invalid_context_file_is_reported_with_its_path(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / "context.toml"
    path.write_text("database_url = \n")
    monkeypatch.setenv("AWA_CONTEXT", str(path))
    with pytest.raises(ValidationError, match=r"context\.toml"):
        find_url(None)


def test_missing_database_error_lists_all_ways_to_name_one() -> None:
    with pytest.raises(DatabaseError) as caught:
        find_url(None)
    assert caught.value.hint is not None
    for way in ("--database-url", "AWA_DATABASE_URL", "--embedded"):
        assert way in caught.value.hint


@pytest.mark.parametrize(
    "url", ["mysql://ann:s3cret@db/app", "postgresql://ann:s3cret@db:port/app?x", "s3cret"]
)
def test_invalid_url_is_rejected_without_being_printed(url: str) -> None:
    with pytest.raises(ValidationError) as caught:
        checked(url)
    assert "s3cret" not in str(caught.value)


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("postgresql://ann:s3cret@db/app", "postgresql://ann:***@db/app"),
        ("postgresql://ann:p@ss@w@db/app", "postgresql://ann:***@db/app"),
        ("postgresql://db/app?password=s3cret&x=1", "postgresql://db/app?password=***&x=1"),
        ("host=db password=s3cret user=ann", "host=db password=*** user=ann"),
        ("host=db password='s3 cret' user=ann", "host=db password=*** user=ann"),
        (URL, URL),
    ],
)
def test_passwords_in_urls_are_hidden(text: str, shown: str) -> None:
    assert without_passwords(f"could not reach {text} at all") == f"could not reach {shown} at all"


@pytest.mark.parametrize("user", ["ada:hunter2", "ada"])
def test_password_in_a_public_context_file_causes_a_warning(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, user: str
) -> None:
    file = tmp_path / "context.toml"
    file.write_text(f'database_url = "postgresql://{user}@db/shop"')
    file.chmod(0o644)
    monkeypatch.setenv("AWA_CONTEXT", str(file))
    for name in URL_VARIABLES:
        monkeypatch.delenv(name, raising=False)
    warn_if_password_is_exposed(Options())
    assert ("chmod 600" in caplog.text) == (":" in user)


def test_password_with_an_at_sign_is_not_taken_for_a_host() -> None:
    with pytest.raises(ValidationError) as refusal:
        connection_string("postgresql://ann:a@hunter2@db.example/app")
    assert "%40" in str(refusal.value.hint)
    assert "hunter2" not in str(refusal.value)
    assert connection_string("host=/home/ann@example/socket,@abstract")
