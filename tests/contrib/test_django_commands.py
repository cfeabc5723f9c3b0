"""`manage.py migrate` creates the schema, and `manage.py awa_worker` runs tasks."""

import re
import subprocess
import sys
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import psycopg
import pytest
from django.apps import apps
from django.core.management import CommandError, call_command
from django.db.models.signals import pre_migrate
from psycopg.conninfo import conninfo_to_dict

import awa
from awa.contrib.django.clients import connection_string
from awa.testing import assert_enqueued_sync
from tests.contrib import django_site
from tests.contrib.django_commands import environment, manage

SETTINGS = """
SECRET_KEY = "not secret"
INSTALLED_APPS = ["awa.contrib.django"]
SILENCED_SYSTEM_CHECKS = ["awa.W001", "awa.W002"]  # other tests need these packages
DATABASES = {"default": {
    "ENGINE": "django.db.backends.postgresql", "NAME": %(dbname)r, "USER": %(user)r, "HOST": %(host)r, "PORT": %(port)r,
}}
TASKS = {"default": {"BACKEND": "awa.contrib.django.backend.AwaBackend", "QUEUES": ["default", "email"]}}
"""

JOBS = """
from awa.contrib.django.library import NAME
import importlib

@importlib.import_module(NAME).task
def hello(name):
    print("hello", name, flush=True)
"""

ENQUEUE = "import site_jobs; print(site_jobs.hello.enqueue('ada').status)"


@pytest.fixture
def project(tmp_path: Path, empty_database_url: str) -> Path:
    """A Django project in a folder, with an empty database."""
    given = {"port": "", **conninfo_to_dict(empty_database_url)}
    (tmp_path / "site_settings.py").write_text(SETTINGS % given)
    (tmp_path / "site_jobs.py").write_text(JOBS)
    return tmp_path


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.parametrize("worker", ["manage", "awa"])
def test_project_can_migrate_enqueue_and_run_tasks(project: Path, worker: str) -> None:
    assert "Awa: migrated" in manage(project, "migrate")
    assert "Awa" not in manage(project, "migrate")
    assert manage(project, "check").startswith("System check identified no issues")
    assert "READY" in manage(project, "shell", "-c", ENQUEUE)
    commands = {
        "manage": ["-m", "django", "awa_worker", "--health-port=0", "--max-workers=3"],
        "awa": [
            "-m",
            "awa",
            "worker",
            "run",
            "awa.contrib.django.worker:client",
            "--queue",
            "default",
        ],
    }
    with subprocess.Popen(
        [sys.executable, *commands[worker]],
        cwd=project,
        env=environment(),
        stdout=subprocess.PIPE,
        text=True,
    ) as process:
        assert process.stdout is not None
        seen = []
        for line in process.stdout:
            seen.append(line.strip())
            if line.strip() == "hello ada":
                process.terminate()
    assert process.returncode == 0, seen
    assert "hello ada" in seen
    assert any("default" in line for line in seen)
    assert worker == "awa" or any("email" in line and "3 together" in line for line in seen)
    assert "Stopped" in seen[-1]


@pytest.mark.long
def test_worker_finds_its_tasks_by_path_in_all_queues(
    project: Path, empty_database_url: str
) -> None:
    manage(project, "migrate")
    manage(project, "shell", "-c", ENQUEUE)
    with awa.Client(empty_database_url) as client:
        (job,) = client.list_jobs()
        client.move_job(job, "slow")
        other = client.insert({}, kind="billing.tasks.charge", queue="theirs")

        options = "--all-queues-slots=2", "--except-queue=sms", "--except-queue=x-*", "--burst"
        printed = manage(project, "awa_worker", "--all-queues", *options)

        assert "all other queues except sms, x-* (2 at a time)" in printed
        assert "hello ada" in printed
        assert not client.get_job(other).errors


TESTS = """
from django.test import TransactionTestCase
import awa
from awa.contrib.django.clients import connection_string

class Jobs(TransactionTestCase):
    def test_first(self):
        with awa.Client(connection_string("default")) as client:
            assert client.list_jobs() == []
            client.cancel(client.insert({}, kind="mail").id)

    test_second = test_first
"""


@pytest.mark.long
def test_jobs_are_removed_between_tests_but_not_by_flush(
    project: Path, empty_database_url: str
) -> None:
    (project / "site_tests.py").write_text(TESTS)
    manage(project, "test", "site_tests", "--noinput")
    manage(project, "migrate")
    manage(project, "shell", "-c", ENQUEUE)
    manage(project, "flush", "--noinput")
    with awa.Client(empty_database_url) as client:
        assert len(client.list_jobs()) == 1


def test_worker_reports_invalid_options(
    django_db: Any, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PYTHONPATH", "")  # restores what the command changes
    for option in "--queue=email=many", "--roles=cook", "--processes=0":
        with pytest.raises(SystemExit, match="2"):
            call_command("awa_worker", option)
        assert option.partition("=")[0] in capsys.readouterr().err
    with pytest.raises(CommandError, match="'other'"):
        call_command("awa_worker", "--database", "other")


def test_client_uses_the_connection_settings_of_django(
    database_url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    with django_site.on_database(database_url) as connection:
        options: dict[str, Any] = {"assume_role": "pg_monitor", "pool": True, "connect_timeout": 7}
        monkeypatch.setitem(connection.settings_dict, "OPTIONS", options)
        text = connection_string("default")
    given = conninfo_to_dict(text)
    assert given["connect_timeout"] == "7"
    with psycopg.connect(text) as conn:
        found = conn.execute("SELECT current_user, current_database()").fetchone()
    assert found is not None
    assert found[0] == "pg_monitor"
    assert f"/{found[1]}?" in database_url


def test_migrate_reports_the_schema_and_creates_it_before_data_migrations(
    empty_database_url, capsys
):
    def enqueue(**_):
        awa.bridge.insert_job_sync(connection, {}, kind="reindex")

    migrate = partial(call_command, "migrate", "contenttypes", "zero")  # nothing of Django's own
    with django_site.on_database(empty_database_url) as connection:
        with pytest.raises(SystemExit, match="1"):
            migrate("--check", "--plan")
        assert "awa.0001_common" in capsys.readouterr().out
        pre_migrate.connect(enqueue, sender=apps.get_app_config("contenttypes"))
        try:
            migrate()
        finally:
            pre_migrate.disconnect(enqueue, sender=apps.get_app_config("contenttypes"))
        assert_enqueued_sync(connection, "reindex", count=1)
        migrate("--check")


def test_awa_commands_use_the_database_of_the_project(jobs, capsys, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", "")  # restores what the command changes
    jobs.add.enqueue(1)
    call_command("awa", "job", "list", "--json", "--settings", "any", "-queue:email")
    assert jobs.add.module_path in capsys.readouterr().out
    with pytest.raises(SystemExit):
        call_command("awa", "job", "show", "404404")
    with pytest.raises(CommandError, match="'other'"):
        call_command("awa", "job", "list", "--database", "other")


def test_hints_suggest_commands_of_manage_py(jobs, capsys, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", "")  # restores what the command changes
    jobs.add.enqueue(1)
    for words in (
        ["doctor"],
        ["job", "list", "--wrong"],
        ["bulk", "cancel", "queue:default", "--yes"],
    ):
        with suppress(SystemExit):
            call_command("awa", *words)
        printed = "".join(capsys.readouterr())
        assert "manage.py awa" in printed
        assert "--database-url" not in printed
        assert not re.search(r"(?<!manage\.py )\bawa (job|bulk|worker)", printed)
