"""A deleted working directory is named, with the next step."""

import asyncio
import json
import subprocess
import sys

import pytest

from awa.apps.commands import script_launcher
from awa.apps.supervisor.policy import Policy
from awa.apps.supervisor.supervisor import Supervisor
from tests.fixtures.waiting import eventually

ADVICE = "the working directory has been deleted"
WORKER = [sys.executable, "-P", "-m", "awa", "worker", "run", "shop:client"]
SCRIPT = [sys.executable, script_launcher.__file__, json.dumps([None, WORKER, "X"]), "manage.py"]
MODULE = """
import os, tempfile
import awa

client = awa.AsyncClient()
os.chdir(release := tempfile.mkdtemp())
os.rmdir(release)
os.remove(__file__)

@client.task(kind="compute", executor="process")
def compute():
    pass
"""


@pytest.fixture
def release(tmp_path, monkeypatch, database_url):
    monkeypatch.setenv("AWA_DATABASE_URL", database_url)
    (folder := tmp_path / "release").mkdir()
    monkeypatch.chdir(folder)
    folder.rmdir()
    return folder


@pytest.mark.parametrize("command", [WORKER, SCRIPT], ids=["command", "script"])
def test_worker_names_the_deleted_directory(release, command):
    ended = subprocess.run(command, capture_output=True, text=True, check=False)
    assert ended.returncode == 1
    assert ADVICE in ended.stderr
    assert "start the command again" in ended.stderr


def test_process_of_the_pool_names_it_in_the_error_of_its_job(awa, start, rows, tmp_path):
    (tmp_path / "shop.py").write_text(MODULE)
    awa("enqueue", "--kind", "compute", "--max-attempts", "1")
    start("worker", "run", "shop:client", "--burst", "--roles", "worker").end(failures=True)
    assert ADVICE in rows("SELECT errors::text FROM awa.jobs")[0][0]


async def test_supervisor_names_it_and_keeps_trying_if_python_was_deleted_too(release, caplog):
    supervisor = Supervisor([str(release / "python")], 1, Policy(backoff_s=0.01))
    starting = asyncio.create_task(supervisor.start())
    await eventually(lambda: caplog.text.count(ADVICE) > 1)
    starting.cancel()
    await asyncio.wait([starting])
    await supervisor.stop()
