"""2,000 slow clients and ten greedy viewers disturb neither health, "hold all" nor a busy queue.

The server starts with the usual soft limit of 1,024 descriptors. The queue gets jobs at a steady
rate and has to keep up, because the attackers' own CPU time would lower the highest possible rate.
"""

import asyncio
import json
import resource
import sys
from collections import Counter
from pathlib import Path
from subprocess import PIPE
from time import monotonic

import httpx
import pytest

import awa
from tests.conventions.walk import ROOT
from tests.fixtures.commands import Start

SLOW_CLIENTS = 2_000
# On a busy machine, the slow clients may notice only after the measurement that they were closed.
CLOSED_MAX_S = 90
VIEWERS = [f"viewer{n}" for n in range(10)]
REQUESTS_PER_VIEWER = 10
JOBS_PER_S = 2_000
SLOW_PREVIEW = {
    "op_kind": "cancel",
    "spec": {},
    "filter": {"queue": "backlog", "args_contains": {"n": [-1]}},
}
BEGINNINGS = (
    b"",
    b"GET /healthz HTTP/1.1\r\nX-Slow: ",
    b"POST /api/session HTTP/1.1\r\nHost: localhost\r\nContent-Length: 4000\r\n\r\n",
)
WORKER = """
import awa
client = awa.AsyncClient()
@client.task(dict, kind="work", queue="work")
async def work(job): ...
"""


def bearer(name: str) -> dict[str, str]:
    return {"Authorization": f"Bearer {name}-token-0123456789"}


async def slow_client(port: int | None, number: int, was_closed: asyncio.Future[None]) -> None:
    """Send a byte every few seconds, and connect again when the server has closed."""
    beginning = BEGINNINGS[number % len(BEGINNINGS)]
    await asyncio.sleep(number / 1_000)
    while True:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        response = asyncio.gather(reader.read(), return_exceptions=True)
        try:
            while not (response.done() or writer.is_closing()):
                writer.write(beginning)
                beginning = beginning and b"x"
                await asyncio.sleep(4)
        finally:
            writer.close()
        beginning = BEGINNINGS[number % len(BEGINNINGS)]
        if not was_closed.done():
            was_closed.set_result(None)


async def greedy_viewer(url: str, name: str, seen: Counter[str]) -> None:
    async def repeat() -> None:
        while True:
            try:
                response = await http.post("/api/batch-ops/preview", json=SLOW_PREVIEW)
                seen[f"previews with status {response.status_code}"] += 1
            except httpx.TransportError:
                seen["previews disconnected"] += 1

    async with httpx.AsyncClient(
        base_url=url, headers=bearer(name), timeout=60, verify=False
    ) as http:
        await asyncio.gather(*(repeat() for _ in range(REQUESTS_PER_VIEWER)))


async def attack(url: str) -> None:
    """Attack until a line arrives on stdin. Runs in its own process, apart from the measurement."""
    seen: Counter[str] = Counter()
    closures = [asyncio.Future() for _ in range(SLOW_CLIENTS)]
    attacks = [slow_client(httpx.URL(url).port, n, closed) for n, closed in enumerate(closures)]
    attacks += [greedy_viewer(url, name, seen) for name in VIEWERS]
    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(one) for one in attacks]
        print("started", flush=True)
        await asyncio.to_thread(sys.stdin.readline)
        closed, _ = await asyncio.wait(closures, timeout=CLOSED_MAX_S)
        seen["slow clients closed"] = len(closed)
        for task in tasks:
            task.cancel()
    print(json.dumps(seen))


async def measure(client: awa.AsyncClient, url: str, seconds: int) -> dict[str, float]:
    """Return the completed jobs per second, and the slowest responses on new connections."""
    figures: dict[str, float] = {}
    began_s = monotonic()

    async def produce() -> None:
        for tick in range(1, 4 * seconds + 1):
            await asyncio.sleep(began_s + tick / 4 - monotonic())
            await client.insert_many([{}] * (JOBS_PER_S // 4), kind="work", queue="work")
        while await client.list_jobs(
            queue="work", state="available", limit=1
        ) or await client.list_jobs(state="running"):
            pass
        figures["jobs/s"] = round(seconds * JOBS_PER_S / (monotonic() - began_s))

    producing = asyncio.create_task(produce())
    headers = {**bearer("ops"), "Connection": "close"}
    async with httpx.AsyncClient(base_url=url, headers=headers, timeout=60) as http:
        while not producing.done():
            for path in ("/healthz", "/readyz", "/api/batch-ops/hold", "/api/batch-ops/release"):
                response = await http.request("POST" if "api" in path else "GET", path)
                assert response.status_code == 200, response.text
                figures[path] = max(
                    figures.get(path, 0), round(response.elapsed.total_seconds(), 3)
                )
            await asyncio.sleep(0.2)
    await producing
    return figures


@pytest.mark.soak
async def test_service_withstands_slow_clients_and_greedy_viewers(
    start: Start, database_url: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    roles = {"ops": "operator"} | dict.fromkeys(VIEWERS, "viewer")
    tokens = ",".join(f"{name}:{role}:{name}-token-0123456789" for name, role in roles.items())
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (1024, hard))
    server = start("--json", "serve", "--port", "0", AWA_API_TOKENS=tokens)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, 2 * SLOW_CLIENTS), hard))
    (tmp_path / "soak_app.py").write_text(WORKER)
    assert start("--json", "worker", "run", "soak_app:client", "--queue", "work=500").line()
    url = json.loads(server.line())["url"]
    assert server.process.stderr
    log = asyncio.create_task(asyncio.to_thread(server.process.stderr.read))
    try:
        async with awa.AsyncClient(database_url) as client:
            await client.insert_many(
                [{"n": list(range(100))}] * 50_000, kind="old", queue="backlog"
            )
            before = await measure(client, url, 10)
            attacker = await asyncio.create_subprocess_exec(
                sys.executable,
                "-m",
                "tests.soak.test_hostile_clients",
                url,
                cwd=ROOT,
                stdin=PIPE,
                stdout=PIPE,
            )
            assert attacker.stdout
            await attacker.stdout.readline()
            try:
                during = await measure(client, url, 30)
            finally:
                seen = json.loads((await attacker.communicate(b"stop\n"))[0])
    finally:
        server.interrupt()
    logged = await log
    with capsys.disabled():
        print(f"\nbefore: {before}\nduring: {during}\n{seen}, log: {len(logged):,} bytes")
    assert during.pop("jobs/s") > 0.9 * before["jobs/s"]
    assert max(during.values()) < 2
    assert seen["previews with status 429"]
    assert seen["slow clients closed"] == SLOW_CLIENTS
    assert len(logged) < 200_000
    assert "Traceback" not in logged


if __name__ == "__main__":
    asyncio.run(attack(sys.argv[1]))
