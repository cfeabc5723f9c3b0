"""The supervisor outlasts a start that hangs, and reports a crash just before its own end."""

import asyncio
import os
import signal
import sys

import pytest

import awa
from awa.apps.commands.worker import _activity
from awa.apps.supervisor.policy import Policy
from awa.apps.supervisor.supervisor import Supervisor
from awa.apps.worker.support.options import queue_options
from awa.core.db import run as statements
from awa.monitoring.diagnosing.crash_findings import about_crashes
from tests.apps.supervisor.supervised import steps_reached
from tests.fixtures.waiting import eventually

HANGS_ONCE = """
import json, os, signal, sys
if os.path.exists(sys.argv[1]):
    os.remove(sys.argv[1])
else:
    link = json.loads(os.environ["AWA_WORKER_PROCESS"])["socket_fd"]
    os.write(link, b'{"name": "started", "value": {}}\\n')
signal.pause()
"""


async def test_first_and_later_processes_that_hang_in_their_start_are_replaced(tmp_path, caplog):
    (marker := tmp_path / "hang").touch()
    command = (sys.executable, "-S", "-c", HANGS_ONCE, str(marker))
    supervisor = Supervisor(command, 1, Policy(start_max_s=0.1, backoff_s=0.0))
    try:
        await asyncio.wait_for(supervisor.start(), 60)
        (first,) = supervisor.processes
        marker.touch()
        first.terminate()
        await eventually(lambda: any(each.is_working for each in supervisor.processes - {first}))
    finally:
        await supervisor.stop()
    assert caplog.text.count("hasn't started within") >= 2


@pytest.mark.long
async def test_crash_of_the_only_process_is_reported_by_a_stop(run, database_url, monkeypatch):
    monkeypatch.setattr("awa.apps.supervisor.supervisor.LAST_REPORT_S", 120.0)
    supervisor = await run(Policy())
    async with awa.AsyncClient(database_url) as client:
        await client.insert({}, kind="wait")
        os.kill(*await steps_reached("begun"), signal.SIGKILL)
        await supervisor.stop()
        (event,) = await client.list_events(action="worker")
    assert (event["action"], supervisor.processes) == ("worker.crashed", set())
    assert "SIGKILL" in event["description"]


async def test_kinds_of_a_vanished_worker_are_named(world, client):
    await world.enqueue(1, kind="renderPDF")
    await world.claim()
    await world.conn.execute("UPDATE awa.runtimes SET state = 'dead', ended_at = now()")
    (event,) = await client.list_events(action="worker")
    limits = {"window_s": 600, "max_rows": 9}
    crashes = await statements.rows(world.conn, "monitoring/crashes", limits)
    (finding,) = about_crashes({"crashes": crashes, "crashing_kinds": [], "culprits": []})
    assert "renderPDF" in event["description"]
    assert "renderPDF" in finding.detail


def test_first_message_spells_queues_as_given():
    assert "on sendEU " in _activity(queue_options([("sendEU", 1)], None), None, ["worker"], None)
