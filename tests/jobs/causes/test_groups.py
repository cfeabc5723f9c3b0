"""Counting jobs by a value, from Python, the command line, HTTP and the console."""

from collections import Counter
from dataclasses import replace
from datetime import UTC, datetime

import pytest

import awa
from awa.core.db import reading
from awa.core.errors import TooSlow
from awa.core.query.filter import JobFilter
from awa.core.query.finding.matches import Matches
from awa.core.query.redaction.masking import DEFAULT_MASK
from awa.core.query.searching.narrowing import narrowed
from awa.core.query.searching.search import parse
from awa.jobs.causes import groups
from tests.fixtures.api import fields_of
from tests.jobs.causes.scene import acme_fails, attempt, invoice


@pytest.fixture
async def client(database_url):
    async with awa.AsyncClient(database_url) as made:
        yield made


def pairs(rows):
    return [(row["value"], row["jobs"]) for row in rows]


async def test_jobs_in_every_state_are_counted_once_from_a_sample_too(mixed, client):
    cursor = await mixed.conn.execute("SELECT state, kind, queue, tags FROM awa.jobs")
    jobs = await cursor.fetchall()
    for by, values in {
        "state": [job[0] for job in jobs],
        "kind": [job[1] for job in jobs],
        "queue": [job[2] for job in jobs],
        "tags": [tag for job in jobs for tag in job[3] or [None]],
    }.items():
        rows = await client.count_jobs(by=by)
        assert dict(pairs(rows)) == Counter(values)
        assert [row["jobs"] for row in rows] == sorted(Counter(values).values(), reverse=True)
        assert all(row["exact"] for row in rows)
    sampled = await groups._matches(JobFilter(), "state").of_sample(mixed.conn)
    assert dict(pairs(sampled)) == Counter(job[0] for job in jobs)


async def test_jobs_are_counted_by_tag_release_and_cause(conn, client):
    await acme_fails(conn, release="1.5.0")
    await attempt(conn, [invoice(n, "acme") for n in range(7)], lambda _: False, release="1.4.0")
    waiting = await client.insert({}, kind="other")
    largest = await client.count_jobs({}, by="tag:tenant", limit=2)
    assert pairs(largest) == [("acme", 27), ("globex", 20)]
    assert pairs(await client.count_jobs(by="release")) == [("1.5.0", 100), ("1.4.0", 7), (None, 1)]
    (cause,) = await client.count_jobs({"state": "failed"}, by="cause")
    assert (cause["jobs"], cause["error"]) == (20, "KeyError: no tax rate")
    same = {"error_fingerprint": cause["value"], "release": "1.5.0"}
    assert pairs(await client.count_jobs(same, by="tag:tenant")) == [("acme", 20)]
    assert pairs(await client.count_jobs({"ids": [waiting.id]}, by="kind")) == [("other", 1)]
    assert await client.count_jobs({"ids": []}) == await client.count_jobs({"kind": "no"}) == []


@pytest.mark.parametrize("start", ["-tag:old", "in:c.id=17,x", "in:n=1"])
async def test_each_value_narrows_the_search_to_the_jobs_that_it_counts(conn, client, start):
    values = [17, "17", 17.0, 2.5, True, "true", "", "x", 'a "b", c', "007", "x*", "\x9b"]
    args = [{"n": 1, "c": {"id": value}} for value in [*values, None, [1], {}]]
    await client.insert_many(args, kind="k")

    async def count(text, by):
        wanted = parse(text, now=datetime.now(UTC)).filter
        return pairs(await groups._matches(wanted, by).of_all(conn))

    counted = dict(await count(start, "arg:c.id"))
    assert (counted["17"], narrowed(start, "arg:c.id", None)) == (3, None)
    for value in counted.keys() - {None}:
        text = narrowed(start, "arg:c.id", value)
        assert text.isprintable()
        assert not text.startswith("-")
        assert await count(text, "kind") == [("k", counted[value])], text


@pytest.mark.parametrize("by", ["", "tag", "tag:", "arg:", "tenant", None, "arg:user.password"])
async def test_unknown_or_hidden_value_is_refused(by):
    with pytest.raises(awa.ValidationError) as refused:
        await awa.AsyncClient("postgresql:///none").count_jobs(by=by)
    assert [problem.field for problem in refused.value.fields] == ["by"]


async def test_estimates_say_so(conn, client, api, console, monkeypatch):
    of_all = Matches.of_all

    async def only_when_asked(self, conn, *max_ms):
        if max_ms:
            raise TooSlow("too slow")
        return await of_all(self, conn, reading.QUERY_MAX_MS)

    monkeypatch.setattr(Matches, "of_all", only_when_asked)
    await acme_fails(conn)
    assert {row["exact"] for row in await client.count_jobs(by="tags")} == {False}
    assert {row["exact"] for row in await client.count_jobs(by="tags", exact=True)} == {True}
    none = (await api.get("/api/jobs/groups", params={"kind": "rare"})).json()
    assert (none["items"], none["exact"], none["bound"]) == ([], False, "at_least")
    panel = (await console.get("/jobs", by="kind")).one(id="groups")
    assert "about 100" in panel.text
    assert "about" not in (await console.follow(panel.link("exact=1"))).one(id="groups").text


async def test_many_jobs_are_estimated_from_the_sample(world):
    await world.enqueue(750, kind="a")
    await world.enqueue(2250, kind="b")
    few = replace(groups._matches(JobFilter(), "kind"), sample_jobs=600, exact_max_jobs=1000)
    rows, is_exact = await few.read(world.conn)
    assert not is_exact
    assert rows[0]["sampled"] < 1500
    assert dict(pairs(rows)) == pytest.approx({"a": 750, "b": 2250}, rel=0.4)


async def test_too_many_values_are_refused(conn, monkeypatch):
    monkeypatch.setattr(groups, "GROUPS_MAX_COUNT", 3)
    await acme_fails(conn)
    with pytest.raises(TooSlow):
        await groups.count_by(conn, JobFilter(), "tags", mask=DEFAULT_MASK)


async def test_api_counts_a_search(conn, api):
    await acme_fails(conn)
    params = {"q": "state:completed", "by": "tag:tenant", "limit": 1}
    found = (await api.get("/api/jobs/groups", params=params)).json()
    assert found["items"] == [{"value": "globex", "jobs": 20, "exact": True}]
    assert (found["values"], found["jobs"], found["bound"]) == (4, 80, "exact")
    assert fields_of(await api.get("/api/jobs/groups?by=arg:token")) == {"by"}


async def test_value_that_no_job_has_gets_a_hint(conn, api):
    await attempt(conn, [invoice(1, to={"iso": "de"}, token="t")], lambda _: False)
    (warning,) = (await api.get("/api/jobs/groups?by=arg:to")).json()["warnings"]
    assert warning.endswith("by tag:tenant, arg:order, arg:to.iso.")


def test_different_values_look_different():
    values = ["a", "a ", "", None, "(none)", True, "true", "a\n"]
    assert len({groups.label(value).strip() for value in values}) == len(values)


async def test_console_offers_values_and_each_line_narrows_the_search(conn, console):
    await attempt(conn, [invoice(n, token="t0ps3cret") for n in range(10)], lambda _: False)
    page = await console.get("/jobs", q="age:<1h")
    assert not [link for link in page.links() if "by=arg%3Atoken" in link]
    page = await console.follow(page.link("by=tag%3Atenant"))
    page = await console.follow(page.one(id="groups").link("acme"))
    assert page.one(id="q").attributes["value"] == "age:<1h tag:tenant:acme"
    refused = await console.get("/jobs", by="arg:token")
    assert "hidden" in refused.one(id="groups").text
    assert "t0ps3cret" not in refused.html


def test_command_warns_about_a_second_grouping(awa):
    ran = awa("job", "count", "--by", "queue", "--by", "kind")
    assert (ran.code, "Only the last --by counts" in ran.out) == (0, True)


def test_command_counts_a_fleet_together_and_names_a_missing_database(two, bare):
    two.enqueue("eu", 2)
    two.enqueue("us", 3)
    lines = bare("job", "count", "--by", "queue", "--limit", "1").out.splitlines()
    assert lines[1].split()[:2] == ["email", "5"]
    assert lines[2:] == ["Total: 7 jobs.", "To see 1 more value, raise --limit."]
    with two.down("us"):
        ran = bare("--json", "job", "count")
    assert (ran.code, ran.document["jobs"], list(ran.document["unreachable"])) == (1, 3, ["us"])


async def test_fleet_adds_up_its_databases_and_names_a_missing_one(two):
    two.enqueue("us", 3)
    async with awa.Fleet(two.urls) as fleet:
        assert pairs(await fleet.count_jobs(by="queue")) == [("email", 3), ("old", 2)]
        with two.down("us"):
            rows = await fleet.count_jobs(by="queue")
    assert (rows, list(rows.unreachable)) == ([{"value": "old", "jobs": 1, "exact": False}], ["us"])
