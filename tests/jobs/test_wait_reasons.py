"""Lists of jobs say why a waiting job can't start."""

import asyncio
from uuid import uuid4

import httpx
import pytest

from awa.batch.submit.submit import submit
from awa.jobs import wait_reasons
from tests.fixtures.reading import Page
from tests.rules.kit import create, end, serve, take_ids

HELD, PAUSED, KEY = "held by a rule", "queue paused", "waits for concurrency key"
VIEWER = {"Authorization": "Bearer viewer-token-0123456789"}


@pytest.fixture
async def expected(world) -> dict[int, list[str]]:
    """Jobs that wait for each reason, beside similar jobs that don't."""
    later = await world.now(later_s=3600)
    admitted, behind = await world.enqueue_keyed(2)
    await world.admit()
    reasons = {admitted: [], behind: [KEY]}
    for options, labels in [
        ({}, []),
        ({"kind": "bad"}, [HELD]),
        ({"kind": "bad", "run_at": later}, [HELD]),
        ({"kind": "bad", "queue": "off"}, [HELD, PAUSED]),
        ({"queue": "off"}, [PAUSED]),
        ({"queue": "off", "run_at": later}, []),
        ({"concurrency_key": "k", "concurrency_limit": 1, "run_at": later}, []),
        ({"kind": "doomed"}, ["held by an operation"]),
    ]:
        (job,) = await world.enqueue(**options)
        reasons[job] = labels
    await world.pause("off")
    await create(world, "hold", kind="bad")
    await submit(world.conn, "cancel", {"kind": "doomed"}, {}, hold_jobs=True)
    return reasons


def marks(page: Page) -> dict[int, list[str]]:
    return {
        int(row.one("input", name="id").attributes["value"]): [
            mark.text for mark in row.all("span", class_="wait-reason")
        ]
        for row in page.one("table", class_="jobs").one("tbody").all("tr")
    }


async def test_reasons_are_the_same_before_and_after_jobs_are_parked(world, expected):
    assert await wait_reasons.of_jobs(world.conn, list(expected)) == expected
    await serve(world)
    assert await wait_reasons.of_jobs(world.conn, list(expected)) == expected


async def test_limit_marks_only_the_jobs_that_it_holds(world):
    jobs = await world.enqueue(2)
    rule = await create(world, "limit", {"max_running": 1}, kind="k")
    assert await wait_reasons.of_jobs(world.conn, jobs[:1]) == {jobs[0]: []}
    assert await take_ids(world) == jobs[:1]
    assert await wait_reasons.of_jobs(world.conn, jobs) == {jobs[1]: [HELD]}
    await end(world, rule)
    await serve(world)
    assert await wait_reasons.of_jobs(world.conn, jobs) == {jobs[1]: []}


async def test_database_role_of_a_viewer_reads_the_reasons(world, expected):
    role = f"viewer_{uuid4().hex}"
    async with world.rolled_back():
        await world.conn.execute(f"CREATE ROLE {role}")
        await world.fetch("SELECT awa.grant_role(%s, 'viewer')", role)
        await world.conn.execute(f"SET LOCAL ROLE {role}")
        assert await wait_reasons.of_jobs(world.conn, list(expected)) == expected


async def test_console_marks_jobs_in_each_tab_and_order(console, expected):
    assert marks(await console.get("/jobs")) == expected
    assert marks(await console.get("/jobs", sort="kind")) == expected
    available = marks(await console.get("/jobs", q="state:available"))
    assert available | marks(await console.get("/jobs", q="state:scheduled")) == expected


async def test_command_marks_jobs_and_keeps_their_state_in_json(awa, expected):
    _, *lines = (await asyncio.to_thread(awa, "job", "list")).out.splitlines()
    by_id = {int(line.split()[0]): line for line in lines}
    for job, reasons in expected.items():
        assert f"  {', '.join(reasons) or '-'}  " in by_id[job]
    items = (await asyncio.to_thread(awa, "--json", "job", "list")).document["items"]
    assert {job["state"] for job in items} == {"available", "scheduled"}


async def test_fleet_marks_only_the_right_one_of_two_jobs_with_the_same_id(two, fleet_app, bare):
    await asyncio.to_thread(bare, "queue", "pause", "old", "--database=us")
    _, eu, us = (await asyncio.to_thread(bare, "job", "list")).out.splitlines()
    assert (PAUSED in eu, PAUSED in us) == (False, True)
    async with httpx.AsyncClient(
        transport=httpx.ASGITransport(fleet_app), base_url="http://localhost", headers=VIEWER
    ) as browser:
        page = Page(await browser.get("/jobs"))
    (marked,) = [row.text for row in page.all("tr") if PAUSED in row.text]
    assert "us" in marked.split()
