"""Health checks and metrics of a worker with several processes."""

import asyncio
import os
import signal
from collections.abc import Iterator
from contextlib import suppress
from http import HTTPStatus
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import httpx
import orjson
import psutil
import pytest
from prometheus_client.parser import text_string_to_metric_families

from awa.apps.supervisor import http
from awa.apps.supervisor.health import UNHEALTHY_AFTER_S, Health, _problem
from awa.apps.supervisor.http import HttpServer, Response, json_response
from awa.apps.supervisor.link import ProcessConfig
from awa.apps.supervisor.process import WorkerProcess
from awa.apps.supervisor.supervisor import Supervisor
from awa.apps.worker.support.status import QueueStatus, WorkerStatus
from awa.core.telemetry.metrics import Family
from tests.apps.supervisor.supervised import FAST, WAIT_S
from tests.fixtures.commands import Awa, Start
from tests.fixtures.two_databases import outage
from tests.fixtures.waiting import until

MODULE = """
import asyncio, awa
client = awa.AsyncClient()

@client.task(dict, kind="quick")
async def quick(job): ...

@client.task(dict, kind="long")
async def long(job):
    await asyncio.sleep(600)
"""


@pytest.fixture
def site(
    start: Start, awa: Awa, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[httpx.Client]:
    """The health port of a worker with two processes, each with one slot."""
    monkeypatch.setenv("AWA_RUN_DIR", str(tmp_path / "run"))
    (tmp_path / "shop.py").write_text(MODULE)
    options = ("--processes", "2", "--queue", "default=1", "--health-port", "0")
    program = start("--json", "worker", "run", "shop:client", *options, **FAST)
    running = orjson.loads(program.line())["running"]
    assert running["processes"] == 2
    with httpx.Client(base_url=running["health_url"], timeout=WAIT_S) as client:
        yield client


def sample(site: httpx.Client, name: str, **labels: str) -> float | None:
    """Return one value of /metrics."""
    families = text_string_to_metric_families(site.get("/metrics").text)
    found = (one for family in families for one in family.samples)
    return next((one.value for one in found if (one.name, one.labels) == (name, labels)), None)


@pytest.mark.long
def test_metrics_cover_all_processes_and_never_decrease(site: httpx.Client, awa: Awa) -> None:
    until(lambda: site.get("/readyz").status_code == HTTPStatus.OK)
    awa("enqueue", "--kind", "quick", "--repeat", "20")
    ended = {"name": "awa_jobs_ended_total", "queue": "default", "outcome": "completed"}
    until(lambda: sample(site, **ended) == 20)
    until(lambda: sample(site, "awa_slots", queue="default") == 2)
    awa("enqueue", "--kind", "long", "--repeat", "5")
    until(lambda: sample(site, "awa_slots_busy", queue="default") == 2)
    until(lambda: sample(site, "awa_queue_available_jobs", queue="default") == 3)
    assert (sample(site, "awa_queue_oldest_available_seconds", queue="default") or 0) > 0
    until(lambda: sample(site, "awa_maintenance_running") == 1)
    assert sample(site, "awa_dead_letters", queue="default") == 0

    assert awa("worker", "check").code == 0
    for child in _children_of_workers():  # two for jobs, and one for maintenance
        os.kill(child, signal.SIGKILL)
    until(lambda: sample(site, "awa_worker_processes_replaced_total", reason="crashed") == 3)
    assert sample(site, **ended) == 20
    until(lambda: awa("worker", "check", "--ready").code == 0)


def test_worker_whose_claims_fail_is_not_ready(site: httpx.Client, awa: Awa, rows: Any) -> None:
    until(lambda: site.get("/readyz").status_code == HTTPStatus.OK)
    rows("ALTER FUNCTION awa.claim_jobs RENAME TO renamed")
    awa("enqueue", "--kind", "quick")
    until(lambda: "claim jobs of default" in site.get("/readyz").text)


def _children_of_workers() -> list[int]:
    (socket,) = Path(os.environ["AWA_RUN_DIR"]).iterdir()
    supervisor = socket.stem.removeprefix("worker-")
    return [child.pid for child in psutil.Process(int(supervisor)).children()]


@pytest.mark.long
def test_worker_survives_an_outage_of_the_database(
    site: httpx.Client, awa: Awa, database_url: str, server_url: str
) -> None:
    until(lambda: site.get("/readyz").status_code == HTTPStatus.OK)
    with outage(server_url, database_url):
        # Until the heartbeat is overdue, the reason can be that claims fail.
        until(lambda: site.get("/readyz").text.count("can't reach the database") == 2)
        assert site.get("/readyz").status_code == HTTPStatus.SERVICE_UNAVAILABLE
        ran = awa("worker", "check", "--ready")
        assert (ran.code, "database" in ran.err, len(ran.err.splitlines())) == (1, True, 1), ran.err
        until(lambda: sample(site, "awa_slots", queue="default") == 2)
        assert sample(site, "awa_queue_available_jobs", queue="default") is None

        for child in _children_of_workers():
            with suppress(ProcessLookupError):  # it was still starting when the outage began
                os.kill(child, signal.SIGKILL)
        # The new processes can't start either, and are started again.
        replaced = {"name": "awa_worker_processes_replaced_total", "reason": "crashed"}
        until(lambda: (sample(site, **replaced) or 0) >= 3)
        assert site.get("/healthz").status_code == HTTPStatus.OK
        assert awa("worker", "check").code == 0
    until(lambda: site.get("/readyz").status_code == HTTPStatus.OK)


def test_check_fails_without_a_worker(
    bare: Awa, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("AWA_RUN_DIR", str(tmp_path))
    ran = bare("--json", "worker", "check")
    assert (ran.code, ran.error["code"]) == (1, "unhealthy")


async def test_liveness_fails_if_no_process_has_worked_for_minutes() -> None:
    supervisor = Supervisor(("unused",), 1)
    health = Health(supervisor)
    assert (await health.healthz()).status == HTTPStatus.OK
    supervisor.healthy_s -= UNHEALTHY_AFTER_S + 1
    assert (await health.healthz()).status == HTTPStatus.SERVICE_UNAVAILABLE


async def test_readiness_tells_a_starting_process_from_one_that_has_ended() -> None:
    supervisor = Supervisor(("unused",), 1)
    health = Health(supervisor)
    assert b"worker process 1 is starting" in (await health.readyz()).body
    config = ProcessConfig(-1, 1, 1, announce=False)
    supervisor.current[1] = process = await WorkerProcess.launch(("sleep", "600"), config)
    assert b"worker process 1 is starting" in (await health.readyz()).body
    process.kill()
    await process.exited
    assert b"worker process 1 isn't running" in (await health.readyz()).body


async def test_scrape_does_not_wait_for_a_slow_database_or_a_frozen_process(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("awa.apps.supervisor.health.SCRAPE_MAX_S", 0.05)
    responds = asyncio.Event()

    async def slow(name: str, timeout_s: float) -> list[Family]:
        await responds.wait()
        return [Family("awa_depth", "", "gauge", "database", [("awa_depth", {}, 7.0)])]

    async def frozen(name: str, timeout_s: float) -> None:
        await asyncio.Event().wait()

    supervisor: Any = Supervisor(("unused",), 2)
    supervisor.current[1] = SimpleNamespace(request=frozen, responded_s=1.0)
    supervisor.current[2] = SimpleNamespace(request=slow, responded_s=2.0)
    health = Health(supervisor)
    async with asyncio.timeout(20):
        assert b"awa_depth" not in (await health.metrics()).body
        monkeypatch.setattr("awa.apps.supervisor.health.SCRAPE_MAX_S", 600)
        responds.set()
        assert b"awa_depth 7.0" in (await health.metrics()).body


async def test_health_port_limits_requests(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(http, "CONNECTIONS_MAX", 1)
    monkeypatch.setattr(http, "REQUEST_MAX_S", WAIT_S)

    async def page() -> Response:
        return json_response(HTTPStatus.OK, {})

    server = await asyncio.start_server(
        HttpServer({"/": page}).handle, "127.0.0.1", 0, limit=http.HEAD_MAX_BYTES
    )
    address = server.sockets[0].getsockname()

    async def send(request: bytes) -> bytes:
        reader, writer = await asyncio.open_connection(*address)
        writer.write(request)
        try:
            return await reader.read()
        except ConnectionResetError:
            return b""
        finally:
            writer.close()

    async with server:
        assert (await send(b"GET / HTTP/1.1\r\n\r\n")).startswith(b"HTTP/1.1 200 OK\r\n")
        assert (await send(b"PUT / HTTP/1.1\r\n\r\n")).startswith(b"HTTP/1.1 405 ")
        assert await send(b"GET / HTTP/1.1\r\nX: " + b"x" * http.HEAD_MAX_BYTES) == b""
        monkeypatch.setattr(http, "REQUEST_MAX_S", 0.5)
        # Both are disconnected: one after the time limit, one because there are too many.
        assert [*await asyncio.gather(send(b"GET"), send(b"GET"))] == [b"", b""]
        monkeypatch.setattr(http, "REQUEST_MAX_S", 600)
        _, silent = await asyncio.open_connection(*address)
        assert (await send(b"GET / HTTP/1.1\r\n\r\n")).startswith(b"HTTP/1.1 200 OK\r\n")
        silent.close()


@pytest.mark.parametrize(
    ("lost_in_default", "replacement_waits", "problem"),
    [(0, None, None), (0, "waits", "all slots of queue reports"), (10, None, "all its slots")],
)
async def test_lost_queue_fails_readiness_only_if_its_replacement_waits(
    lost_in_default: int, replacement_waits: str | None, problem: str | None
) -> None:
    queues = (QueueStatus("default", 10, 10, lost_in_default), QueueStatus("reports", 1, 1, 1))

    async def status() -> WorkerStatus:
        return WorkerStatus(None, 11, 11, lost_in_default + 1, 0.0, False, queues)

    async def request(name: str, _timeout_s: float) -> bool:
        return name == "sees_database"

    process: Any = SimpleNamespace(
        is_starting=False,
        is_stalled=False,
        replacement_waits=replacement_waits,
        exited=asyncio.Future(),
        status=status,
        request=request,
    )
    found = await _problem(process)
    assert problem in found if problem else found is None
