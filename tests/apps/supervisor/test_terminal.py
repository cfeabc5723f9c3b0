"""Under a shell with job control, `awa worker run` behaves like a single program."""

import json
import os
import pty
import signal
import subprocess
import sys
from contextlib import suppress

import pytest

import awa
from tests.apps.supervisor.states import is_running, is_stopped
from tests.fixtures.commands import TIMEOUT_S, with_limits
from tests.fixtures.waiting import until

MODULE = """
import json, os, pathlib, subprocess, sys, awa
client = awa.AsyncClient()

@client.task
def read() -> list[str]:
    by_program = subprocess.run(["head", "-n1"], stdout=subprocess.PIPE, text=True).stdout
    return [by_program, sys.stdin.readline()]

@client.task
def debug() -> list[int]:
    seen = []
    breakpoint()
    return seen

def convert(name: str) -> None:
    program = subprocess.Popen(["sleep", "600"])
    pathlib.Path(f"{name}.new").write_text(json.dumps([os.getpid(), program.pid]))
    os.rename(f"{name}.new", name)
    program.wait()

client.task(convert, kind="thread")
client.task(convert, kind="process", executor="process")
"""
# Takes the terminal, and runs a command as a job, as a shell does.
SHELL = """
import fcntl, os, signal, subprocess, sys, termios
fcntl.ioctl(0, termios.TIOCSCTTY, 0)
signal.signal(signal.SIGTSTP, signal.SIG_DFL)
job = subprocess.Popen(sys.argv[2:], process_group=0, stdout=subprocess.DEVNULL)
if sys.argv[1] == "foreground":
    os.tcsetpgrp(0, job.pid)
print(job.pid, flush=True)
job.wait()
"""


@pytest.fixture
def client(database_url):
    with awa.Client(database_url) as client:
        yield client


@pytest.fixture
def shell(no_context, database_url, tmp_path):
    """Start a worker on a terminal. Returns its process id, and a function that types."""
    (tmp_path / "shop.py").write_text(MODULE)
    keyboard, terminal = pty.openpty()
    started = []

    def run(place, *options):
        command = [sys.executable, "-m", "awa", "worker", "run", "shop:client", "--roles=worker"]
        limits = with_limits({"awa.apps.worker.runtime.UNWIND_S": 1.0})
        settings = {"AWA_DATABASE_URL": database_url, "AWA_SHUTDOWN_TIMEOUT_S": "0.1"}
        process = subprocess.Popen(
            [sys.executable, "-c", SHELL, place, *command, *options],
            env=os.environ | limits | settings,
            stdin=terminal,
            stdout=subprocess.PIPE,
            start_new_session=True,
        )
        started.append((process, pid := int(process.stdout.readline())))
        return pid, lambda keys: os.write(keyboard, keys.encode())

    yield run
    for process, pid in started:
        with process, suppress(ProcessLookupError):
            os.killpg(pid, signal.SIGKILL)
    os.close(keyboard)
    os.close(terminal)


@pytest.mark.parametrize(("place", "line"), [("background", ""), ("foreground", "git status\n")])
def test_only_a_handler_in_the_foreground_reads_the_terminal(client, shell, place, line):
    _, press = shell(place)
    press("git status\n")
    assert client.result(client.insert({}, kind="read"), TIMEOUT_S) == ["", line]


@pytest.mark.long
def test_breakpoint_works_in_the_foreground(client, shell):
    _, press = shell("foreground")
    press("seen.append(42)\ncontinue\n")
    assert client.result(client.insert({}, kind="debug"), TIMEOUT_S) == [42]


@pytest.mark.sample(1)
@pytest.mark.parametrize("then", ["continued", "killed"])
def test_ctrl_z_stops_all_processes_and_their_programs(client, shell, tmp_path, then):
    supervisor, press = shell("foreground", "--processes=2")
    pids = []
    for executor in "thread", "process":
        client.insert({"name": executor}, kind=executor)
        until((tmp_path / executor).exists)
        pids += json.loads((tmp_path / executor).read_text())
    press("\x1a")
    until(lambda: all(map(is_stopped, (supervisor, *pids))))
    if then == "killed":
        os.killpg(supervisor, signal.SIGKILL)
        until(lambda: not any(map(is_running, pids)))
    else:
        os.killpg(supervisor, signal.SIGCONT)
        until(lambda: not any(map(is_stopped, (supervisor, *pids))))
        press("x\n")
        assert client.result(client.insert({}, kind="read"), TIMEOUT_S) == ["", "x\n"]
        assert all(map(is_running, pids))
