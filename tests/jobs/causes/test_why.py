"""Explaining failures, with real jobs."""

import asyncio
import json
from datetime import UTC, datetime
from random import Random

import pytest
from psycopg import AsyncConnection

import awa
from awa.core.errors import TooSlow
from awa.core.query.finding.matches import Matches
from awa.core.query.redaction.masking import DEFAULT_MASK, masking
from awa.core.query.searching.search import parse
from awa.jobs.causes import attempts
from tests.fixtures.api import fields_of
from tests.fixtures.engine import new_job
from tests.jobs.causes.scene import ERROR, acme_fails, attempt, invoice, is_of

ACME = {"by": "tags", "value": "tenant:acme"}


@pytest.fixture
async def client(database_url):
    async with awa.AsyncClient(database_url) as made:
        yield made


@pytest.mark.parametrize("is_sampled", [False, True])
async def test_tenant_that_fails_in_one_release_is_found(conn, client, monkeypatch, is_sampled):
    async def refuse(*_):
        raise TooSlow("too slow")

    if is_sampled:
        monkeypatch.setattr(Matches, "of_all", refuse)
    await attempt(conn, [invoice(n) for n in range(100)], lambda _: False, release="1.4.0")
    await acme_fails(conn, release="1.5.0", outcome="retried")
    found = await client.explain_failures()
    (finding,) = found["findings"]
    assert (found["failures"], found["successes"]) == (20, 180)
    assert found["failed_jobs"].exact is not is_sampled
    assert finding["traits"] == [ACME, {"by": "release", "value": "1.5.0"}]
    assert (finding["failure_share"], finding["success_share"]) == (1, 0)
    assert finding["hold"] == "tag:tenant:acme"
    retried = parse(finding["retry"], now=datetime.now(UTC)).filter
    assert (retried.tag, retried.release) == ("tenant:acme", "1.5.0")
    assert (retried.states, retried.failed_at_gte) == (["failed", "retryable"], found["since"])


async def test_release_and_tenant_of_the_search_are_not_blamed(conn, client):
    await acme_fails(conn, release="1.5.0")
    found = await client.explain_failures({"release": "1.5.0", "tag": "tenant:acme"})
    assert (found["hold"], found["release"]) == (None, None)


async def test_noise_gives_no_finding_and_no_hold(conn, client):
    random = Random(1)
    jobs = [invoice(n, plan=random.choice("abc")) for n in range(300)]
    await attempt(conn, jobs, lambda _: random.random() < 0.2)
    found = await client.explain_failures()
    assert (found["findings"], found["hold"]) == ([], None)
    assert found["verdict"].startswith("Nothing stands out")


async def test_failures_that_a_retry_repaired_count_once_and_cancellations_never(conn, client):
    world = await acme_fails(conn, outcome="retried")
    for outcome, details in (("retried", {"error": ERROR, "delay_s": 3600.0}), ("completed", {})):
        await world.promote(await world.now(later_s=7200))
        assert len(await world.finish(await world.claim(queue="billing"), outcome, **details)) == 20
    await world.cancel(await world.enqueue(30, "billing", kind="send_invoice"), "not wanted")
    await world.enqueue(30, kind="renamed")
    await world.return_unknown()
    found = await client.explain_failures()
    assert (found["failures"], found["successes"]) == (20, 100)
    assert [one["traits"] for one in found["findings"]] == [[ACME]]


async def test_failure_still_counts_after_its_job_was_cancelled(conn, client):
    world = await acme_fails(conn, outcome="retried")
    await world.cancel([job.id for job in await client.list_jobs(state="retryable")], "too late")
    assert (await client.explain_failures())["failures"] == 20


async def test_search_selects_the_failures_and_the_same_work_among_successes(conn, client):
    await acme_fails(conn)
    found = await client.explain_failures({"state": "failed", "error_contains": "tax"})
    assert (found["failures"], found["successes"]) == (20, 80)
    assert found["findings"][0]["hold"] == "tag:tenant:acme"
    alone = await client.explain_failures({"tag": "tenant:acme"})
    assert (alone["successes"], alone["findings"]) == (0, [])
    assert "All fail alike" in alone["verdict"]
    none = await client.explain_failures({"tag": "tenant:globex"})
    assert (none["failures"], none["hold"], none["retry"]) == (0, None, None)


async def test_old_failures_are_explained_only_while_there_are_no_recent_ones(conn, client):
    await attempt(conn, [invoice(n, "hooli") for n in range(30)], lambda _: True)
    await conn.execute(
        "UPDATE awa.finished_jobs"
        " SET errors = jsonb_set(errors, '{0,at}', to_jsonb(now() - interval '5 hours'))"
    )
    old = await client.explain_failures()
    assert (old["failures"], old["until"] is None) == (30, False)
    assert (await client.explain_failures(since="2h"))["failures"] == 0
    await acme_fails(conn)
    assert (await client.explain_failures())["failures"] == 20
    both = await client.explain_failures(since="6h")
    assert both["failures"] == 50


async def test_sample_is_limited_and_says_so(conn, client, monkeypatch):
    monkeypatch.setattr(attempts, "FAILURES_MAX_ROWS", 15)
    monkeypatch.setattr(attempts, "SUCCESSES_MAX_ROWS", 40)
    monkeypatch.setattr(attempts, "ARGS_MAX_BYTES", 100)
    await acme_fails(conn)
    found = await client.explain_failures()
    assert (found["failures"], found["successes"]) == (15, 40)
    assert "15 failed attempts (a sample of 20)" in found["summary"]
    assert found["findings"][0]["traits"] == [ACME]


async def test_hidden_values_and_their_copies_are_never_used(conn, client):
    def job(n):
        secret = "sk-expired" if n % 4 == 0 else f"sk-current{n % 4}"
        made = invoice(n, auth={"apiKey": secret}, card={"brand": secret}, url=f"/v1?k={secret}")
        made.options["tags"].append(f"token:{n % 4}")
        return made

    await attempt(conn, [job(n) for n in range(100)], lambda one: "token:0" in one.options["tags"])
    found = await client.explain_failures()
    assert (found["failures"], found["findings"]) == (25, [])
    searched = await client.explain_failures({"args_contains": {"auth": {"apiKey": "sk-expired"}}})
    assert searched["failures"] == 25
    assert "sk-" not in json.dumps([found, searched], default=str)


async def test_nested_argument_is_found_and_its_searches_select_its_jobs(conn, client):
    jobs = [invoice(n, to=[{"iso": n % 4}], odd={"a.b": n % 4}) for n in range(100)]
    await attempt(conn, jobs, lambda job: b'"iso": 3' in job.args_json)
    (finding,) = (await client.explain_failures())["findings"]
    assert finding["traits"] == [{"by": "arg:to.0.iso", "value": "3"}]
    for name in ("search", "hold", "retry"):
        wanted = parse(finding[name], now=datetime.now(UTC)).filter.to_json()
        assert await client.count_jobs(wanted) == [{"value": "failed", "jobs": 25, "exact": True}]


async def test_unusual_arguments_break_neither_a_count_nor_an_explanation(conn, client):
    deep = "[" * 2000 + "]" * 2000
    values = ['"\\u0000"', '"\\ud800"', "1e999999", "9" * 5000, deep, json.dumps("x" * 70_000)]
    odd = [
        invoice(0, "acme")._replace(args_json=f'{{"order": {value}}}'.encode()) for value in values
    ]
    await attempt(conn, odd * 3 + [invoice(n, "hooli") for n in range(30)], is_of("acme"))
    assert [one["traits"] for one in (await client.explain_failures())["findings"]] == [[ACME]]
    assert sum(row["jobs"] for row in await client.count_jobs(by="arg:order")) == 48


async def test_api_and_the_page_of_a_cause_explain(conn, api, console):
    await acme_fails(conn)
    found = (await api.get("/api/jobs/why", params={"q": "queue:billing", "since": "2h"})).json()
    assert found["failed_jobs"] == {"jobs": 20, "exact": True, "bound": "exact"}
    assert found["findings"][0]["hold"] == "queue:billing tag:tenant:acme"
    assert fields_of(await api.get("/api/jobs/why?since=soon")) == {"since"}
    page = await console.follow((await console.get("/")).link("/jobs?q=cause"))
    panel = page.one(id="why")
    assert found["findings"][0]["sentence"] in panel.text
    assert "20 failed attempts with 80" in panel.text
    assert (await console.follow(panel.link("/operations/new"))).says("20 jobs")


async def test_fleet_compares_within_each_database(two):
    for name, tenants in {"eu": ["acme", "hooli", "hooli"], "us": ["acme", "globex"]}.items():
        jobs = [invoice(n, tenants[n % len(tenants)]) for n in range(60)]
        async with await AsyncConnection.connect(two.urls[name], autocommit=True) as conn:
            await attempt(conn, jobs, is_of("acme"))
    async with awa.Fleet(two.urls) as fleet:
        found = await fleet.explain_failures()
        assert [one["traits"] for one in found["findings"]] == [[ACME]]
        assert found["summary"].endswith("20 in eu, 30 in us.")
        with two.down("us"):
            partial = await fleet.explain_failures()
    assert (partial["failures"], list(partial["unreachable"])) == (20, ["us"])


async def test_weighted_share_is_named_beside_the_plain_count(conn, client, api, console, awa):
    """Acme has 2 of the 100 successful invoices, and all 50 successful mails."""
    await attempt(conn, [invoice(n, "acme") for n in range(10)], is_of("acme"))
    await attempt(
        conn, [invoice(n, "hooli" if n % 50 else "acme") for n in range(100)], lambda _: False
    )
    mails = [new_job("send_mail", "{}", "billing", tags=["tenant:acme"])] * 50
    await attempt(conn, mails, lambda _: False)
    await attempt(conn, [invoice(n, "acme") for n in range(10, 20)] + mails[:5], is_of("acme"))
    (finding,) = (await client.explain_failures())["findings"]
    assert finding["success_share"] == pytest.approx((20 * 0.02 + 5 * 1) / 25)
    sentence = finding["sentence"]
    assert "22 % of the successes, weighted by" in sentence
    assert "52 of 150 successes" in sentence
    assert (await api.get("/api/jobs/why")).json()["findings"][0]["sentence"] == sentence
    page = await console.follow((await console.get("/")).link("/jobs?q=cause"))
    assert sentence in page.one(id="why").text
    assert sentence in " ".join((await asyncio.to_thread(awa, "why")).out.split())


async def test_weighting_is_not_mentioned_if_it_changes_nothing(conn, client):
    await acme_fails(conn)
    (finding,) = (await client.explain_failures())["findings"]
    assert finding["sentence"].endswith("against 0 % of the successes.")


def invoices_in_context(scope, key="shop"):
    """Of 100 invoices, 20 are acme's, and 25 are in the north."""
    for n in range(100):
        context = {key: "acme" if n % 5 == 0 else "globex", "north": n % 4 == 0}
        metadata = {"_awa_context": context} | ({} if scope is None else {"_awa_scope": scope})
        yield new_job("send_invoice", "{}", "billing", metadata=metadata)


def has_in_context(value):
    return lambda job: value in job.options["metadata"]["_awa_context"].values()


async def test_failing_tenant_is_found_by_its_scope(conn, client):
    await attempt(conn, list(invoices_in_context(["shop"])), has_in_context("acme"))
    (finding,) = (await client.explain_failures())["findings"]
    assert finding["traits"] == [{"by": "context:shop", "value": "acme"}]
    assert "the context value shop=acme" in finding["sentence"]
    assert finding["hold"] == "context:shop=acme"
    retried = parse(finding["retry"], now=datetime.now(UTC)).filter
    assert (await client.preview_batch_operation("retry", {}, filter=retried.to_json()))[
        "total_matched"
    ] == 20


@pytest.mark.parametrize(
    ("scope", "key", "failing"),
    [(["shop"], "shop", True), (None, "shop", "acme"), (["token"], "token", "acme")],
    ids=["outside the scope", "no scope", "hidden"],
)
async def test_other_values_of_the_context_are_no_findings(conn, client, *, scope, key, failing):
    await attempt(conn, list(invoices_in_context(scope, key)), has_in_context(failing))
    with masking(DEFAULT_MASK, searchable=True):
        assert (await client.explain_failures())["findings"] == []


async def test_declaring_the_scope_blames_no_tenant(conn, client):
    await attempt(conn, list(invoices_in_context(None)), lambda _: False)
    await attempt(conn, list(invoices_in_context(["shop"])), lambda _: True)
    assert (await client.explain_failures())["findings"] == []
