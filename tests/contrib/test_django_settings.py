"""A project with its own manage.py, only function tasks, and no tasks framework."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from psycopg.conninfo import conninfo_to_dict

import awa

pytestmark = pytest.mark.slow

# Like django-configurations, it prepares what the settings need.
MANAGE = """
import os, sys
from django.core.management import execute_from_command_line

sys.modules["django_tasks"] = None
sys.prepared_for = sys.argv[1]
os.environ["DJANGO_SETTINGS_MODULE"] = "site_settings"
execute_from_command_line(sys.argv)
"""

SETTINGS = """
import sys

COMMAND = sys.prepared_for
INSTALLED_APPS = ["awa.contrib.django", "shop"]
DATABASES = {"default": {
    "ENGINE": "django.db.backends.postgresql",
    "NAME": %(dbname)r, "USER": %(user)r, "HOST": %(host)r, "PORT": %(port)r,
}}
"""

TASKS = """
import logging
from django.conf import settings
from awa.contrib.django.worker import client

@client.task
def failing() -> None:
    raise ValueError

@client.task
def in_thread() -> str:
    logging.getLogger("awa.worker").debug("a detail")
    return settings.COMMAND

@client.task(executor="process")
def in_process() -> str:
    return settings.COMMAND
"""

TESTS = """
from django.test import TransactionTestCase
from shop.tasks import client, in_thread

class Jobs(TransactionTestCase):
    def test_first(self):
        assert client.list_jobs_sync() == []
        in_thread.enqueue_sync()

    test_second = test_first
"""


@pytest.fixture
def manage(tmp_path, database_url):
    (tmp_path / "shop").mkdir()
    settings = SETTINGS % {"port": "", **conninfo_to_dict(database_url)}
    files = {"manage": MANAGE, "site_settings": settings, "shop/tasks": TASKS, "tests": TESTS}
    for name, text in files.items():
        (tmp_path / f"{name}.py").write_text(text)

    def run(*words):
        command, path = [sys.executable, "manage.py", *words], {"PATH": os.environ["PATH"]}
        ran = subprocess.run(
            command, cwd=tmp_path, env=path, capture_output=True, text=True, check=False
        )
        assert ran.returncode == 0, ran.stderr
        return ran.stderr

    return run


def test_every_process_of_the_worker_has_the_settings_of_its_command(
    manage, database_url, tmp_path
):
    with awa.Client(database_url) as client:
        jobs = [
            client.insert({}, kind=kind, max_attempts=1) for kind in ("in_thread", "in_process")
        ]
        failed = client.insert({}, kind="failing", max_attempts=1)
        log = manage("awa_worker", "--burst", "--roles=worker", "--skip-checks", "-v", "3")
        assert [client.result(job, 0) for job in jobs] == ["awa_worker"] * 2
    assert "a detail" in log
    assert f": {Path(sys.executable).name} {tmp_path}/manage.py awa job retry {failed.id}" in log


LIMITED = """
import pathlib, sys
runs = pathlib.Path("runs")
runs.write_text(runs.read_text() + "x" if runs.exists() else "x")
if len(runs.read_text()) > %d:
    %s
"""


@pytest.mark.parametrize(
    ("runs", "failure"),
    [
        pytest.param(1, "raise OSError('the port is taken')", id="worker"),
        pytest.param(1, "sys.exit('the port is taken')", id="exit", marks=pytest.mark.long),
        pytest.param(2, "sys.exit('the port is taken')", id="pool", marks=pytest.mark.long),
    ],
)
def test_process_starts_without_a_script_that_cannot_run_again(
    manage, tmp_path, database_url, runs, failure
):
    (tmp_path / "manage.py").write_text(LIMITED % (runs, failure) + MANAGE)
    settings = tmp_path / "site_settings.py"
    settings.write_text(settings.read_text().replace("sys.prepared_for", "'any'"))
    with awa.Client(database_url) as client:
        job = client.insert({}, kind="in_process", max_attempts=1)
        log = manage("awa_worker", "--burst", "--roles=worker", "--skip-checks")
        assert client.result(job, 0) == "any"
    assert log.count("the port is taken") == 1
    assert "Traceback" not in log


@pytest.mark.long
def test_jobs_are_removed_between_tests(manage):
    assert "Ran 2 tests" in manage("test", "tests", "--noinput")
