"""The Celery application `shop` on a database, with or without a worker."""

import asyncio
import os
import shutil
import signal
import subprocess
import sys
from contextlib import contextmanager, suppress

import psycopg
import pytest

from awa.contrib.celery import database
from tests.contrib.celery import shop
from tests.conventions.walk import ROOT
from tests.fixtures.commands import with_limits

WAIT_S = 120
# The time that an interrupted task gets for its `finally` blocks before it is killed.
CLEAN_UP_PATIENCE = {
    "awa.contrib.celery.handlers.KILL_AFTER_S": 60.0,
    "awa.contrib.celery.worker.INTERRUPT_GRACE_S": 60.0,
}


class Shop:
    """The database of the application."""

    def __init__(self, url):
        self.url = url
        self.rows("CREATE TABLE notes (text text)")

    def rows(self, statement, *params):
        with psycopg.connect(self.url, autocommit=True) as conn:
            cursor = conn.execute(statement, params)
            return cursor.fetchall() if cursor.description is not None else []

    def notes(self, start):
        rows = self.rows("SELECT text FROM notes WHERE starts_with(text, %s)", start)
        return sorted(text.removeprefix(start).strip() for (text,) in rows)

    def job(self, result, columns="state"):
        """Return columns of the only job of a task."""
        (row,) = self.rows(
            f"SELECT {columns} FROM awa.jobs WHERE metadata #>> '{{celery,id}}' = %s", result.id
        )
        return row if len(row) > 1 else row[0]

    @contextmanager
    def worker(self, queues=(), module="shop_worker", **environment):
        """Run a worker, and kill it with its processes at the end."""
        command = ["worker", "run", f"tests.contrib.celery.{module}:app"]
        command += [f"--queue={queue}" for queue in ("celery=2", *queues)]
        with subprocess.Popen(
            [sys.executable, "-m", "awa", *command],
            cwd=ROOT,
            env={**os.environ, **with_limits(), "AWA_DATABASE_URL": self.url, **environment},
            stdout=subprocess.PIPE,
            start_new_session=True,
        ) as process:
            try:
                assert b"Working on celery" in process.stdout.readline()
                yield process
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)


@contextmanager
def started(command, **environment):
    """Run a module as a program, and kill it with its processes at the end."""
    environment |= with_limits(CLEAN_UP_PATIENCE)
    where = {"cwd": ROOT, "env": os.environ | environment, "start_new_session": True}
    with subprocess.Popen([sys.executable, "-m", *command], **where) as process:
        try:
            yield process
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


@pytest.fixture
def redis_url(tmp_path, reserved_port):
    """A Redis server of this test."""
    if not shutil.which("redis-server"):
        pytest.skip("needs redis-server")
    command = ["redis-server", "--bind", "127.0.0.1", "--port", str(reserved_port), "--save", ""]
    with subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.PIPE, text=True) as server:
        try:
            assert any("Ready to accept" in line for line in server.stdout)
            yield f"redis://127.0.0.1:{reserved_port}"
        finally:
            server.kill()


@contextmanager
def _published_to(url, monkeypatch):
    monkeypatch.setenv("AWA_DATABASE_URL", url)
    shop.app.set_current()
    try:
        yield
    finally:
        while database._databases:
            asyncio.run(database._databases.popitem()[1].connector.close())


@pytest.fixture
def idle(database_url, monkeypatch):
    """A database of this test, without a worker."""
    with _published_to(database_url, monkeypatch):
        yield Shop(database_url)


@pytest.fixture(scope="module")
def shared(databases):
    with databases.migrated() as url:
        made = Shop(url)
        with made.worker(SHOP_SIGNALS="1", AWA_CANCEL_GRACE_S="60"):
            yield made


@pytest.fixture
def working(shared, monkeypatch):
    """A database with a worker for the queue `celery`, which the tests of a module share."""
    with _published_to(shared.url, monkeypatch):
        yield shared
