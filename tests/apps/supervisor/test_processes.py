"""Worker processes end, crash and hang under their supervisor."""

import os
import signal
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from awa.embedded.pidfile import is_alive
from tests.apps.supervisor.states import is_running
from tests.fixtures.commands import KILL_AFTER, LAST_REPLY, UNWIND, Awa, Program, Start, with_limits
from tests.fixtures.waiting import until

Rows = Callable[[str], list[tuple[Any, ...]]]

MODULE = """
import asyncio, multiprocessing, os, subprocess, time, awa
client = awa.AsyncClient(os.environ["AWA_DATABASE_URL"])

if os.path.exists("broken"):
    print("broken", os.getpid(), flush=True)
    os.environ["STRIPE_KEY"]

def say(word):
    os.write(1, f"{word} {os.getpid()}\\n".encode())  # one write, because processes share the pipe

async def file_exists(path):
    while not os.path.exists(path):
        await asyncio.sleep(0.01)

@client.task(dict, kind="wait")
async def wait(job):
    say("begun")
    await file_exists("go")
    say("done")

@client.task(dict, kind="crash")
async def crash(job):
    say("begun")
    if job.attempt == 1:
        os._exit(3)

@client.task(dict, kind="block")
async def block(job):
    say("begun")
    time.sleep(600)

@client.task(dict, kind="fork")
def fork(job):
    context = multiprocessing.get_context("fork")
    running = context.Event()
    child = context.Process(target=lambda: running.set() or time.sleep(600))
    child.start()
    running.wait()
    child.terminate()
    child.join(60)
    say(f"exit{child.exitcode}")

@client.task(dict, kind="convert")
def convert(job):
    options = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL, **job.args}
    converter = subprocess.Popen(["sleep", "60"], **options)
    say("begun")
    print("converter", converter.pid)
    converter.wait()

@client.task(dict, kind="upload")
async def leave_an_upload(job):
    def upload():
        while not job.should_stop():
            time.sleep(0.01)
        time.sleep(2)  # longer than the shutdown of an idle worker
        say("uploaded")
    asyncio.get_running_loop().run_in_executor(None, upload)
    await asyncio.sleep(0.1)
    say("done")

@client.task(dict, kind="poll")
async def poll(job):
    say("begun")
    while not job.should_stop():
        time.sleep(0.01)
    say("done")

@client.task(dict, kind="die")
async def die(job):
    await poll(job)
    os._exit(3)

@client.task(dict, kind="exit")
async def exit_in_a_task(job):
    async def leave():
        raise SystemExit(2)
    print("begun", os.getpid())  # without a flush
    await asyncio.gather(leave())

@client.task(dict, kind="shutdown")
async def shut_down(job):
    await client.shutdown()
    say("done")

@client.task(dict, kind="stubborn")
async def ignore_cancellation(job):
    say("begun")
    while True:
        try:
            await file_exists("never")
        except asyncio.CancelledError:
            pass
"""
FAST = {"AWA_HEARTBEAT_INTERVAL_S": "0.2", "AWA_RUNTIME_STALE_S": "60"}


@pytest.fixture
def work(start: Start, awa: Awa, tmp_path: Path) -> Callable[..., Program]:
    """Start a worker for the tasks above, and wait until it runs."""
    (tmp_path / "shop.py").write_text(MODULE)

    def run(*options: str, **environment: str) -> Program:
        program = start("worker", "run", "shop:client", *options, **(FAST | environment))
        assert "orking on default" in program.line()
        return program

    return run


def reported(program: Program, word: str) -> int:
    """Wait until a handler prints this word, and return its process id."""
    printed, pid = program.line().split()
    assert printed == word
    return int(pid)


def test_crashed_process_is_restarted_and_its_end_is_logged(
    awa: Awa, work: Callable[..., Program], rows: Rows
) -> None:
    awa("enqueue", "--kind", "crash")
    program = work()
    first = reported(program, "begun")
    second = reported(program, "begun")
    assert first != second
    assert program.process.pid not in (first, second)
    program.process.terminate()
    ran = program.end()
    assert ran.code == 0
    assert f"pid {first}) ended with exit code 3" in ran.err
    assert rows("SELECT state, attempt FROM awa.jobs") == [("completed", 2)]


@pytest.mark.long
def test_killed_process_is_restarted_while_the_others_continue(
    awa: Awa, work: Callable[..., Program], tmp_path: Path
) -> None:
    for _ in range(2):
        awa("enqueue", "--kind", "wait")
    program = work("--processes", "2", "--queue", "default=1")
    pids = {reported(program, "begun"), reported(program, "begun")}
    assert len(pids) == 2
    killed = pids.pop()
    os.kill(killed, signal.SIGKILL)
    assert reported(program, "begun") not in pids | {killed}
    (tmp_path / "go").touch()
    assert pids < {reported(program, "done"), reported(program, "done")}
    program.process.terminate()
    log = program.end().err
    assert f"pid {killed}) was killed by SIGKILL" in log
    assert ("worker-1 awa" in log, "worker-2 awa" in log) == (True, True)


@pytest.mark.long
def test_worker_ends_without_freeing_all_objects(start: Start, awa: Awa, tmp_path: Path) -> None:
    """Freeing them would take most of the time of a shutdown."""
    module = """
import os, awa
client = awa.AsyncClient()

class Cycle:
    def __init__(self):
        self.itself = self

    def __del__(self, write=os.write):
        write(1, b"freed")

cycle = Cycle()
"""
    (tmp_path / "shop.py").write_text(module)
    program = start("worker", "run", "shop:client")
    program.line()
    program.process.terminate()
    assert "freed" not in program.end().out


@pytest.mark.long
def test_process_that_was_told_to_stop_is_replaced_without_an_error(
    awa: Awa, work: Callable[..., Program], tmp_path: Path
) -> None:
    awa("enqueue", "--kind", "wait")
    program = work("--roles", "worker")
    first = reported(program, "begun")
    (tmp_path / "broken").touch()
    (tmp_path / "go").touch()
    os.kill(first, signal.SIGTERM)
    reported(program, "done")
    # The new process can't import the module, and is started again.
    second = reported(program, "broken")
    reported(program, "broken")
    program.process.terminate()
    log = program.end().err.splitlines()
    (ended,) = [line for line in log if f"pid {first}) has ended after a signal" in line]
    (failed,) = [line for line in log if f"pid {second}) failed" in line]
    assert " INFO " in ended
    assert "KeyError: 'STRIPE_KEY' (shop.py:7 in <module>). Restarting" in failed


@pytest.mark.sample(1)
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_signal_to_all_processes_shuts_down_gracefully(
    awa: Awa,
    work: Callable[..., Program],
    rows: Rows,
    tmp_path: Path,
    number: signal.Signals,
) -> None:
    """A terminal sends Ctrl-C to all processes, and systemd SIGTERM."""
    awa("enqueue", "--kind", "wait")
    program = work()
    reported(program, "begun")
    program.signal_all(number)
    assert program.line().startswith("Stopping")
    (tmp_path / "go").touch()
    reported(program, "done")
    assert program.end().code == (130 if number == signal.SIGINT else 0)
    assert rows("SELECT state FROM awa.jobs") == [("completed",)]
    assert rows("SELECT DISTINCT state FROM awa.runtimes") == [("stopped",)]


def test_workers_shut_down_gracefully_if_the_supervisor_is_killed(
    awa: Awa, work: Callable[..., Program], rows: Rows, tmp_path: Path
) -> None:
    awa("enqueue", "--kind", "wait")
    program = work("--processes", "2")
    reported(program, "begun")
    started = "SELECT count(*) FROM awa.runtimes WHERE heartbeat_at > started_at + '0.1 s'"
    until(lambda: rows(started) == [(3,)])  # with the maintenance process
    program.process.kill()
    (tmp_path / "go").touch()
    reported(program, "done")
    program.end()  # the workers have closed their output
    assert rows("SELECT state FROM awa.jobs") == [("completed",)]
    assert {state for (state,) in rows("SELECT state FROM awa.runtimes")} == {"stopped"}


@pytest.mark.parametrize("killed", ["worker", "supervisor", "group"])
def test_program_of_a_handler_ends_with_its_process(
    awa: Awa, work: Callable[..., Program], killed: str
) -> None:
    awa("enqueue", "--kind", "convert")
    program = work(AWA_SHUTDOWN_TIMEOUT_S="0.1" if killed == "supervisor" else "600")
    worker, converter = reported(program, "begun"), reported(program, "converter")
    if killed == "group":
        program.signal_all(signal.SIGKILL)
    else:
        os.kill(worker if killed == "worker" else program.process.pid, signal.SIGKILL)
    until(lambda: not is_running(converter) and not is_running(worker))


def test_program_with_its_own_session_outlives_the_process(
    awa: Awa, work: Callable[..., Program]
) -> None:
    awa("enqueue", "--kind", "convert", "--args", '{"start_new_session": true}')
    program = work(AWA_SHUTDOWN_TIMEOUT_S="0.1")
    reported(program, "begun")
    daemon = reported(program, "converter")
    program.process.terminate()
    program.end()
    assert is_running(daemon)
    os.kill(daemon, signal.SIGKILL)


def test_shutdown_waits_for_the_thread_of_a_completed_job(
    awa: Awa, work: Callable[..., Program]
) -> None:
    awa("enqueue", "--kind", "upload")
    program = work()
    reported(program, "done")
    program.process.terminate()
    assert "uploaded" in program.end().out


def test_second_signal_ends_all_processes_at_once(awa: Awa, work: Callable[..., Program]) -> None:
    awa("enqueue", "--kind", "wait")
    program = work("--processes", "2")
    reported(program, "begun")
    program.process.terminate()
    assert program.line().startswith("Stopping")
    program.process.terminate()
    ran = program.end()
    assert ran.code == -signal.SIGTERM
    assert "rescues its 1 running job" in ran.err


@pytest.mark.long
def test_blocked_process_hands_back_its_jobs_and_is_killed_after_the_shutdown_timeout(
    awa: Awa, work: Callable[..., Program], rows: Rows
) -> None:
    awa("enqueue", "--kind", "block")
    # The process is asked for its jobs at once, and has five seconds until it is killed.
    limits = {KILL_AFTER: 35, LAST_REPLY: 30, "awa.apps.supervisor.process.REPLY_TIMEOUT_S": 5}
    program = work(AWA_SHUTDOWN_TIMEOUT_S="0.1", **with_limits(limits))
    pid = reported(program, "begun")
    program.wait_for_log("of kind block blocks the event loop")
    program.process.terminate()
    ran = program.end()
    assert ran.code == 0
    assert f"pid {pid}) didn't stop in time and was killed" in ran.err
    assert "Worker process 1 didn't stop in time" in ran.out
    assert "(block) was interrupted by the shutdown" in ran.err
    stored = "SELECT state, attempt, metadata -> '_awa_interruptions' FROM awa.jobs"
    assert rows(stored) == [("available", 0, 1)]


@pytest.mark.long
def test_handler_that_blocks_the_event_loop_learns_of_a_shutdown(
    awa: Awa, work: Callable[..., Program]
) -> None:
    awa("enqueue", "--kind", "poll")
    program = work()
    reported(program, "begun")
    program.process.terminate()
    assert "done" in program.end().out


def test_handler_can_terminate_its_forked_child(awa: Awa, work: Callable[..., Program]) -> None:
    awa("enqueue", "--kind", "fork")
    reported(work(), f"exit{-signal.SIGTERM}")


@pytest.mark.long
def test_exit_in_a_task_of_a_handler_fails_only_its_attempt(
    awa: Awa, work: Callable[..., Program], rows: Rows
) -> None:
    awa("enqueue", "--kind", "exit", "--max-attempts", "1")
    program = work(PYTHONUNBUFFERED="")
    reported(program, "begun")
    program.process.terminate()
    program.end(failures=True)
    assert rows("SELECT state, errors -> 0 ->> 'kind' FROM awa.jobs") == [("failed", "SystemExit")]


@pytest.mark.long
def test_handler_that_ignores_its_cancellation_does_not_keep_the_process_alive(
    awa: Awa, work: Callable[..., Program]
) -> None:
    awa("enqueue", "--kind", "stubborn")
    program = work(AWA_SHUTDOWN_TIMEOUT_S="0.1", **with_limits({UNWIND: 0.1}))
    reported(program, "begun")
    program.process.terminate()
    assert program.end().out.endswith("Stopped and requeued 1 unfinished job.\n")


@pytest.mark.long
def test_process_is_replaced_if_a_handler_shuts_down_its_client(
    awa: Awa, work: Callable[..., Program]
) -> None:
    awa("enqueue", "--kind", "shutdown")
    program = work()
    first = reported(program, "done")
    until(lambda: not is_alive(first))
    awa("enqueue", "--kind", "wait")
    assert reported(program, "begun") != first


@pytest.mark.long
def test_module_that_exits_on_import_is_an_error(start: Start, tmp_path: Path) -> None:
    (tmp_path / "script.py").write_text("raise SystemExit")
    ran = start("worker", "run", "script:client").end()
    assert ran.code == 1
    assert "sys.exit" in ran.err


BLOCKING = """
import os, awa
client = awa.Client(pool_max_size=1)

@client.task
def first():
    os.write(1, f"{client.result(second.enqueue_sync())} {os.getpid()}\\n".encode())

@client.task
async def second():
    return await client.aio.result(third.enqueue_sync())

@client.task
def third():
    return "done"

first.enqueue_sync()  # connects before the worker starts
"""


@pytest.mark.long
def test_worker_runs_a_blocking_client_that_its_handlers_use(
    work: Callable[..., Program], tmp_path: Path
) -> None:
    (tmp_path / "shop.py").write_text(BLOCKING)
    program = work()
    reported(program, "done")
    program.process.terminate()
    assert program.end().code == 0


@pytest.mark.long
def test_closed_terminal_shuts_down_gracefully(
    awa: Awa, work: Callable[..., Program], rows: Rows
) -> None:
    awa("enqueue", "--kind", "wait")
    before = signal.signal(signal.SIGHUP, signal.SIG_DFL)  # the tests may run under nohup
    try:
        program = work(AWA_SHUTDOWN_TIMEOUT_S="0.1")
    finally:
        signal.signal(signal.SIGHUP, before)
    reported(program, "begun")
    program.signal_all(signal.SIGHUP)
    assert program.end().code == 0
    assert rows("SELECT state, attempt FROM awa.jobs") == [("available", 0)]


@pytest.mark.long
def test_process_that_dies_during_its_shutdown_is_logged(
    awa: Awa, work: Callable[..., Program]
) -> None:
    awa("enqueue", "--kind", "die")
    program = work()
    reported(program, "begun")
    program.process.terminate()
    assert "ended with exit code 3 during its shutdown" in program.end().err


@pytest.mark.long
def test_supervisor_waits_for_its_process_if_nobody_reads_the_output(
    awa: Awa, work: Callable[..., Program], rows: Rows
) -> None:
    awa("enqueue", "--kind", "wait")
    program = work(AWA_SHUTDOWN_TIMEOUT_S="2")
    reported(program, "begun")
    assert program.process.stdout is not None
    program.process.stdout.close()
    program.process.terminate()
    program.process.wait(60)
    assert rows("SELECT state FROM awa.jobs") == [("available",)]
