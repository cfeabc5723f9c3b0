"""`awa dev`: an embedded server, a worker with maintenance, the console, and a small load.

The server keeps its data between runs.
"""

import asyncio
import hashlib
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from time import monotonic
from typing import Any, Final

import orjson

from awa.apps.client.client import AsyncClient
from awa.apps.demo.load import (
    LEDGER_VARIABLE,
    PACE_VARIABLE,
    SECRET_VARIABLE,
    WORKED_QUEUE,
    Load,
    seed,
)
from awa.apps.demo.processes import Child, stop_all
from awa.core.errors import AwaError
from awa.core.prepare import WORKFLOW_KEY

WIDTH: Final = 4
PACE_S: Final = 0.05
POLL_INTERVAL_S: Final = 0.5
START_MAX_S: Final = 60.0
# Constant, so that the worker accepts jobs from before a restart. It protects nothing.
SECRET: Final = hashlib.sha256(b"awa dev").hexdigest()


@dataclass(frozen=True, slots=True)
class Running:
    """The running processes."""

    url: str
    console: str | None
    api: str | None
    token: str | None
    login_url: str | None
    seeded: int
    worker_pid: int
    workflow_id: int


async def run_dev(
    url: str, folder: Path, *, port: int | None, announce: Callable[[Running], None]
) -> None:
    """Run until cancelled. If a process ends by itself, raises AwaError with the end of its log."""
    async with AsyncClient(url) as client:
        await client.migrate()
        async with client.connection() as conn:
            seeded = await seed(conn, SECRET)
        options: Any = {"queue": WORKED_QUEUE, "priority": 1, "metadata": {WORKFLOW_KEY: True}}
        workflow = await client.insert({"version": "2.4.0"}, kind="release", **options)
        children = [_worker(url, folder)]
        try:
            server: dict[str, str] = {}
            if port is not None:
                children.append(_server(url, folder, port))
                server = await _started(port, children)
            address, token, link = map(server.get, ("url", "token", "login_url"))
            pid = children[0].pid
            announce(Running(url, address, address, token, link, seeded, pid, workflow.id))
            await _carry_on(client, children)
        finally:
            stop_all(children)


def _worker(url: str, folder: Path) -> Child:
    work = ("worker", "run", "awa.apps.demo.dev_worker:client", f"--queue={WORKED_QUEUE}={WIDTH}")
    return Child("worker", work, _environment(url, folder), folder / "worker.log")


def _server(url: str, folder: Path, port: int) -> Child:
    serve = ("--json", "serve", "--log-format=text", f"--port={port}")
    return Child("console", serve, _environment(url, folder), folder / "console.log")


def _environment(url: str, folder: Path) -> dict[str, str]:
    return {
        "AWA_DATABASES": "",
        "AWA_DATABASE_URL": url,
        SECRET_VARIABLE: SECRET,
        LEDGER_VARIABLE: str(folder),
        PACE_VARIABLE: str(PACE_S),
    }


async def _started(port: int, children: list[Child]) -> dict[str, str]:
    """Return what the console's server prints when it accepts connections."""
    until_s = monotonic() + START_MAX_S
    while monotonic() < until_s:
        for child in children:
            child.check()
        for line in children[-1].log.read_bytes().splitlines(keepends=True):
            if b'"login_url"' in line and line.endswith(b"\n"):
                return dict(orjson.loads(line))
        await asyncio.sleep(POLL_INTERVAL_S / 5)
    raise AwaError(
        f"the console did not respond on port {port} within {START_MAX_S:g} s",
        hint="try again, or choose another --port",
    )


async def _carry_on(client: AsyncClient, children: list[Child]) -> None:
    """Add jobs and watch the processes, until cancelled."""
    load = Load(SECRET)
    while True:
        for child in children:
            child.check()
        async with client.connection() as conn:
            await load.enqueue_some(conn)
        await asyncio.sleep(POLL_INTERVAL_S)
