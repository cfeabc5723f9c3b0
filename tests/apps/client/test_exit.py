"""A script doesn't have to close its client."""

import os
import subprocess
import sys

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
