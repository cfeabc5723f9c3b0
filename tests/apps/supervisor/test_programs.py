"""A handler's programs end with their process only if an attempt of that process can run again."""

import json
import os
import signal
from contextlib import suppress
from multiprocessing.shared_memory import SharedMemory

import pytest

from tests.apps.supervisor.states import is_running
from tests.fixtures.commands import UNWIND, with_limits
from tests.fixtures.waiting import until

MODULE = """
import asyncio, os, signal, subprocess, awa
from multiprocessing.shared_memory import SharedMemory
client = awa.AsyncClient()

def begin(*words):
    os.write(1, f"begun {os.getpid()} {' '.join(map(str, words))}\\n".encode())

def program():
    # It ignores SIGTERM from its start.
    started = subprocess.Popen(
        ["sh", "-c", "trap '' TERM; echo; exec sleep 600"],
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
    )
    started.stdout.readline()
    begin(started.pid)
    return started

def send(job: awa.Job, then: str = "returns"):
    started = program() if job.attempt == 1 else None
    if started and then == "waits":
        started.wait()
    if started and then.startswith("fails"):
        return awa.RetryAfter(600 if then == "fails" else 0)

def render():
    begin(SharedMemory(create=True, size=1).name)
    os.kill(os.getpid(), signal.SIGKILL)

for place, options in ("thread", {}), ("process", {"executor": "process"}):
    client.task(send, kind=f"send_{place}", **options)
    client.task(render, kind=f"render_{place}", **options)

client.task(send, kind="send_with_timeout", timeout=1, backoff=600)

@client.task
async def send_async():
    program()
    await asyncio.Event().wait()
"""


@pytest.fixture
def run(start, awa, tmp_path):
    """Start a worker with one job. Returns it, the job's process id, and what the job has said."""
    (tmp_path / "shop.py").write_text(MODULE)
    programs = []

    def run(kind, *options, then=None, **environment):
        awa("enqueue", "--kind", kind, "--args", json.dumps({"then": then} if then else {}))
        worker = start("worker", "run", "shop:client", "--roles=worker", *options, **environment)
        while not (line := worker.line()).startswith("begun"):
            assert line, worker.end().err
        _, pid, word = line.split()
        if word.isdigit():
            programs.append(int(word))
            return worker, int(pid), int(word)
        return worker, int(pid), word

    yield run
    for pid in programs:
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)


def wait_for_state(rows, state):
    until(lambda: rows("SELECT state FROM awa.jobs") == [(state,)])


@pytest.mark.parametrize("executor", ["thread", "process"])
def test_program_of_a_completed_job_outlives_a_shutdown(run, rows, executor):
    worker, _, program = run(f"send_{executor}")
    wait_for_state(rows, "completed")
    worker.process.terminate()
    worker.end()
    assert is_running(program)


@pytest.mark.long
@pytest.mark.parametrize("end", ["recycled", "orphaned"])
def test_program_of_a_completed_job_outlives_its_process(run, rows, end):
    options = ["--max-jobs-per-process=1"] if end == "recycled" else []
    worker, pid, program = run("send_thread", *options)
    wait_for_state(rows, "completed")
    if end == "orphaned":
        worker.process.kill()
    until(lambda: not is_running(pid))
    worker.process.terminate()
    worker.end()
    assert is_running(program)


@pytest.mark.long
@pytest.mark.parametrize(("then", "state"), [("fails", "retryable"), ("fails once", "completed")])
def test_program_of_a_failed_attempt_ends_if_its_retry_is_pending(run, rows, leader, then, state):
    worker, _, program = run("send_thread", then=then)
    wait_for_state(rows, state)
    worker.process.terminate()
    worker.end()
    until(lambda: is_running(program) == (state == "completed"))


@pytest.mark.sample(1)
@pytest.mark.parametrize("kind", ["send_async", "send_thread", "send_process", "send_with_timeout"])
def test_program_of_an_unfinished_handler_ends_at_a_shutdown(run, rows, kind):
    then = None if kind == "send_async" else "waits"
    limits = with_limits({UNWIND: 1.0})
    worker, _, program = run(kind, then=then, AWA_SHUTDOWN_TIMEOUT_S="0.1", **limits)
    if kind == "send_with_timeout":
        wait_for_state(rows, "retryable")
    worker.process.terminate()
    worker.end(failures=True)
    until(lambda: not is_running(program))


@pytest.mark.long
@pytest.mark.parametrize("then", ["returns", "waits"])
def test_program_ends_with_the_process_of_a_crashing_kind_only_during_a_job(run, rows, then):
    rows("""INSERT INTO awa.crashes
            VALUES (now(), 'process', NULL, now(), '{send_thread}', 0, 'ended')""")
    limits = with_limits({UNWIND: 1.0})
    worker, pid, program = run("send_thread", then=then, AWA_SHUTDOWN_TIMEOUT_S="0.1", **limits)
    assert (pid,) not in rows("SELECT pid FROM awa.runtimes")
    if then == "returns":
        wait_for_state(rows, "completed")
    worker.process.terminate()
    worker.end()
    until(lambda: is_running(program) == (then == "returns"))


@pytest.mark.long
def test_program_of_a_running_job_ends_at_the_second_signal(run):
    worker, _, program = run("send_thread", then="waits")
    worker.process.terminate()
    while not (line := worker.line()).startswith("Stopping"):
        assert line
    worker.process.terminate()
    until(lambda: not is_running(program))


@pytest.mark.parametrize("executor", ["thread", "process"])
def test_shared_memory_of_a_crashed_process_is_freed(run, executor):
    def is_freed() -> bool:
        try:
            SharedMemory(name, track=False).close()
        except FileNotFoundError:
            return True
        return False

    patience = with_limits({"awa.apps.worker.processes.keeper.TERMINATE_MAX_S": 60.0})
    _, _, name = run(f"render_{executor}", "--max-jobs-per-process=1", **patience)
    until(is_freed)
