"""Counts and explanations show positional arguments only to readers who may see all arguments."""

from uuid import uuid4

import psycopg
import pytest
from psycopg.conninfo import make_conninfo

import awa as api
from tests.fixtures.api import TOKENS
from tests.jobs.causes.scene import attempt, invoice

BY = "arg:args.0"
SHOWN = [("report.csv", 2), ("hunter2", 1), (None, 1)]
HIDDEN = [("•••", 2), ("•••", 1), (None, 1)]


@pytest.fixture
def jobs(database_url):
    with api.Client(database_url) as client:
        calls = [{"args": [value]} for value in ("report.csv", "report.csv", "hunter2")]
        client.insert_many([*calls, {}], kind="convert")
        yield client


def pairs(groups):
    return [(group["value"], group["jobs"]) for group in groups]


def test_python_counts_by_position_but_not_by_a_secret_name(jobs):
    assert pairs(jobs.count_jobs(by=BY)) == SHOWN
    with pytest.raises(api.ValidationError, match="is hidden"):
        jobs.count_jobs(by="arg:args.0.password")


@pytest.mark.usefixtures("jobs")
def test_command_shows_the_values_only_with_reveal(database_url, bare):
    role = f"viewer_{uuid4().hex}"
    with psycopg.connect(database_url, autocommit=True) as conn:
        conn.execute(f"CREATE ROLE {role}; SELECT awa.grant_role('{role}', 'viewer')")
    as_viewer = make_conninfo(database_url, options=f"-c role={role}")
    for url in (database_url, as_viewer):
        count = ["--database-url", url, "job", "count", "--by", BY, "--json"]
        assert pairs(bare(*count).document["items"]) == HIDDEN
        assert pairs(bare(*count, "--reveal").document["items"]) == SHOWN


@pytest.mark.parametrize("role", ["viewer", "operator", "admin"])
@pytest.mark.usefixtures("jobs")
async def test_api_and_console_show_the_values_only_to_admins(new_api, role):
    http, is_admin = new_api(tokens=TOKENS, token=role), role == "admin"
    counted = (await http.get("/api/jobs/groups", params={"by": BY})).json()
    assert pairs(counted["items"]) == (SHOWN if is_admin else HIDDEN)
    assert ("values are hidden" in str(counted.get("warnings"))) is not is_admin
    page = (await http.get("/jobs", params={"by": BY})).raise_for_status()
    assert ("hunter2" in page.text) is is_admin


async def test_failing_positional_argument_is_found_in_python_but_not_over_http(
    conn, database_url, new_api
):
    calls = [invoice(n, "acme", args=["working" if n % 5 else "broken.csv"]) for n in range(100)]
    await attempt(conn, calls, lambda job: "broken" in repr(job))
    async with api.AsyncClient(database_url) as client:
        (finding,) = (await client.explain_failures())["findings"]
    assert finding["traits"] == [{"by": BY, "value": "broken.csv"}]
    response = await new_api(tokens=TOKENS, token="viewer").get("/api/jobs/why")
    assert "broken" not in response.raise_for_status().text
