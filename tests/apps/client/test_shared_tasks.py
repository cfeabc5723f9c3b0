"""Tasks of packages that have no client, and the discovery of `tasks.py`."""

import sys
from importlib import import_module

import pytest

import awa
from awa import testing
from awa.apps.client.discovery import SHARED

TASKS = """
import os, awa

@awa.shared_task(queue="mail", aliases=["old"])
def send(to: str) -> str:
    return to

@awa.shared_task(executor="process", max_attempts=7)
def pid() -> int:
    return os.getpid()
"""


@pytest.fixture(autouse=True)
def _packages(tmp_path, monkeypatch):
    files = {"mailer/tasks": TASKS, "bare/models": "", "broken/tasks": "import not_installed"}
    for name, text in files.items():
        (path := tmp_path / f"{name}.py").parent.mkdir()
        path.write_text(text)
    monkeypatch.syspath_prepend(tmp_path)
    find_client = SHARED.find_client
    SHARED.__init__()
    yield
    SHARED.__init__()
    SHARED.find_client = find_client
    for name in [name for name in sys.modules if name.startswith(("mailer", "bare", "broken"))]:
        del sys.modules[name]


async def test_discovered_tasks_run_with_the_clients_defaults(database_url):
    async with awa.AsyncClient(database_url, max_attempts=2) as client:
        client.autodiscover_tasks(["bare", "mailer"])
        tasks = sys.modules["mailer.tasks"]
        sent, forked = await tasks.send.enqueue("ada"), await tasks.pid.enqueue()
        assert (sent.kind, sent.max_attempts, forked.max_attempts) == ("mailer.tasks.send", 2, 7)
        await client.start(client.tasks.queues(), roles=["worker"])
        assert await client.result(sent) == "ada"
        assert await client.result(forked) > 0


async def test_task_needs_a_client_or_a_connection(database_url, conn):
    send = import_module("mailer.tasks").send
    later = send.options(priority=1)
    with pytest.raises(awa.Conflict, match="no client yet"):
        await send.enqueue("nobody")
    await send.options(connection=conn).enqueue("ada")
    app = awa.AsyncClient(max_attempts=3)
    app.autodiscover_tasks()
    async with testing.copy_client(app, database_url) as client:
        assert (await later.enqueue("bo")).max_attempts == 3
        assert [ran.returned for ran in await testing.drain(client)] == ["bo", "ada"]


def test_mistakes_are_named():
    client = awa.AsyncClient()
    with pytest.raises(awa.ValidationError, match="no package 'mailr'"):
        client.autodiscover_tasks(["mailr"])
    with pytest.raises(awa.ValidationError, match="expected a list"):
        client.autodiscover_tasks("mailer")
    with pytest.raises(ModuleNotFoundError, match="not_installed"):
        client.autodiscover_tasks(["broken"])
    client.task(lambda: None, kind="old")
    with pytest.raises(awa.Conflict, match="'old' already has a handler"):
        client.autodiscover_tasks(["mailer"])
