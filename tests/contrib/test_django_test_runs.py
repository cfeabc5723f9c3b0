"""A project's tests don't reach its real databases through Awa's commands and processes."""

import os

import pytest
from django.core.management import CommandError, call_command
from django.db import transaction
from django.test import SimpleTestCase
from django.test.utils import setup_test_environment, teardown_test_environment
from psycopg.conninfo import conninfo_to_dict

import awa
from tests.contrib.django_commands import manage


@pytest.fixture
def under_test(django_db):
    """Set up the test environment, as Django's runner and pytest-django do."""
    setup_test_environment()
    yield
    teardown_test_environment()


@pytest.mark.parametrize(
    "command", ["awa_worker --burst", "awa worker --json run shop.tasks:client --burst"]
)
def test_worker_is_refused_and_the_transaction_survives(under_test, django_db, command):
    with transaction.atomic():
        with pytest.raises(CommandError, match="drain_sync"):
            call_command(*command.split())
        assert django_db.is_usable()


@pytest.fixture
def worker_settings(under_test, django_db, tmp_path, monkeypatch):
    """A function that gives new processes the test's database, and more lines of settings."""
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setenv("DJANGO_SETTINGS_MODULE", "site_settings")
    monkeypatch.setenv("PYTHONPATH", "")  # restores what the command changes

    def write(lines):
        (tmp_path / "site_settings.py").write_text(
            "INSTALLED_APPS = ['awa.contrib.django']\n"
            f"DATABASES = {{'default': {django_db.settings_dict!r}}}\n{lines}"
        )

    return write


@pytest.mark.slow
@pytest.mark.parametrize(
    ("alias", "change"),
    [
        ("default", {"NAME": "real"}),
        ("default", {"HOST": "/missing"}),
        ("default", {"OPTIONS": {"dbname": "real"}}),
        ("other", {"NAME": "real"}),
    ],
)
def test_worker_is_refused_if_an_alias_has_another_database(worker_settings, alias, change):
    worker_settings(f"DATABASES[{alias!r}] = DATABASES['default'] | {change!r}")
    with pytest.raises(CommandError, match=f"'{alias}'"):
        call_command("awa_worker", "--burst")


@pytest.mark.slow
def test_worker_runs_if_the_settings_name_the_test_database(
    worker_settings, tmp_path, database_url
):
    worker_settings(
        "INSTALLED_APPS.append('answers')\n"
        "DATABASES['scratch'] = {'ENGINE': 'django.db.backends.sqlite3', 'NAME': ':memory:'}"
    )
    (tmp_path / "answers").mkdir()
    (tmp_path / "answers/tasks.py").write_text(
        "import awa\n@awa.shared_task(kind='answer')\ndef answer() -> int: return 42"
    )
    with awa.Client(database_url) as client:
        job = client.insert({}, kind="answer")
        call_command("awa_worker", "--burst", "--roles=worker")
        assert client.result(job, 1) == 42


def test_command_needs_access_to_its_alias(under_test):
    class WithoutDatabase(SimpleTestCase): ...

    WithoutDatabase.setUpClass()
    try:
        call_command("awa", "queue", "--help")
        with pytest.raises(AssertionError, match="not allowed"):
            call_command("awa", "queue", "pause", "default")
    finally:
        WithoutDatabase.doClassCleanups()


def test_command_ignores_and_keeps_the_url_of_the_environment(
    under_test, empty_database_url, monkeypatch
):
    monkeypatch.setenv("AWA_DATABASE_URL", empty_database_url)
    call_command("awa", "job", "list")
    with pytest.raises(SystemExit):
        call_command("awa", "workflow", "check", "missing:client")
    assert os.environ["AWA_DATABASE_URL"] == empty_database_url


SETTINGS = """
INSTALLED_APPS = ["awa.contrib.django"]
real = {
    "ENGINE": "django.db.backends.postgresql",
    "NAME": %(dbname)r, "USER": %(user)r, "HOST": %(host)r, "PORT": %(port)r,
}
DATABASES = {"default": real, "replica": real | {"TEST": {"MIRROR": "default"}}}
"""

TESTS = """
from django.db import connections
from django.test import TransactionTestCase
from awa.contrib.django.worker import client

@client.task(executor="process", max_attempts=1)
def names() -> list[str]:
    return [each.cursor().connection.info.dbname for each in connections.all()]

class Pool(TransactionTestCase):
    async def test_names(self):
        async with client:
            await client.start(["default"], roles=["worker"])
            print("names:", *await client.result(await names.enqueue(), 120))
"""


@pytest.mark.long
@pytest.mark.slow
def test_process_pool_uses_the_test_database_of_every_alias(tmp_path, database_url):
    given = {"port": "", **conninfo_to_dict(database_url)}
    (tmp_path / "site_settings.py").write_text(SETTINGS % given)
    (tmp_path / "site_tests.py").write_text(TESTS)
    with awa.Client(database_url) as real:
        job = real.insert({}, kind="names")
        printed = manage(tmp_path, "test", "site_tests", "--noinput")
        assert real.get_job(job.id).state == "available"
    assert "names: test_{dbname} test_{dbname}".format(**given) in printed


FLUSHES = """
from django.core.mail.backends.locmem import EmailBackend
from django.core.management import call_command
from django.test import TransactionTestCase
from django.test.utils import setup_test_environment, teardown_test_environment
from awa.contrib.django.worker import client

EmailBackend()
call_command("flush", interactive=False)
print("after a mail:", len(client.list_jobs_sync()))

setup_test_environment()
call_command("flush", interactive=False)
teardown_test_environment()
print("in a shell:", len(client.list_jobs_sync()))

class WithoutRunner(TransactionTestCase):
    def runTest(self): ...

WithoutRunner().debug()
print("after a test:", len(client.list_jobs_sync()))
"""

OWN_RUNNER = """
from django.core.management import call_command
from django.db import connection, connections
from django.test.utils import setup_databases, teardown_databases

def count_after_flush():
    connection.cursor().execute("SELECT awa.enqueue(kind => 'report', args => '{}')")
    call_command("flush", interactive=False)
    return connection.cursor().execute("SELECT count(*) FROM awa.jobs").fetchone()[0]

databases = setup_databases(0, False, parallel=2)
print("test:", count_after_flush())
name = connection.settings_dict["NAME"]
connection.creation.setup_worker_connection(1)
print("clone:", count_after_flush())
connection.settings_dict["NAME"] = name
connections.close_all()
teardown_databases(databases, 0, parallel=2)
print("real:", count_after_flush())
"""


@pytest.mark.slow
def test_flush_empties_test_databases_under_any_runner(tmp_path, database_url):
    given = {"port": "", **conninfo_to_dict(database_url)}
    (tmp_path / "site_settings.py").write_text(SETTINGS % given)
    printed = manage(tmp_path, "shell", "-c", OWN_RUNNER)
    assert printed.splitlines()[-3:] == ["test: 0", "clone: 0", "real: 1"]


@pytest.mark.slow
def test_flush_removes_jobs_only_while_a_test_is_running(tmp_path, database_url):
    given = {"port": "", **conninfo_to_dict(database_url)}
    (tmp_path / "site_settings.py").write_text(SETTINGS % given)
    with awa.Client(database_url) as client:
        client.insert({}, kind="report")
    printed = manage(tmp_path, "shell", "-c", FLUSHES)
    assert printed.splitlines()[-3:] == ["after a mail: 1", "in a shell: 1", "after a test: 0"]


def test_flush_in_pytest_empties_a_database_that_the_suite_has_set_up(
    django_db, database_url, monkeypatch
):
    monkeypatch.setattr("django.core.mail.outbox", [], raising=False)  # as pytest-django does
    with awa.Client(database_url) as client:
        client.insert({}, kind="report")
        with monkeypatch.context() as outside_of_tests:
            outside_of_tests.delenv("PYTEST_CURRENT_TEST")
            call_command("flush", interactive=False)
        assert len(client.list_jobs()) == 1
        call_command("flush", interactive=False)
        assert client.list_jobs() == []
