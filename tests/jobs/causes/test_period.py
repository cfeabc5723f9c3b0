"""An explanation compares the attempts of one period, and blames only a guilty release."""

from asyncio import to_thread
from datetime import timedelta
from importlib.resources import files
from urllib.parse import urlencode

import pytest
from psycopg import AsyncConnection

import awa
from awa.core.engine.maintaining.maintenance_tasks import retain_finished
from tests.batch.kit import new_runner, operate, pool_of
from tests.fixtures.api import fields_of
from tests.jobs.causes.scene import ERROR, acme_fails, attempt, invoice

OTHER_ERROR = {"kind": "KeyError", "error": "the currency is missing"}
FORGET_WORKERS = "UPDATE awa.runtimes SET id = gen_random_uuid() WHERE release = %s"


@pytest.fixture
async def client(database_url):
    async with awa.AsyncClient(database_url) as made:
        yield made


async def deploy(conn, release, *, failing=0, succeeding=0):
    """Run jobs that differ only in their outcome. The failing ones then await a retry."""
    outcomes = iter([True] * failing + [False] * succeeding)
    jobs = [invoice(0)] * (failing + succeeding)
    return await attempt(conn, jobs, lambda _: next(outcomes), release=release, outcome="retried")


async def run_again(world, *, recovering=0, error=ERROR):
    """Run the jobs that await a retry, and return the ids of those that fail again."""
    await world.promote(await world.now(later_s=7200))
    claimed = await world.claim(1000, "billing")
    if recovering:
        await world.finish(claimed[:recovering])
    if failing := claimed[recovering:]:
        await world.finish(failing, "retried", error=error, delay_s=3600.0)
    return [job.job_id for job in failing]


async def bad_deploy(conn):
    """Release 1 works, and 40 jobs fail on release 2 beside it. Returns the time after that."""
    await deploy(conn, "2", failing=20, succeeding=5)
    await deploy(conn, "1", succeeding=60)
    return await (await deploy(conn, "2", failing=20, succeeding=5)).now()


def blamed(explanation):
    return [finding["release"] for finding in explanation["findings"]]


async def test_every_interface_compares_only_the_period(conn, client, awa, api, console):
    start = await (await deploy(conn, "0", failing=5, succeeding=100)).now()
    end = await (await deploy(conn, "1", failing=20, succeeding=80)).now()
    await deploy(conn, "2", failing=60, succeeding=240)
    since, until = start.isoformat(), end.isoformat()
    bounds = {"since": since, "until": until}
    found = await client.explain_failures(**bounds)
    assert (found["since"], found["until"], found["findings"]) == (start, end, [])
    assert (found["failures"], found["successes"]) == (20, 80)
    summary = found["summary"]
    assert (await api.get("/api/jobs/why", params=bounds)).json()["summary"] == summary
    ran = await to_thread(awa, "why", "--since", since, "--until", until)
    assert "20 failed attempts with 80" in ran.out
    for query in (
        bounds,
        {"q": f"errored:>={since} errored:<{until}"},
        {"q": f"state:retryable errored:>={since} errored:<{until}"},
        {"q": f"failed:>={since} failed:<{until}", "since": "1d"},
    ):
        page = await console.get(f"/jobs?why=1&{urlencode(query)}")
        assert summary in page.one(id="why").text


async def test_search_by_the_time_of_ending_also_limits_the_successes(conn, client):
    end = await (await acme_fails(conn)).now()
    await deploy(conn, "2", succeeding=30)
    found = await client.explain_failures({"finalized_at_lt": end})
    assert (found["failures"], found["successes"]) == (20, 80)


async def test_impossible_periods_are_reported(api, client):
    for query in ("until=soon", "since=1h&until=2h", "until=0001-01-01T00:10:00Z"):
        assert fields_of(await api.get(f"/api/jobs/why?{query}")) == {"until"}
    found = await client.explain_failures("errored:>3h", since="1h")
    assert "outside the period" in found["summary"]


async def test_period_without_a_start_falls_back_to_the_last_failure_before_its_end(conn, client):
    world = await deploy(conn, "1", failing=5)
    await run_again(world)
    await run_again(world)
    now = await world.now()
    for position, hours in (("0", 9), ("1", 5)):
        await conn.execute(
            "UPDATE awa.deferred_jobs SET errors = jsonb_set(errors, %s, to_jsonb(%s))",
            [[position, "at"], now - timedelta(hours=hours)],
        )
    found = await client.explain_failures(until="2h")
    assert found["failures"] == 5
    assert found["until"] == now.replace(microsecond=0) - timedelta(hours=4)


async def test_guilty_release_is_found_after_its_jobs_ran_on_the_next(conn, client, awa, follow):
    end = await bad_deploy(conn)
    world = await deploy(conn, "3", succeeding=20)
    cancelled, *failing = await run_again(world, recovering=10)
    await world.cancel([cancelled])
    assert blamed(await client.explain_failures()) == ["2"]
    await deploy(conn, "3", failing=3)
    found = await client.explain_failures(until=end)
    assert (found["failures"], found["successes"], blamed(found)) == (40, 70, ["2"])
    assert "10 completed later" in found["summary"]
    assert len(await client.list_jobs(found["findings"][0]["search"])) == 40
    ran = await to_thread(awa, "why", "--until", end.isoformat())
    await follow(ran.out, "after the fix", source="jobs/causes/cli.py", changes=failing)


async def test_retry_of_a_release_says_which_jobs_it_cannot_select(conn, client):
    await deploy(conn, "1", failing=2)
    end = await bad_deploy(conn)
    await run_again(await deploy(conn, "3"))
    (finding,) = (await client.explain_failures(until=end))["findings"]
    assert "leaves out 40 jobs" in finding["caveat"]


async def test_retry_never_selects_recovered_or_cancelled_jobs(conn, client):
    world = await deploy(conn, "1", failing=3)
    cancelled, failing = await run_again(world, recovering=1)
    await world.cancel([cancelled])
    assert (await client.explain_failures("state:completed,cancelled"))["retry"] is None
    found = await client.explain_failures("state:completed,cancelled,retryable")
    assert [job.id for job in await client.list_jobs(found["retry"])] == [failing]


async def test_release_and_error_in_a_search_apply_to_the_attempt(conn, client):
    end = await bad_deploy(conn)
    (cause,) = await client.count_jobs("state:retryable", by="cause")
    await run_again(await deploy(conn, "3"), error=OTHER_ERROR)
    for search in ("release:2", "error:tax", "-error:currency", f"cause:{cause['value']}"):
        assert (await client.explain_failures(search, until=end))["failures"] == 40
        assert (await client.explain_failures(search, since=end))["failures"] == 0
    (cause,) = await client.count_jobs("state:retryable", by="cause")
    for search in ("release:3", "-release:2", "error:currency", f"cause:{cause['value']}"):
        assert (await client.explain_failures(search))["failures"] == 40


async def test_jobs_that_fail_before_and_after_a_deploy_blame_neither_release(conn, client):
    start = await (await deploy(conn, "1", failing=40)).now()
    await deploy(conn, "1", succeeding=100)
    await run_again(await deploy(conn, "2", succeeding=100))
    for since in (None, start):
        found = await client.explain_failures(since=since)
        assert (found["failures"], blamed(found)) == (40, [])


async def test_another_error_on_the_other_release_does_not_excuse_the_guilty_one(conn, client):
    await bad_deploy(conn)
    await run_again(await deploy(conn, "1"), error=OTHER_ERROR)
    assert blamed(await client.explain_failures()) == ["2"]


async def test_outage_that_heals_on_the_same_release_is_not_blamed_on_it(conn, client):
    await deploy(conn, "1", succeeding=120)
    await run_again(await deploy(conn, "2", failing=40), recovering=40)
    assert blamed(await client.explain_failures()) == []
    await deploy(conn, "2", succeeding=40)
    assert blamed(await client.explain_failures()) == []


async def test_failures_on_unknown_workers_are_not_attributed_to_a_later_release(conn, client):
    end = await bad_deploy(conn)
    await run_again(await deploy(conn, "3"), recovering=20)
    await conn.execute(FORGET_WORKERS, ["2"])
    found = await client.explain_failures(until=end)
    assert (blamed(found), found["release"]) == ([], None)
    assert "The release is unknown for 40 failed attempts." in found["summary"]


async def test_successes_on_unknown_workers_are_no_evidence_against_a_release(conn, client):
    await bad_deploy(conn)
    await conn.execute(FORGET_WORKERS, ["1"])
    assert blamed(await client.explain_failures()) == []


@pytest.mark.parametrize("deletion", ["prune", "own rows", "erase"])
async def test_nothing_is_blamed_where_successes_were_deleted(conn, client, database_url, deletion):
    world = await deploy(conn, "1", failing=20)
    await world.enqueue(80, "billing", kind="send_invoice")
    details = {"metadata": {"sent": True}} if deletion == "own rows" else {}
    await world.finish(await world.claim(queue="billing"), **details)
    if deletion == "prune":
        await world.rotate()
        assert await world.prune() == "pruned"
    elif deletion == "own rows":
        assert await retain_finished(conn, keep_s=3600, completed_keep_s=0) == 80
    else:
        await erase(conn, database_url, {"state": "completed"})
    start = await world.now()
    await deploy(conn, "3", failing=2, succeeding=80)
    for until in (start, None):
        found = await client.explain_failures(until=until)
        assert (found["findings"], found["hold"], found["release"]) == ([], None, None)
        assert "deleted" in found["verdict"]
    assert "deleted" in (await client.explain_failures("error:recovered"))["summary"]
    await bad_deploy(conn)
    assert blamed(await client.explain_failures(since=start)) == ["2"]


@pytest.mark.parametrize(("keep_s", "releases"), [(0, []), (600, ["2"])])
async def test_upgrade_assumes_that_expired_successes_were_deleted(conn, client, keep_s, releases):
    await bad_deploy(conn)
    await conn.execute("INSERT INTO awa.ring_retention (keep_s) VALUES (%s)", [keep_s])
    await conn.execute("DELETE FROM awa.retention_horizon")
    migration = files("awa") / "core/schema/migrations/0050_retention_horizon_start.sql"
    await conn.execute(migration.read_text())
    assert blamed(await client.explain_failures()) == releases


async def erase(conn, database_url, *filters):
    async with pool_of(database_url) as pool:
        runner = await new_runner(conn, pool)
        for fields in filters:
            assert (await operate(conn, runner, "erase", {}, fields))["processed"]
    # The test's runner has a clock that is ahead.
    await conn.execute("UPDATE awa.batch_operations SET finalized_at = now()")


async def test_small_and_unrelated_erasures_do_not_hide_a_guilty_release(
    world, client, database_url
):
    await bad_deploy(world.conn)
    (job,) = await client.list_jobs("state:completed", limit=1)
    for name in ("a", "b", "c"):
        await world.enqueue(20, name, kind=name)
    filters = [{"ids": [job.id]}, {"queue": "a"}, {"kinds": ["b"]}, {"state": "available"}]
    await erase(world.conn, database_url, *filters)
    assert blamed(await client.explain_failures()) == ["2"]


async def test_deletion_before_the_first_failure_does_not_hide_a_guilty_release(conn, client):
    await deploy(conn, "0", succeeding=5)
    # The first time is from a wrong clock, and the last from a job that was kept for long.
    for offset in ("1 day", "0", "-1 day"):
        await conn.execute("SELECT awa.advance_retention_horizon(now() + %s::interval)", [offset])
    await bad_deploy(conn)
    found = await client.explain_failures()
    assert (found["successes"], blamed(found)) == (70, ["2"])
    assert "deleted" in found["summary"]


async def test_fleet_compares_the_same_period_in_each_database(two):
    async with (
        await AsyncConnection.connect(two.urls["eu"], autocommit=True) as eu,
        await AsyncConnection.connect(two.urls["us"], autocommit=True) as us,
        awa.Fleet(two.urls) as fleet,
    ):
        await bad_deploy(eu)
        end = await bad_deploy(us)
        for conn in (eu, us):
            await run_again(await deploy(conn, "3"), recovering=20)
        found = await fleet.explain_failures(until=end)
    assert (found["failures"], found["successes"], blamed(found)) == (80, 140, ["2"])
