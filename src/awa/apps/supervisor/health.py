"""Health checks and metrics of a worker, for Kubernetes, Prometheus and `awa worker check`.

The supervisor replaces crashed and blocked processes itself. So `/healthz` fails only if that
hasn't helped for minutes, or if the password no longer works: a restart may bring a new one. It
never fails because the database is down. Until it fails, it lists warnings about hung handlers and
replacements that wait.
"""

import asyncio
import os
import socket
import tempfile
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from http import HTTPStatus
from pathlib import Path
from time import monotonic
from typing import Final

from prometheus_client import CONTENT_TYPE_LATEST

from awa.apps.supervisor.http import (
    HEAD_MAX_BYTES,
    HttpServer,
    Response,
    json_response,
)
from awa.apps.supervisor.process import REPLY_TIMEOUT_S, WorkerProcess
from awa.apps.supervisor.replacement import abandoned_words
from awa.apps.supervisor.supervisor import Supervisor
from awa.apps.worker.support.status import WorkerStatus
from awa.core.all_queues import OTHER_QUEUES
from awa.core.logs import Log
from awa.core.telemetry.metrics import Family
from awa.core.units.formatting import format_span

RUN_DIR_VARIABLE: Final = "AWA_RUN_DIR"
# After this time without a working process, the container should be restarted.
UNHEALTHY_AFTER_S: Final = 300.0
# A worker whose event loop is blocked for longer isn't ready.
BLOCKED_MAX_S: Final = 10.0
# Kubernetes gives a probe one second by default.
WARNING_TIMEOUT_S: Final = 0.5
# Several scrapes within this time share one query.
DATABASE_MAX_AGE_S: Final = 5.0
DATABASE_TIMEOUT_S: Final = 35.0
# Prometheus gives up after 10 s. A scrape that can't wait for the database gets the last values.
SCRAPE_MAX_S: Final = 5.0
LAST_VALUES_MAX_AGE_S: Final = 120.0

log = Log("awa.supervisor")


class Health:
    """The state of a supervisor and its processes."""

    def __init__(self, supervisor: Supervisor) -> None:
        self._supervisor = supervisor
        self._database: list[Family] = []
        self._database_read_s = -DATABASE_MAX_AGE_S
        self._reading: asyncio.Task[None] | None = None

    async def healthz(self) -> Response:
        """Return 503 if no process has been healthy for minutes, or if none can log in any more."""
        idle_s = monotonic() - self._supervisor.healthy_s
        working = [process for process in self._supervisor.current.values() if process.is_working]
        warnings = [text for text in await asyncio.gather(*map(_warning, working)) if text]
        if idle_s > UNHEALTHY_AFTER_S:
            summary = f"no worker process has been healthy for {format_span(idle_s)}"
            return _unavailable("; ".join([summary, *warnings]))
        requests = [process.request("is_locked_out", REPLY_TIMEOUT_S) for process in working]
        if requests and all(await asyncio.gather(*requests)):
            return _unavailable("the worker can't reconnect: it has no valid database password")
        document = {"status": "ok", "warnings": warnings} if warnings else {"status": "ok"}
        return json_response(HTTPStatus.OK, document)

    async def readyz(self) -> Response:
        """Return 503 unless all processes can run jobs."""
        numbers = range(1, self._supervisor.size + 1)
        problems = await asyncio.gather(*map(self._problem_of, numbers))
        messages = [
            f"worker process {number} {problem}"
            for number, problem in zip(numbers, problems, strict=True)
            if problem
        ]
        if not messages and self._supervisor.lacks_maintenance:
            messages.append("the maintenance process isn't running")
        if messages:
            return _unavailable("; ".join(messages))
        return json_response(HTTPStatus.OK, {"status": "ready", "processes": len(numbers)})

    async def metrics(self) -> Response:
        """Return the metrics of all processes together, and the database's metrics."""
        until_s = monotonic() + SCRAPE_MAX_S
        processes = list(self._supervisor.processes)
        await asyncio.gather(
            *(process.request("metrics", REPLY_TIMEOUT_S) for process in processes)
        )
        body = self._supervisor.metrics_text(await self._of_database(until_s))
        return Response(HTTPStatus.OK, body, CONTENT_TYPE_LATEST)

    async def _problem_of(self, number: int) -> str | None:
        process = self._supervisor.current.get(number)
        if process and not process.is_working and self._supervisor.failed_on_port.get(number):
            return "can't start, because a port that the application opens is in use"
        return await _problem(process)

    async def _of_database(self, until_s: float) -> list[Family]:
        """Return the newest metrics of the database. A slow read continues for the next scrape."""
        if monotonic() - self._database_read_s >= DATABASE_MAX_AGE_S:
            if self._reading is None or self._reading.done():
                self._reading = asyncio.create_task(self._read_database())
            await asyncio.wait((self._reading,), timeout=until_s - monotonic())
        return self._database if monotonic() - self._database_read_s < LAST_VALUES_MAX_AGE_S else []

    async def _read_database(self) -> None:
        """Ask one process after the other, beginning with the one that has responded last."""
        families = None
        for process in sorted(
            self._supervisor.current.values(), key=lambda candidate: -candidate.responded_s
        ):
            if families := await process.request("database", DATABASE_TIMEOUT_S):
                break
        self._database = [Family(*family) for family in families or ()]
        self._database_read_s = monotonic()


async def _problem(process: WorkerProcess | None) -> str | None:
    """Return why a worker can't run jobs, or None."""
    if process is None or process.is_starting:
        return "is starting"
    if process.exited.done():
        return "isn't running"
    status = await process.status()
    if status is None:
        return "doesn't respond"
    if status.stopping:
        return "is shutting down"
    if status.loop_blocked_s > BLOCKED_MAX_S:
        return f"has had a blocked event loop for {format_span(status.loop_blocked_s)}"
    if process.is_stalled:
        return process.replacement_waits
    if status.lost_queues and (status.lost >= status.slots or process.replacement_waits):
        return _lost_slots(status)
    if cause := await process.request("why_unwritable", REPLY_TIMEOUT_S):
        return f"can't write, because {cause}"
    if not await process.request("sees_database", REPLY_TIMEOUT_S):
        return "can't reach the database"
    if failing := [
        queue_status.queue for queue_status in status.queues if queue_status.claims_fail
    ]:
        return f"can't claim jobs of {', '.join(failing)}; its log has the error"
    return None


async def _warning(process: WorkerProcess) -> str | None:
    """Describe the hung handlers and threads of a process, or the wait for its replacement."""
    problems = []
    if status := await process.status(WARNING_TIMEOUT_S):
        if status.lost_queues or (status.lost and not process.replacement_waits):
            problems.append(_lost_slots(status))
        if status.abandoned:
            problems.append(abandoned_words(status))
    if process.replacement_waits:
        problems.append(process.replacement_waits)
    return f"worker process {process.number} {'; it '.join(problems)}" if problems else None


def _lost_slots(status: WorkerStatus) -> str:
    if status.lost >= status.slots:
        slots = "all its slots"
    elif queues := status.lost_queues:
        names = ["the other queues" if name == OTHER_QUEUES else f"queue {name}" for name in queues]
        slots = f"all slots of {' and '.join(names)}"
    else:
        slots = f"{status.lost} of {status.slots} slots"
    return f"has lost {slots} to handlers that don't return"


def _unavailable(message: str) -> Response:
    error = {"code": "unavailable", "message": message, "fields": []}
    return json_response(HTTPStatus.SERVICE_UNAVAILABLE, {"error": error})


def run_dir() -> Path:
    """Return the folder with the sockets of this user's workers."""
    named = os.environ.get(RUN_DIR_VARIABLE)
    return Path(named) if named else Path(tempfile.gettempdir()) / f"awa-{os.getuid()}"


@asynccontextmanager
async def serve_health(
    supervisor: Supervisor, listener: socket.socket | None
) -> AsyncIterator[None]:
    """Serve health checks and metrics to `awa worker check`, and on a port if there is one."""
    health = Health(supervisor)
    pages = {"/healthz": health.healthz, "/readyz": health.readyz, "/metrics": health.metrics}
    handle = HttpServer(pages).handle
    async with AsyncExitStack() as stack:
        if listener is not None:
            server = await asyncio.start_server(handle, sock=listener, limit=HEAD_MAX_BYTES)
            await stack.enter_async_context(server)
        try:
            path = _socket_path()
            server = await asyncio.start_unix_server(handle, path, limit=HEAD_MAX_BYTES)
            stack.callback(path.unlink, missing_ok=True)
            await stack.enter_async_context(server)
        except OSError as problem:
            log.warning(
                "`awa worker check` won't find this worker: %s. Set %s to a folder that it can "
                "write to.",
                problem,
                RUN_DIR_VARIABLE,
            )
        yield


def _socket_path() -> Path:
    folder = run_dir()
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    if folder.lstat().st_uid != os.getuid():
        raise PermissionError(f"{folder} belongs to another user")
    path = folder / f"worker-{os.getpid()}.sock"
    path.unlink(missing_ok=True)  # left by a killed process with the same id
    return path
