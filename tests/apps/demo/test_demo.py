"""Run the demo and `awa dev` with real processes, including a killed worker."""

import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import httpx
import orjson
import psutil
import psycopg
import pytest

from awa.apps.commands.demo import _usable_port
from awa.embedded.folder import DataFolder
from awa.embedded.process import shut_down
from awa.embedded.temporary import memory_base, temporary_base
from tests.fixtures.processes import is_alive
from tests.fixtures.waiting import until

TIMEOUT_S = 240


@contextmanager
def program(*arguments: str, **environment: str) -> Iterator[subprocess.Popen[str]]:
    kept = {name: value for name, value in os.environ.items() if not name.startswith("AWA_")}
    with subprocess.Popen(
        [sys.executable, "-m", "awa", *arguments],
        env={**kept, **environment},
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    ) as process:
        try:
            yield process
        finally:
            process.kill()


def lines(process: subprocess.Popen[str]) -> Iterator[dict[str, Any]]:
    assert process.stdout is not None
    for line in process.stdout:
        yield orjson.loads(line)


@pytest.mark.slow
def test_demo_runs_and_its_totals_agree() -> None:
    with program("--json", "demo", "--rounds", "4") as process:
        events = list(lines(process))
        assert process.wait(TIMEOUT_S) == 0
    (end,) = [line for line in events if "checks" in line]
    figures = {(row["name"], row["words"]): row["count"] for row in end["figures"]}
    counts = {name: count for (name, _), count in figures.items()}
    assert counts["enqueued"] == 1_020
    assert counts["completed"] + counts["failed"] == 1_020
    assert counts["failed"] == 1
    assert counts["moved"] >= counts["restored"] > 0
    assert counts["rescued"] > 0
    assert [check["check"] for check in end["checks"] if not check["ok"]] == []
    operations = [line["operation"] for line in events if "operation" in line]
    assert [(row["op_kind"], row["hold_jobs"]) for row in operations] == [
        ("move_queue", True),
        ("undo", False),
    ]


@pytest.mark.long
@pytest.mark.slow
def test_demo_is_short_and_ends_with_the_next_step() -> None:
    with program("demo", "--rounds", "4") as process:
        out, err = process.communicate(timeout=TIMEOUT_S)
    assert (process.returncode, err) == (0, "")
    story = [line for line in out.splitlines() if " of " not in line or "/s" not in line]
    assert len(story) <= 60  # without progress; a terminal of 80 columns wraps some more
    assert " \n" not in out
    assert story[-1].endswith("run: awa dev")


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_interrupted_demo_stops_the_server_and_its_processes(number: signal.Signals) -> None:
    with program("--json", "demo", "--rounds", "4") as process:
        pids = []
        for line in lines(process):
            message = line.get("message", "")
            if "as process" in message:
                pids.append(int(message.rstrip(".").rsplit(" ", 1)[1]))
            if message.startswith("Maintenance"):
                words = message.rstrip(".").replace(",", "").split()
                pids += [int(word) for word in words if word.isdecimal()]
                break
        process.send_signal(number)
        _, err = process.communicate(timeout=TIMEOUT_S)
        assert process.returncode == 130
    assert "stopped" in orjson.loads(err)["error"]["message"]
    assert len(pids) == 3
    assert [pid for pid in pids if is_alive(pid)] == []


@pytest.mark.parametrize(
    "on_ctrl_c", [signal.default_int_handler, signal.SIG_IGN], ids=["handled", "ignored"]
)
def test_sigterm_stops_the_embedded_server(place: Path, on_ctrl_c) -> None:
    """A shell without job control starts background programs with Ctrl-C ignored."""
    with ExitStack() as stack:
        stack.callback(signal.signal, signal.SIGINT, signal.signal(signal.SIGINT, on_ctrl_c))
        dev = program("--json", "dev", "--no-api", AWA_DATA_DIR=str(place / "dev"))
        process = stack.enter_context(dev)
        with psycopg.connect(next(lines(process))["url"]) as conn:
            server_pid = psutil.Process(conn.info.backend_pid).ppid()
        process.send_signal(signal.SIGTERM)
        process.communicate(timeout=TIMEOUT_S)
    assert (process.returncode, is_alive(server_pid)) == (130, False)


@pytest.mark.long
@pytest.mark.slow
def test_dev_runs_until_interrupted_and_keeps_its_data(place: Path) -> None:
    settings = {"AWA_DATA_DIR": str(place / "dev")}
    with program("--json", "dev", "--no-api", **settings) as process:
        running = next(lines(process))
        assert running["seeded"] == running["stuck"] == 600
        _wait_for_completed(running["url"])
        process.send_signal(signal.SIGINT)
        _, err = process.communicate(timeout=TIMEOUT_S)
    assert process.returncode == 130
    assert "kept" in orjson.loads(err)["error"]["message"]
    assert not is_alive(running["worker_pid"])
    with program("--json", "--embedded", "queue", "list", **settings) as process:
        (listed,) = lines(process)
    assert {row["queue"] for row in listed["items"]} == {"webhooks", "newsleter", "newsletter"}


@pytest.mark.long
@pytest.mark.slow
def test_dev_console_shows_example_data(place: Path, reserved_port: int) -> None:
    settings = {"AWA_DATA_DIR": str(place / "dev")}
    with program("--json", "dev", f"--port={reserved_port}", **settings) as process:
        running = next(lines(process))
        page = httpx.get(f"{running['login_url']}&next=/queues", follow_redirects=True, timeout=60)
        assert page.status_code == 200
        assert "/queues/webhooks" in page.text
        assert "/queues/newsleter" in page.text
        _try_a_schedule(running["api"], running["token"])
        process.send_signal(signal.SIGINT)
        process.communicate(timeout=TIMEOUT_S)
    assert process.returncode == 130


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.parametrize("number", [signal.SIGHUP, signal.SIGKILL], ids=["hangup", "kill"])
def test_worker_ends_with_dev_and_a_hangup_also_stops_the_server(place: Path, number) -> None:
    with ExitStack() as stack:
        stack.callback(signal.signal, signal.SIGHUP, signal.signal(signal.SIGHUP, signal.SIG_DFL))
        dev = program(
            "--json", "dev", "--no-api", AWA_DATA_DIR=str(place / "dev"), TMPDIR=str(place)
        )
        process = stack.enter_context(dev)
        running = next(lines(process))
        process.send_signal(number)
        process.communicate(timeout=TIMEOUT_S)
    until(lambda: not is_alive(running["worker_pid"]))
    assert (place / "dev/pgdata/postmaster.pid").exists() == (number == signal.SIGKILL)


def test_taken_port_is_replaced_only_if_it_is_the_default() -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
        assert _usable_port(port, is_default=True) == 0
        with program("dev", f"--port={port}") as process:
            _, err = process.communicate(timeout=TIMEOUT_S)
    assert process.returncode == 1
    assert "another --port" in err


@pytest.fixture
def place() -> Iterator[Path]:
    """An empty folder that the embedded server's user can access."""
    path = Path(tempfile.mkdtemp(prefix="awa-test-", dir=memory_base() or temporary_base()))
    path.chmod(0o755)
    yield path
    for found in path.rglob("pgdata"):
        shut_down(DataFolder(found.parent), "immediate", 20)
    shutil.rmtree(path)


def _wait_for_completed(url: str) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    with psycopg.connect(url, autocommit=True) as conn:
        while not conn.execute("SELECT 1 FROM awa.attempt_closures").fetchone():
            assert time.monotonic() < deadline, "no job was completed"
            time.sleep(0.1)


def _try_a_schedule(api: str, token: str) -> None:
    """Trigger a schedule that the worker has declared, and wait for its job."""
    deadline = time.monotonic() + TIMEOUT_S
    with httpx.Client(
        base_url=api, headers={"Authorization": f"Bearer {token}"}, timeout=60
    ) as asking:
        _fire_and_wait(asking, deadline)


def _fire_and_wait(asking: httpx.Client, deadline: float) -> None:
    while len(asking.get("/api/cron").json()["items"]) < 2:
        assert time.monotonic() < deadline, "no schedule was declared"
        time.sleep(0.1)
    fired = asking.post("/api/cron/backlog-on-workdays/trigger")
    assert fired.status_code == 200, fired.text
    while True:
        job = asking.get(f"/api/jobs/{fired.json()['job_id']}").json()
        if job["state"] == "completed":
            break
        assert time.monotonic() < deadline, job
        time.sleep(0.1)
    assert job["args"] == {"for": "the morning mail"}
