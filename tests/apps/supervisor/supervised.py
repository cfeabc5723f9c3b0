"""An application whose handlers record their steps, and the timing of supervised workers."""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from time import monotonic

from awa.apps.supervisor.supervisor import Supervisor

WAIT_S = 120.0
FAST = {
    "AWA_HEARTBEAT_INTERVAL_S": "0.2",
    "AWA_RUNTIME_STALE_S": "2",
    "AWA_SHUTDOWN_TIMEOUT_S": "0",
}
MODULE = """
import asyncio, atexit, concurrent.futures, os, threading, time, awa
client = awa.AsyncClient()

def record(step):
    with open("steps", "a") as file:
        print(step, os.getpid(), file=file)

@client.task(dict, kind="wait")
async def wait(job):
    record("begun")
    while not os.path.exists("go"):
        await asyncio.sleep(0.01)
    record("done")

@client.task(dict, kind="hang")
def hang(job):
    record("hanging")
    threading.Event().wait()

@client.task(dict, kind="abandon", timeout=0.01)
async def abandon(job):
    await asyncio.to_thread(threading.Event().wait)

pool = concurrent.futures.ThreadPoolExecutor(1)

@client.task(dict, kind="fill_pool", timeout=0.5)
async def fill_pool(job):
    atexit.register(record, "exit")
    await asyncio.get_running_loop().run_in_executor(pool, threading.Event().wait)

@client.task(dict, kind="delay_exit")
def delay_exit(job):
    @atexit.register
    def linger():
        record("exiting")
        while not os.path.exists("exit"):
            time.sleep(0.01)

@client.task(dict, kind="leak")
def leak(job, kept=[]):
    kept.append(b"x" * job.args["bytes"])
    return os.getpid()
"""
Run = Callable[..., Awaitable[Supervisor]]


async def steps_reached(*words: str) -> list[int]:
    """Wait until the handlers have reached these steps in order, and return the process ids."""
    until_s = monotonic() + WAIT_S
    while True:
        lines = _read().split()
        if len(lines) >= 2 * len(words):
            assert tuple(lines[::2]) == words
            return [int(pid) for pid in lines[1::2]]
        assert monotonic() < until_s, lines
        await asyncio.sleep(0.01)


def _read() -> str:
    path = Path("steps")
    return path.read_text() if path.exists() else ""
