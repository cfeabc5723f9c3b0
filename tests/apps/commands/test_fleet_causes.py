"""In a fleet, a cause of failures is one row, with one command for all databases."""

import psycopg
import pytest

from tests.batch.kit import add_jobs
from tests.fixtures.engine import World


@pytest.fixture
async def failing(two):
    for jobs, url in enumerate(two.urls.values(), start=2):
        async with await psycopg.AsyncConnection.connect(url, autocommit=True) as conn:
            await conn.execute("INSERT INTO awa.queue_meta (queue, dlq_enabled) VALUES ('a', true)")
            world = await World.on(conn)
            await add_jobs(conn, jobs, queue="a")
            await world.finish(await world.claim(jobs, "a"), "failed", error={"error": "no route"})


def test_cause_has_the_jobs_of_all_databases_and_one_command(failing, bare):
    shown = bare("job", "causes").out
    assert (shown.split()[:2], shown.count("awa bulk retry")) == (["5", "jobs:"], 1)
    assert "--database" not in shown
    lines = [line.split()[:2] for line in bare("dlq", "depth").out.splitlines() if "work" in line]
    assert lines == [["5", "work"]]


def test_doctor_reports_a_shared_cause_once(failing, bare):
    shown = bare("doctor").out
    assert (shown.count("fail permanently"), shown.count("awa job list ")) == (1, 1)
    findings = bare("--json", "doctor").document["findings"]
    assert [one["database"] for one in findings if one["code"] == "jobs_failed"] == ["eu", "us"]
