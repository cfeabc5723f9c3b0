"""An explanation's words agree with its figures, and it suggests only steps that can help."""

import pytest

import awa
from awa.jobs.causes import attempts
from tests.fixtures.engine import new_job
from tests.jobs.causes.scene import acme_fails, attempt

STOP_WORKERS = "UPDATE awa.runtimes SET state = 'stopped', ended_at = now() WHERE release = '2'"


@pytest.fixture
async def client(database_url):
    async with awa.AsyncClient(database_url) as made:
        yield made


async def run_jobs(conn, count, kind="mail", *, fail=False, release=None):
    jobs = [new_job(kind, "{}", "billing")] * count
    return await attempt(conn, jobs, lambda _: fail, release=release, outcome="retried")


async def recover(world):
    await world.promote(await world.now(later_s=7200))
    await world.finish(await world.claim(1000, "billing"))


async def test_recovered_jobs_are_neither_held_nor_retried(conn, client, monkeypatch):
    await recover(await acme_fails(conn, outcome="retried"))
    (finding,) = (await client.explain_failures())["findings"]
    alone = await client.explain_failures("tag:tenant:acme")
    for remedy, text in ((finding, finding["caveat"]), (alone, alone["verdict"])):
        assert (remedy["hold"], remedy["retry"]) == (None, None)
        assert "These jobs have recovered." in text
    monkeypatch.setattr(attempts, "FAILURES_MAX_ROWS", 15)
    (finding,) = (await client.explain_failures())["findings"]
    assert "in the sample have recovered" in finding["caveat"]
    assert finding["retry"]


async def test_release_is_paused_only_while_it_has_workers(conn, client):
    await run_jobs(conn, 20, fail=True, release="2")
    await run_jobs(conn, 60, release="1")
    await run_jobs(conn, 20, fail=True, release="2")
    (finding,) = (await client.explain_failures())["findings"]
    assert (finding["release"], finding["hold"]) == ("2", None)
    await conn.execute(STOP_WORKERS)
    (finding,) = (await client.explain_failures())["findings"]
    assert (finding["release"], finding["caveat"]) == (None, "The release has no live worker.")


async def test_healed_failures_have_supporting_figures_and_follow_a_live_cause(conn, client):
    world = await run_jobs(conn, 40, "charge", fail=True, release="1")
    await run_jobs(conn, 60, release="1")
    await recover(world)
    await run_jobs(conn, 40, fail=True, release="2")
    await run_jobs(conn, 10, release="1")
    await run_jobs(conn, 40, fail=True, release="2")
    live, healed = (await client.explain_failures())["findings"]
    assert live["release"] == "2"
    assert "100 % of the failures do, against 36 % of the successes" in healed["sentence"]


async def test_summary_keeps_the_seconds_and_says_how_it_counts(conn, client):
    await run_jobs(conn, 5, fail=True)
    found = await client.explain_failures(
        since="2020-01-01T16:38:10Z", until="2100-01-01T16:39:50Z"
    )
    assert "16:38:10 UTC to 2100-01-01 16:39:50 UTC" in found["summary"]
    assert "Each job's failures count once." in found["summary"]


async def test_card_says_when_it_includes_jobs_that_the_list_leaves_out(conn, console):
    await recover(await run_jobs(conn, 5, fail=True))
    await run_jobs(conn, 2, fail=True)
    query = {"q": "state:failed,retryable", "why": 1}
    assert (await console.get("/jobs", **query, any_state=1)).says(
        "includes jobs that have recovered"
    )
    assert not (await console.get("/jobs", **query)).says("includes jobs that have recovered")
