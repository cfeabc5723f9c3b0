"""`awa worker run` in a fleet."""

import json
from pathlib import Path

import httpx
import pytest

import awa
from awa.apps.commands.worker_databases import select_databases
from awa.toolkit.cli.options import Options
from tests.fixtures.commands import Start, with_limits
from tests.fixtures.two_databases import TwoDatabases
from tests.fixtures.waiting import eventually

APPLICATION = """
import os
import awa

client = awa.{client}

@client.task(queue="old")
async def send() -> int:
    return os.getpid()
"""
RUN = ("--json", "worker", "run", "shop:client")
PATIENT_SCRAPE = {
    "awa.apps.commands.worker_replies.MEMBER_TIMEOUT_S": 60.0,
    "awa.apps.supervisor.health.SCRAPE_MAX_S": 60.0,
    "awa.apps.supervisor.http.REQUEST_MAX_S": 60.0,
}


async def first_result(url: str) -> object:
    async with awa.AsyncClient(url) as client:
        return await client.result(1, timeout=120)


@pytest.mark.long
async def test_worker_is_ready_without_one_database_and_serves_it_later(
    two: TwoDatabases, start: Start, tmp_path: Path
) -> None:
    async def is_ready() -> bool:
        return (await http.get("/readyz")).status_code == 200

    client = "Fleet({{'eu': {eu!r}, 'us': lambda: {us!r}}})".format(**two.urls)
    (tmp_path / "shop.py").write_text(APPLICATION.format(client=client))
    with two.down("eu"):
        worker = start(
            *RUN, "--health-port=0", "--health-host=127.0.0.1", **with_limits(PATIENT_SCRAPE)
        )
        running = json.loads(worker.line())["running"]
        pid = await first_result(two.urls["us"])
        async with httpx.AsyncClient(base_url=running["health_url"], timeout=60) as http:
            await eventually(is_ready)
            metrics = (await http.get("/metrics")).text
    assert 'awa_database_up{database="eu"} 0' in metrics
    assert 'awa_database_up{database="us"} 1' in metrics
    assert await first_result(two.urls["eu"]) == pid
    worker.process.terminate()
    assert worker.end().code == 0


@pytest.mark.long
async def test_plain_client_serves_the_fleet_with_one_job_limit(
    two: TwoDatabases, start: Start, tmp_path: Path
) -> None:
    (tmp_path / "shop.py").write_text(APPLICATION.format(client="AsyncClient()"))
    assert start(*RUN, "--max-jobs-per-process", "1").line()
    assert await first_result(two.urls["eu"]) != await first_result(two.urls["us"])


@pytest.mark.sample(1)
@pytest.mark.parametrize("selection", ["name in the code", "configured name", "URL"])
async def test_worker_serves_only_the_selected_database(
    two: TwoDatabases, start: Start, tmp_path: Path, selection: str
) -> None:
    client, option, environment = {
        "name in the code": (f"Fleet({two.urls})", "--database=us", {"AWA_DATABASES": ""}),
        "configured name": ("AsyncClient()", "--database=us", {}),
        "URL": ("AsyncClient()", f"--database-url={two.urls['us']}", {}),
    }[selection]
    (tmp_path / "shop.py").write_text(APPLICATION.format(client=client))
    assert start(*RUN, option, **environment).line()
    await first_result(two.urls["us"])
    assert [bool(count) for count in two.counts("runtimes")] == [False, True]


def test_worker_refuses_a_selection_that_its_client_would_ignore(two: TwoDatabases) -> None:
    for client, options in [
        (awa.Fleet(), Options(database_url=two.urls["eu"])),
        (awa.Fleet(), Options(database="asia")),
        (awa.AsyncClient(), Options(database="asia")),
        (awa.AsyncClient(two.urls["eu"]), Options(database="us")),
        (awa.AsyncClient(two.urls["eu"]), Options(database="all")),
    ]:
        with pytest.raises(awa.ValidationError):
            select_databases(client, options)
