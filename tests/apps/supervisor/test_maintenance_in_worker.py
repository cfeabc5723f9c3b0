"""The maintenance process can't start, so a running worker process takes over its role."""

from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

import awa as library
from tests.apps.supervisor.supervised import MODULE, WAIT_S
from tests.fixtures.two_databases import TwoDatabases
from tests.fixtures.waiting import until

pytestmark = pytest.mark.slow

# The first process opens a port. The second one fails on it when the test creates the file "fail".
WITH_PORT = """
import socket, time
if os.path.exists("imported"):
    while not os.path.exists("fail"):
        time.sleep(0.01)
open("imported", "w").close()
server = socket.create_server(("127.0.0.1", {port}))
"""
# The second import waits until the third one has begun, and the third one for the file "start".
IN_TURNS = """
import socket, time
if not os.path.exists("imported"):
    open("imported", "w").close()
elif not os.path.exists("second"):
    open("second", "w").close()
    while not os.path.exists("third"):
        time.sleep(0.01)
    {second}
else:
    open("third", "w").close()
    while not os.path.exists("start"):
        time.sleep(0.01)
{each}
"""
LEADERS = """SELECT r.pid, r.roles, r.max_connections
               FROM awa.runtimes r JOIN awa.leases l ON l.holder = r.id"""
BOTH = ["maintenance", "worker"]
RUN = ("worker", "run", "shop:client", "--queue=default=2")


@pytest.mark.parametrize(
    ("budget", "connections"), [(0, 15), pytest.param(4, 2, marks=pytest.mark.long)]
)
def test_worker_with_a_port_takes_over_maintenance_and_keeps_its_running_job(
    database_url, start, rows, reserved_port, tmp_path, *, budget, connections
):
    (tmp_path / "shop.py").write_text(MODULE + WITH_PORT.format(port=reserved_port))
    with library.Client(database_url) as client:
        long = client.insert({}, kind="wait")
        program = start(*RUN, AWA_SHUTDOWN_TIMEOUT_S="0", AWA_MAX_CONNECTIONS=str(budget))
        pid = client.result(client.insert({"bytes": 0}, kind="leak"), timeout=WAIT_S)
        (tmp_path / "fail").touch()
        until(lambda: rows(LEADERS))
        assert rows(LEADERS) == [(pid, BOTH, connections)]
        soon = datetime.now(UTC) + timedelta(seconds=0.5)
        scheduled = client.insert({"bytes": 0}, kind="leak", run_at=soon)
        assert client.result(scheduled, timeout=WAIT_S) == pid
        (tmp_path / "go").touch()
        client.wait_job(long, timeout=WAIT_S)
    assert (tmp_path / "steps").read_text() == f"begun {pid}\ndone {pid}\n"
    program.process.terminate()
    assert program.end().code == 0


@pytest.mark.long
def test_successor_that_is_still_starting_takes_over_maintenance(
    database_url, start, rows, tmp_path
):
    code = IN_TURNS.format(second="raise RuntimeError('no maintenance process')", each="")
    (tmp_path / "shop.py").write_text(MODULE + code)
    program = start(*RUN, "--max-jobs-per-process=2")
    until((tmp_path / "second").exists)
    with library.Client(database_url) as client:
        client.insert_many([{"bytes": 0}] * 2, kind="leak")
        program.wait_for_log("no maintenance process")
        (tmp_path / "start").touch()
        pid = client.result(client.insert({"bytes": 0}, kind="leak"), timeout=WAIT_S)
    until(lambda: [row[:2] for row in rows(LEADERS)] == [(pid, BOTH)])


@pytest.mark.long
def test_maintenance_process_gives_up_the_port_that_it_got_between_two_worker_processes(
    database_url, start, rows, reserved_port, tmp_path
):
    listen = f"server = socket.create_server(('127.0.0.1', {reserved_port}))"
    (tmp_path / "shop.py").write_text(MODULE + IN_TURNS.format(second="", each=listen))
    start(*RUN, "--max-jobs-per-process=2", AWA_MAX_CONNECTIONS="4")
    until((tmp_path / "second").exists)
    with library.Client(database_url) as client:
        client.insert_many([{"bytes": 0}] * 2, kind="leak")
        until(lambda: [row[1] for row in rows(LEADERS)] == [["maintenance"]])
        (tmp_path / "start").touch()
        pid = client.result(client.insert({"bytes": 0}, kind="leak"), timeout=WAIT_S)
    until(lambda: [row[:2] for row in rows(LEADERS)] == [(pid, BOTH)])


@pytest.mark.long
def test_worker_of_a_fleet_also_maintains_a_database_that_responds_later(
    two: TwoDatabases, start, reserved_port: int, tmp_path: Path
) -> None:
    (tmp_path / "shop.py").write_text(MODULE + WITH_PORT.format(port=reserved_port))
    (tmp_path / "fail").touch()
    leaders = f"SELECT array_agg(pid) FROM ({LEADERS}) l WHERE 'maintenance' = ANY (roles)"
    with two.down("eu"):
        start(*RUN)
        until(lambda: two.value("us", leaders))
    until(lambda: two.value("eu", leaders) == two.value("us", leaders))
