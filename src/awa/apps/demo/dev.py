"""`awa dev`: an embedded server, a worker with maintenance, the console, and a small load.

The server keeps its data between runs.
"""

import asyncio
import hashlib
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass
from itertools import count, islice
from pathlib import Path
from time import monotonic, time
from typing import Any, Final

import orjson

from awa.apps.client.client import AsyncClient
from awa.apps.demo.load import PACE_VARIABLE, QUEUE, InjectedFault, due, jobs, trouble
from awa.apps.demo.night import Night
from awa.apps.demo.processes import Children
from awa.core.db import run
from awa.core.db.run import Row
from awa.core.engine.inserting.enqueue import enqueue_many
from awa.core.engine.working import runtimes
from awa.core.errors import AwaError
from awa.core.tasks.prepare import WORKFLOW_KEY
from awa.queues.service import queue_limits, set_limits

WIDTH: Final = 10
MAIL_QUEUE: Final = "newsletter"
# The incident: a producer has misspelled the queue, so no worker runs these jobs.
MISSPELLED_QUEUE: Final = "newsleter"
MAILS: Final = 600
MAILS_PER_MINUTE: Final = 120
PACE_S: Final = 0.05
POLL_INTERVAL_S: Final = 0.5
START_MAX_S: Final = 60.0
TIMELINE_MAX_EVENTS: Final = 100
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
    stuck: int


async def run_dev(
    url: str, folder: Path, *, port: int | None, announce: Callable[[Running], None]
) -> None:
    """Run until cancelled. If a process ends by itself, raises AwaError with the end of its log."""
    async with AsyncClient(url) as client:
        await client.migrate()
        seeded = await _seed(client)
        with closing(Children(url, SECRET, folder, **{PACE_VARIABLE: str(PACE_S)})) as children:
            queues = (f"--queue={queue}={WIDTH}" for queue in (QUEUE, MAIL_QUEUE))
            pid = children.start(
                "worker", "worker", "run", "awa.apps.demo.dev_worker:client", *queues
            )
            server = {} if port is None else await _serve(port, children)
            async with client.connection() as conn:
                while not await runtimes.leader(conn):  # the console would report that as a problem
                    children.check()
                    await asyncio.sleep(POLL_INTERVAL_S)
            options: Any = {"queue": QUEUE, "priority": 1, "metadata": {WORKFLOW_KEY: True}}
            workflow = await client.insert({"version": "2.4.0"}, kind="release", **options)
            address, token, link = map(server.get, ("url", "token", "login_url"))
            queue = {row["queue"]: row for row in await client.queue_stats()}.get(MISSPELLED_QUEUE)
            stuck = queue["available"] if queue else 0
            announce(Running(url, address, address, token, link, seeded, pid, workflow.id, stuck))
            faultless = (number for number in count() if trouble(number) is InjectedFault.NONE)
            endless = jobs(SECRET.encode(), QUEUE, faultless)
            while True:
                children.check()
                async with client.connection() as conn:
                    await enqueue_many(conn, list(islice(endless, due(time()))))
                await asyncio.sleep(POLL_INTERVAL_S)


async def _seed(client: AsyncClient) -> int:
    """Stage the incident in an empty database. Returns the number of its jobs."""
    async with client.connection() as conn:
        if await run.value(conn, "demo/any_job"):
            return 0
        await set_limits(conn, MAIL_QUEUE, queue_limits(None, MAILS_PER_MINUTE, 60))
    mails = [{"to": f"reader{number}@example.org"} for number in range(MAILS)]
    return len(await client.insert_many(mails, kind="send_newsletter", queue=MISSPELLED_QUEUE))


async def run_night(
    url: str, folder: Path, *, port: int | None, report: Callable[[Row], None]
) -> None:
    """Play the night in an empty database, report it, and keep running until cancelled."""
    async with AsyncClient(url) as client:
        await client.migrate()
        with closing(Children(url, SECRET, folder)) as children:
            server = {} if port is None else await _serve(port, children)
            report({"event": "started", "url": url, "login_url": server.get("login_url")})
            night = Night(client, children, report)
            async with night.staged(server.get("url")):
                await night.play()
                async with client.connection() as conn:
                    (ended,) = await run.rows(conn, "demo/ended_jobs")
                events = (await client.list_events(limit=TIMELINE_MAX_EVENTS))[::-1]
                report({"event": "morning", **ended, "timeline": events})
                while True:
                    children.check()
                    await asyncio.sleep(POLL_INTERVAL_S)


async def _serve(port: int, children: Children) -> dict[str, str]:
    """Start the console's server, and return what it prints when it accepts connections."""
    children.start("console", "--json", "serve", "--log-format=text", f"--port={port}")
    until_s = monotonic() + START_MAX_S
    while monotonic() < until_s:
        children.check()
        for line in children.log("console").read_bytes().splitlines(keepends=True):
            if b'"login_url"' in line and line.endswith(b"\n"):
                return dict(orjson.loads(line))
        await asyncio.sleep(POLL_INTERVAL_S / 5)
    raise AwaError(
        f"the console did not respond within {START_MAX_S:g} s",
        hint="try again, or choose another --port",
    )
