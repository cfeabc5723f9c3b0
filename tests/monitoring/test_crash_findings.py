"""Crashes are reported with their cause, and aren't held against the other kinds."""

import pytest

from tests.apps.worker.test_containment import crash
from tests.fixtures.deploys import worker_of
from tests.monitoring.test_incidents import fail, healthy, open_findings  # noqa: F401 (a fixture)


async def test_kind_is_named_once_it_has_crashed_more_often_than_one_job_can(world):
    await crash(world.conn, 3, "worker", "mail", "thumbnail", release="v7")
    await crash(world.conn, 1, "process", "thumbnail", release="v7")
    assert await open_findings(world) == []
    await crash(world.conn, 2, "process", "thumbnail", release="v7")
    (finding,) = await open_findings(world)
    assert (finding.code, finding.severity, finding.kind) == (
        "kind_crashes",
        "problem",
        "thumbnail",
    )
    assert "v7" in finding.title
    await worker_of(world.conn, "v8")
    assert await open_findings(world) == []


async def test_one_job_that_is_retried_into_more_crashes_does_not_accuse_its_kind(world):
    await crash(world.conn, 6, "process", "thumbnail")
    await world.conn.execute("UPDATE awa.crashes SET job_id = 1")
    assert await open_findings(world) == []


@pytest.mark.parametrize("error", ["RuntimeLost", "ProcessDied"])
async def test_no_breaker_is_offered_for_jobs_that_were_lost_in_a_crash(world, error):
    await fail(world, "mail", error=error)
    (finding,) = await open_findings(world)
    assert (finding.code, finding.offer) == ("jobs_failed", None)


async def test_attempts_that_do_not_count_are_not_explained_as_failures(world, client):
    await world.enqueue(30, kind="mail")
    spared = {"kind": "RuntimeLost", "error": "its worker is gone", "counts": False}
    await world.finish(await world.claim(30), "retried", error=spared)
    await fail(world, "charge", 2)
    assert (await client.explain_failures())["failures"] == 2


async def test_overview_counts_crashes(world, console):
    assert "Crashes" not in (await console.get("/")).one(class_="stats").text
    await crash(world.conn, 38, "worker", "mail")
    assert "Crashes 38" in (await console.get("/")).one(class_="stats").text
