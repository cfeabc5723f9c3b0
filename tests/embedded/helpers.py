"""Helpers for tests of the embedded server."""

import subprocess
import sys
from pathlib import Path

import psycopg

from awa.embedded.postgres import Server

QUICK = {"fsync": "off", "shared_buffers": "16MB", "max_wal_size": "256MB"}

SHARER = """
import sys
from pathlib import Path
from awa.embedded.postgres import start_server
server = start_server(Path(sys.argv[1]), settings={"fsync": "off", "shared_buffers": "16MB"})
print(server.pid, server.url(), flush=True)
sys.stdin.readline()
server.stop()
print("left", flush=True)
"""


class Sharer:
    """Another process that uses the server in a data folder."""

    def __init__(self, data_dir: Path) -> None:
        self.process = subprocess.Popen(
            [sys.executable, "-c", SHARER, str(data_dir)],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )

    def joined(self) -> tuple[int, str]:
        """Wait until the process uses the server, and return the server's process id and URL."""
        assert self.process.stdout is not None
        pid, url = self.process.stdout.readline().split()
        return int(pid), url

    def leave(self) -> None:
        """End the process normally."""
        self.process.communicate("\n")

    def kill(self) -> None:
        """Kill the process."""
        self.process.kill()
        self.process.communicate()


def ask(server: Server | str, query: str) -> object:
    """Return the first value of the first row."""
    url = server if isinstance(server, str) else server.url()
    with psycopg.connect(url, autocommit=True) as conn:
        row = conn.execute(query.encode()).fetchone()
        return row[0] if row else None


def run(server: Server, statement: str) -> None:
    """Run a statement and commit."""
    with psycopg.connect(server.url(), autocommit=True) as conn:
        conn.execute(statement.encode())
