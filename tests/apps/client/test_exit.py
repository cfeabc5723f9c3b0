"""A script doesn't have to close its client."""

import os
import subprocess
import sys

import pytest

SCRIPT = """
import atexit, threading
atexit.register(lambda: print([thread.name for thread in threading.enumerate()]))
import awa

client = awa.AsyncClient()

@client.task
def greet() -> None: ...

greet.enqueue_sync()
"""


def test_connections_of_enqueue_sync_are_closed_at_exit(database_url: str) -> None:
    environment = os.environ | {"AWA_DATABASE_URL": database_url}
    command = [sys.executable, "-c", SCRIPT]
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=True)
    assert "awa-portal" not in done.stdout
    assert done.stderr == ""


PRELUDE = """
import asyncio, gc, os, threading, awa

URL = os.environ["AWA_DATABASE_URL"]

async def borrowed(client):
    async with client.connection() as conn:
        return os.fstat(conn.fileno()), conn.fileno()

def is_open(status, number):
    return os.path.exists(f"/dev/fd/{number}") and os.path.samestat(os.fstat(number), status)
"""

DROPPED = """
async def main():
    used = [await borrowed(awa.AsyncClient()) for _ in range(5)]
    gc.collect()
    assert not any(is_open(*one) for one in used)
asyncio.run(main())
"""

OWN_LOOPS = """
gc.disable()
client, loop = awa.AsyncClient(), asyncio.new_event_loop()
used = loop.run_until_complete(borrowed(client))
loop.run_until_complete(client.insert({}, kind="mail"))
loop.close()
asyncio.new_event_loop().run_until_complete(borrowed(client))
assert not is_open(*used)
"""

STOPPED_LOOP = """
client = awa.AsyncClient()
for _ in range(3):
    loop = asyncio.new_event_loop()
    loop.run_until_complete(client.insert({}, kind="mail"))
"""

CLOSED_LOOP = """
client, loop = awa.AsyncClient(), asyncio.new_event_loop()
loop.run_until_complete(borrowed(client))
loop.close()
"""

CONNECTING = """
async def url():
    await asyncio.Event().wait()

async def main(turns):
    main.client = awa.AsyncClient(url)
    await main.client.pool.open()
    for _ in range(turns):
        await asyncio.sleep(0)

for turns in range(8):
    asyncio.run(main(turns))
"""

FORKED = """
client = awa.Client()
client.list_jobs()
if os.fork():
    os.wait()
    client.list_jobs()
"""

# asyncio's executor ends with the main thread. The driver also uses it to resolve a host name.
LATE_THREAD = """
async def url():
    await asyncio.get_running_loop().getaddrinfo("localhost", 5432)
    return URL

def late():
    threading.main_thread().join()
    for client in clients:
        client.list_jobs()

clients = awa.Client(lambda: URL), awa.Client(url)
threading.Thread(target=late).start()
"""


@pytest.mark.sample(1)
@pytest.mark.parametrize(
    "script",
    [DROPPED, OWN_LOOPS, STOPPED_LOOP, CLOSED_LOOP, CONNECTING, FORKED, LATE_THREAD],
    ids=["drop", "loops", "stopped", "closed", "connecting", "forked", "late"],
)
def test_unclosed_client_ends_quietly(database_url: str, script: str) -> None:
    environment = os.environ | {"AWA_DATABASE_URL": database_url}
    command = [sys.executable, "-W", "ignore::DeprecationWarning", "-c", PRELUDE + script]
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (0, "")
