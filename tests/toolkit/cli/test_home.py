"""A missing or unreadable home folder stops no command that can do without it."""

import errno
import os
import pwd
from pathlib import Path

import pytest
from psycopg.conninfo import conninfo_to_dict

from awa.core.db.pool import NO_CERTIFICATE, connection_string
from awa.core.errors import AwaError
from awa.core.fleet.config import configured_databases, context_file
from awa.embedded.postgres import start_server
from awa.toolkit.cli.options import URL_VARIABLES, find_url
from awa.toolkit.cli.session import embedded_data_dir

URL = "postgresql://ann@db.example/app"
VARIABLES = ("AWA_CONTEXT", "AWA_DATA_DIR", "XDG_DATA_HOME", "PGSSLCERT", "PGSERVICE")


@pytest.fixture(autouse=True)
def home(monkeypatch, tmp_path):
    for name in (*URL_VARIABLES, *VARIABLES):
        monkeypatch.delenv(name, raising=False)
    (tmp_path / "home").mkdir()
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    monkeypatch.chdir(tmp_path)
    return tmp_path / "home"


@pytest.fixture
def lock(monkeypatch):
    """Deny access to the contents of a folder, which `chmod` can't do for root."""

    def denying(function, folder):
        def call(path, *args, **options):
            if str(path).startswith(f"{folder}/"):
                raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), str(path))
            return function(path, *args, **options)

        return call

    def lock(folder):
        monkeypatch.setattr(os, "stat", denying(os.stat, folder))
        monkeypatch.setattr(os, "mkdir", denying(os.mkdir, folder))

    return lock


@pytest.fixture(params=["unknown", "locked"])
def unusable_home(request, monkeypatch, home, lock):
    if request.param == "locked":
        lock(home)
    else:
        monkeypatch.delenv("HOME")
        monkeypatch.setattr(pwd, "getpwuid", {}.__getitem__)


@pytest.mark.usefixtures("unusable_home")
def test_unusable_home_has_no_context_file_and_hides_no_other():
    assert configured_databases() is None
    Path(".awa").mkdir()
    Path(".awa/context.toml").write_text(f'database_url = "{URL}"')
    assert find_url(None) == URL


def test_locked_or_deleted_current_folder_has_no_context_file(monkeypatch, home, lock):
    monkeypatch.chdir(home)
    lock(home)
    assert context_file() is None
    home.rmdir()
    assert context_file() is None


def test_locked_context_folder_is_not_skipped(tmp_path, lock):
    (tmp_path / ".awa").mkdir()
    lock(tmp_path / ".awa")
    with pytest.raises(AwaError, match=r"\.awa/context\.toml"):
        configured_databases()


@pytest.mark.usefixtures("unusable_home")
def test_embedded_server_without_a_home_asks_for_a_data_folder(monkeypatch):
    monkeypatch.setattr(os, "geteuid", lambda: 54321)
    with pytest.raises(AwaError) as raised:
        start_server(embedded_data_dir())
    assert "AWA_DATA_DIR" in raised.value.hint


def test_only_the_default_certificate_in_a_locked_home_is_skipped(monkeypatch, home, lock):
    def certificate(url):
        return conninfo_to_dict(connection_string(url)).get("sslcert")

    assert certificate(URL) is None
    lock(home)
    assert certificate(URL) == NO_CERTIFICATE
    assert certificate(f"{URL}?sslcert=own.crt") == "own.crt"
    assert certificate(f"{URL}?service=shop") is None
    monkeypatch.setenv("PGSSLCERT", "own.crt")
    assert certificate(URL) is None
