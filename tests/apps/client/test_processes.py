"""Clients in forking servers, under gevent, and on a system like Windows."""

import subprocess
import sys

import pytest

# uWSGI forks like this, without Python's hooks.
FORKING = """
import asyncio, ctypes, os, sys, awa
client, fleet = awa.Client(sys.argv[1]), awa.Fleet({"eu": sys.argv[1]})
tasks = [one.task(kind="mail")(lambda: None) for one in (client, fleet)]

def use():
    for task in tasks:
        assert client.get_job(task.enqueue_sync().id).kind == "mail"
    with client.transaction() as transaction:
        return transaction.fetch_one("SELECT pg_backend_pid()")

before = use()
for fork in (os.fork, ctypes.PyDLL(None).fork):
    if (child := fork()) == 0:
        assert use() != before
        client.close()
        sys.exit()
    assert os.waitpid(child, 0)[1] == 0
    assert use() == before
"""

GEVENT = """
from gevent import monkey; monkey.patch_all()
import asyncio, sys, gevent, awa
client, other = awa.Client(lambda: sys.argv[1]), awa.AsyncClient(sys.argv[1])
task = other.task(kind="mail")(lambda: None)
views = [gevent.spawn(lambda: client.get_job(task.enqueue_sync().id).id) for _ in range(20)]
assert len({view.get() for view in views}) == 20
assert asyncio._get_running_loop() is None  # Django would refuse to run queries

job = task.enqueue_sync()
waiting = gevent.spawn(client.wait_job, job)
gevent.sleep(0)
client.cancel(job.id)  # runs only if the waiting call lets it
assert waiting.get().state == "cancelled"
"""

WINDOWS = """
import typer, rich.console
import asyncio, multiprocessing.connection, multiprocessing.spawn, os, signal, sys, uuid, zoneinfo
import orjson, psycopg, pydantic
for name in ("pwd", "grp", "fcntl", "resource", "termios"):
    sys.modules[name] = None
for module, names in {
    os: "fork register_at_fork getuid geteuid killpg O_NOFOLLOW O_CLOEXEC sched_getaffinity",
    signal: "SIGKILL SIGQUIT SIGHUP SIGCHLD SIGALRM SIGUSR1 SIGPIPE pthread_sigmask",
    __import__("select"): "poll",
}.items():
    for name in names.split():
        vars(module).pop(name, None)

class ProactorEventLoop(asyncio.SelectorEventLoop): ...
asyncio.ProactorEventLoop = asyncio.new_event_loop = ProactorEventLoop  # psycopg refuses it
asyncio.events.new_event_loop = ProactorEventLoop
asyncio.set_event_loop(None)  # otherwise Python 3.14 would import modules of the real Windows
__import__("shutil").which = lambda *_, **__: None  # it would call the API of Windows
sys.platform = "win32"

import awa, awa.testing
client = awa.AsyncClient(sys.argv[1])
task = client.task(kind="mail")(lambda: None)
task.enqueue_sync()

async def main():
    async with client:
        await client.get_job((await task.enqueue()).id)

asyncio.run(main())
with awa.Client(sys.argv[1]) as blocking:
    awa.testing.assert_enqueued_sync(blocking, "mail", count=2)

async def test():
    async with awa.testing.use_database(client, sys.argv[1]):
        await awa.testing.assert_enqueued(client, task, count=2)
        assert len(await awa.testing.drain(client)) == 2

asyncio.run(test())

import contextlib, io
from awa.apps.commands.main import main as command
for words in ["--embedded", "migrate"], ["--database-url", sys.argv[1], "status"]:
    with contextlib.redirect_stderr(io.StringIO()) as error:
        assert command(words) == 1
    assert "use WSL" in error.getvalue(), error.getvalue()
"""


@pytest.mark.sample(1)
@pytest.mark.parametrize("program", [FORKING, GEVENT, WINDOWS], ids=["fork", "gevent", "windows"])
def test_client_enqueues_and_reads_quietly(program: str, database_url: str) -> None:
    command = [sys.executable, "-W", "ignore::DeprecationWarning", "-c", program, database_url]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=120)
    assert (done.returncode, done.stderr) == (0, ""), done.stderr
