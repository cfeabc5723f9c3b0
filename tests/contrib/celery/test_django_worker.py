"""The worker of a Django project that has no setting for Awa's database."""

import os
import subprocess
import sys

import psycopg
import pytest

from awa import ValidationError
from awa.apps.commands.worker import load_client
from tests.contrib.celery.conftest import WAIT_S
from tests.contrib.celery.shop import app
from tests.conventions.walk import ROOT

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("connections", ["direct", pytest.param("pool", marks=pytest.mark.long)])
def test_fix_ups_pickle_and_the_limit_of_tasks_per_process(idle, connections):
    sent = [app.send_task("inspect", [{n}], serializer="pickle", queue="mail") for n in range(3)]
    environment = {
        "AWA_DATABASE_URL": "",
        "SHOP_CONNECTIONS": connections,
        "SHOP_DATABASE_URL": idle.url,
        "DJANGO_SETTINGS_MODULE": "tests.contrib.celery.django_shop",
        "AWA_PROCESS_POOL_SIZE": "1",
    }
    with idle.worker(["mail"], "django_shop", **environment):
        results = [result.get(timeout=WAIT_S) for result in sent]
    assert [result[:3] for result in results] == [[f"{{{n}}}", True, True] for n in range(3)]
    assert results[0][3] == results[1][3] != results[2][3]


@pytest.mark.long
@pytest.mark.parametrize("connections", ["direct", "pool"])
def test_task_with_its_own_event_loop_recovers_from_a_lost_connection(idle, connections):
    statements = "SELECT pg_terminate_backend(pg_backend_pid())", "SELECT 1"
    environment = {
        "SHOP_CONNECTIONS": connections,
        "SHOP_DATABASE_URL": idle.url,
        "DJANGO_SETTINGS_MODULE": "tests.contrib.celery.django_shop",
        "AWA_PROCESS_POOL_SIZE": "1",
    }
    with idle.worker(["mail"], "django_shop", **environment):
        results = [
            app.send_task("query_on_own_loop", [statement], queue="mail").get(timeout=WAIT_S)
            for statement in statements
        ]
    assert results == ["lost", "done"]


@pytest.mark.long
@pytest.mark.parametrize(
    ("pool", "connections"), [("prefork", "direct"), ("threads", "direct"), ("", "pool")]
)
def test_task_after_a_failure_keeps_its_writes(idle, pool, connections):
    environment = {
        "SHOP_CONNECTIONS": connections,
        "SHOP_DATABASE_URL": idle.url,
        "SHOP_REUSING_POOL": pool,
        "DJANGO_SETTINGS_MODULE": "tests.contrib.celery.django_shop",
        "AWA_PROCESS_POOL_SIZE": "1",
    }
    with psycopg.connect(idle.url, autocommit=True) as conn:
        conn.execute("DROP TABLE IF EXISTS notes; CREATE TABLE notes (note text)")
        with idle.worker(["mail"], "django_shop", **environment):
            for what in ("cursor", "block", "statement"):
                with pytest.raises(ValueError, match=what):
                    app.send_task("leftovers", ["leave_and_fail", what], queue="mail").get(WAIT_S)
                app.send_task("leftovers", ["write"], queue="mail").get(WAIT_S)
        assert conn.execute("TABLE notes").fetchall() == [("written",)] * 3


@pytest.mark.long
def test_the_worker_names_djangos_migrate_which_creates_the_schema(empty_database_url):
    module = "tests.contrib.celery.django_shop"
    settings = {"SHOP_DATABASE_URL": empty_database_url, "DJANGO_SETTINGS_MODULE": module}
    where = {"cwd": ROOT, "env": {**os.environ, **settings}, "text": True}
    command = [sys.executable, "-m", "awa", "worker", "run", f"{module}:app"]
    with subprocess.Popen(command, stderr=subprocess.PIPE, **where) as worker:
        try:
            assert "manage.py migrate" in next(line for line in worker.stderr if "migrate" in line)
        finally:
            worker.terminate()
    subprocess.run([sys.executable, "-m", "django", "migrate"], check=True, **where)
    with psycopg.connect(empty_database_url) as conn:
        assert conn.execute("SELECT count(*) FROM awa.celery_jobs").fetchone() == (0,)


def test_the_name_of_a_project_gets_a_hint(tmp_path, monkeypatch):
    (tmp_path / "proj").mkdir()
    (tmp_path / "proj" / "celery.py").touch()
    monkeypatch.chdir(tmp_path)
    with pytest.raises(ValidationError) as caught:
        load_client("proj")
    assert "proj.celery:app" in caught.value.hint
