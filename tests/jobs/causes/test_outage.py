"""During an outage, an explanation begins with the error, and blames nobody."""

from asyncio import to_thread

import pytest

import awa
from tests.jobs.causes.scene import attempt, invoice, is_of

DOWN = {"kind": "ConnectionError", "error": "503 Service Unavailable"}


@pytest.fixture
async def client(database_url):
    async with awa.AsyncClient(database_url) as made:
        yield made


async def run(conn, calls, *, error=None, release="1"):
    jobs = [invoice(0, tenant) for tenant, count in calls.items() for _ in range(count)]
    return await attempt(conn, jobs, lambda _: bool(error), release=release, error=error)


@pytest.mark.parametrize("release", ["1", "2"])
@pytest.mark.parametrize("calls", [{"acme": 3, "globex": 30, "initech": 7}, {"globex": 40}])
async def test_outage_is_blamed_on_no_tenant_and_no_release(conn, client, awa, calls, release):
    before = await (await run(conn, {"acme": 200, "globex": 5, "initech": 30})).now()
    await run(conn, calls, error=DOWN, release=release)
    found = await client.explain_failures()
    assert (found["findings"], found["hold"], found["release"]) == ([], None, None)
    assert found["verdict"].startswith("All fail alike")
    assert ("Only release 2" in found["verdict"]) is (release == "2")
    out = " ".join((await to_thread(awa, "why")).out.split())
    assert out.startswith("ConnectionError: 503 Service Unavailable (40 of 40 failures, since")
    assert ("rule hold" in out, "release pause" in out) == (False, False)
    assert "or earlier" not in out
    assert "or earlier" in (await client.explain_failures(since=before))["summary"]
    await run(conn, {"acme": 200, "globex": 5}, release=release)
    assert (await client.explain_failures())["findings"] == []


async def test_tenant_that_only_ran_at_the_end_of_an_outage_is_not_blamed(conn, client):
    await run(conn, {"acme": 200})
    await run(conn, {"acme": 3}, error=DOWN)
    await run(conn, {"globex": 30}, error=DOWN)
    await run(conn, {"acme": 100})
    assert (await client.explain_failures())["findings"] == []


async def test_two_tenants_that_fail_while_others_succeed_are_both_found(conn, client):
    jobs = [invoice(n) for n in range(200)]
    await attempt(conn, jobs, lambda job: is_of("acme")(job) or is_of("hooli")(job))
    holds = {finding["hold"] for finding in (await client.explain_failures())["findings"]}
    assert holds == {"tag:tenant:acme", "tag:tenant:hooli"}


async def test_finding_names_its_own_error_if_an_outage_had_another(conn, client):
    jobs = [invoice(n) for n in range(200)]
    await attempt(conn, jobs, is_of("acme"), error={"kind": "KeyError", "error": "total"})
    (finding,) = (await client.explain_failures())["findings"]
    assert "KeyError" not in finding["sentence"]  # the summary names it
    await run(conn, {"globex": 15, "initech": 15, "hooli": 15}, error=DOWN)

    found = await client.explain_failures()

    assert found["summary"].startswith("ConnectionError")
    (finding,) = [one for one in found["findings"] if "acme" in one["sentence"]]
    assert "KeyError: total (40 of 40 failures" in finding["sentence"]


async def test_search_of_a_finding_lists_only_its_failures(conn, client):
    await run(conn, {"acme": 7}, error=DOWN)
    start = await (await run(conn, {"acme": 12})).now()
    await run(conn, {"acme": 12})
    await attempt(conn, [invoice(n) for n in range(200)], is_of("acme"))
    (finding,) = (await client.explain_failures(since=start))["findings"]
    assert len(await client.list_jobs(finding["search"])) == 40


async def test_error_is_shown_without_the_secrets_of_its_job(conn, api):
    error = {"kind": "AuthError", "error": "sk-expired-1 is refused by https://a:hunter2@bank/\x1b"}
    await attempt(conn, [invoice(0, api_key="sk-expired-1")] * 3, lambda _: True, error=error)
    summary = (await api.get("/api/jobs/why")).json()["summary"]
    assert summary.startswith("AuthError: ")
    assert not [secret for secret in ("sk-expired", "hunter2", "\x1b") if secret in summary]


async def test_status_codes_are_different_errors_everywhere(conn, client, awa, api, console):
    for status, jobs in ((503, 10), (404, 5)):
        await run(conn, {"acme": jobs}, error={"kind": "HTTPError", "error": f"HTTP {status}"})
    label = "HTTPError: HTTP 404 or 503"
    (group,) = (await api.get("/api/jobs/groups?by=cause")).json()["items"]
    assert (group["error"], group["jobs"]) == (label, 15)
    assert [(one["error"][-3:], one["jobs"]["jobs"]) for one in group["variants"]] == [
        ("503", 10),
        ("404", 5),
    ]
    lines = (await to_thread(awa, "job", "count", "--by", "cause")).out.splitlines()
    assert [(line.split()[1], line.split()[-1]) for line in lines[1:3]] == [
        ("10", "503"),
        ("5", "404"),
    ]
    assert f"15 jobs: {label}" in (await to_thread(awa, "job", "causes")).out
    panel = (await console.get("/jobs", by="cause")).one(id="groups")
    assert label in panel.text
    assert "5 jobs: HTTPError: HTTP 404" in panel.text
    assert (await console.follow(panel.link("cause"))).says("15 jobs")
    assert (await client.explain_failures())["summary"].startswith("HTTPError: HTTP 503 (10 of 15")


@pytest.mark.parametrize("address", ["10.0.0.{}:443", "('10.0.0.{}', 443)", "[2001:db8::{}]:443"])
async def test_addresses_of_a_service_are_one_error(conn, client, awa, address):
    for n in range(1, 10):
        error = {"kind": "OSError", "error": f"can't connect to {address.format(n)}"}
        await run(conn, {"acme": 3}, error=error)
    (group,) = await client.count_jobs(by="cause")
    assert (group["jobs"], "variants" in group) == (27, False)
    assert "(27 of 27 failures" in (await client.explain_failures())["summary"]
    assert "differ" not in (await to_thread(awa, "job", "causes")).out
