"""A count says what it covers if retention has deleted jobs of its period."""

from asyncio import to_thread
from datetime import UTC, datetime, timedelta

import psycopg
import pytest

import awa
from tests.jobs.causes.scene import acme_fails

COVERS = "The count covers completed jobs since"
DELETE = "SELECT awa.advance_retention_horizon(now() - interval '1 day')"


@pytest.fixture
async def client(database_url):
    async with awa.AsyncClient(database_url) as made:
        yield made


@pytest.mark.parametrize("search", ["state:completed ended:<7d", "kind:gone age:<7d"])
async def test_every_interface_states_the_coverage(
    conn, client, awa, api, console, *, caplog, search
):
    await acme_fails(conn)
    assert "covers" not in (await to_thread(awa, "job", "count", search)).out
    await conn.execute(DELETE)
    assert COVERS in (await to_thread(awa, "job", "count", search)).out
    assert COVERS in (await api.get("/api/jobs/groups", params={"q": search})).text
    counts = await api.get("/api/jobs/counts", params={"q": search})
    assert COVERS in counts.headers["Awa-Warnings"]
    assert COVERS in (await console.get("/jobs", q=search, by="kind")).one(id="groups").text
    assert (await console.get("/jobs", q=search)).says("covers completed jobs since")
    for given in (search, {"finalized_at_gte": datetime.now(UTC) - timedelta(days=7)}):
        caplog.clear()
        await client.count_jobs(given)
        assert COVERS in caplog.text


@pytest.mark.parametrize(
    ("search", "covered"),
    [
        ("", ["completed"]),
        ("ended:<1h", []),
        ("age:<1h", []),
        ("state:available", []),
        ("state:failed ended:<7d", []),
        ("failed:<60d", ["failed"]),
        ("dead:<60d", []),
        ("ended:<60d", ["completed", "failed"]),
    ],
)
async def test_coverage_is_stated_only_for_jobs_that_may_be_missing(conn, api, search, covered):
    await conn.execute(DELETE)
    counts = (await api.get("/api/jobs/groups", params={"q": search})).json()
    assert [warning.split()[3] for warning in counts.get("warnings", [])] == covered


def test_fleet_states_the_coverage_of_its_shortest_history(two, bare):
    with psycopg.connect(two.urls["us"]) as conn:
        conn.execute(DELETE)
    assert COVERS in bare("job", "count", "ended:<7d").out
