"""The doctor and the queue's page name the tenant that floods a queue."""

import asyncio
import shlex

import pytest

from awa.core.query.redaction.masking import DEFAULT_MASK, masking
from awa.monitoring.diagnosing import flood_findings
from awa.queues import floods, read
from tests.monitoring.findings import open_findings
from tests.rules.kit import later, states

pytestmark = pytest.mark.usefixtures("healthy")


async def enqueue(world, jobs, context, scope=("tenant",), **details):
    metadata = {"_awa_context": context} | ({} if scope is None else {"_awa_scope": scope})
    await world.enqueue(jobs, "email", metadata=metadata, **details)


async def found(world):
    flooding = await floods(world.conn, "email", await read.detail(world.conn, "email"))
    return [(flood["per"], flood["subject"]) for flood in flooding]


@pytest.mark.parametrize(
    ("per", "context"),
    [
        ("context:tenant", lambda name: {"tenant": name}),
        ("context:shop.id", lambda name: {"shop": {"id": name}}),
        ("context:shop.id", lambda name: {"shop.id": name}),
        ("context:it's a $shop", lambda name: {"it's a $shop": name}),
    ],
)
async def test_suggested_rule_finds_the_flood_of_a_context_value(
    world, console, awa, monkeypatch, *, per, context
):
    monkeypatch.setattr(flood_findings, "FLOOD_WAIT_S", -1)
    for name, jobs in ("acme", 200), ("ada", 2):
        others = {"env": "live", "request_id": f"r-{name}"}
        await enqueue(world, jobs, context(name) | others, list(context(name)))
    (finding,) = [one for one in await open_findings(world) if one.offer]
    assert (finding.code, finding.offer.per) == ("dominating_context", per)
    assert "acme" in finding.title
    page = await console.get("/queues/email")
    (link,) = {link for link in page.links() if "action=fair" in link}
    assert (await console.get(link)).form("/rules/new")

    words = shlex.split(finding.offer.command)[1:]
    assert (await asyncio.to_thread(awa, *words, "--yes")).code == 0
    await later(world, 2)
    assert await states(world) == {"acme": "noisy"}
    assert "dominating_context" not in [one.code for one in await open_findings(world)]


@pytest.mark.parametrize(
    ("key", "scope"), [("tenant", None), ("tenant", []), ("token", ["token"]), ("a=b", ["a=b"])]
)
async def test_keys_outside_the_scope_or_that_no_rule_accepts_are_no_tenants(world, key, scope):
    for name, jobs in ("first", 200), ("second", 2):
        await enqueue(world, jobs, {key: name, "env": "live"}, scope)
    assert await found(world) == []


async def test_scope_names_the_tenant_also_of_older_jobs(world):
    for name, region, jobs in ("acme", "eu", 150), ("ada", "eu", 40), ("bob", "us", 2):
        scope = None if name == "acme" else ["shop"]
        await enqueue(world, jobs, {"account_region": region, "shop": name}, scope)
    assert await found(world) == [("context:shop", "context value shop=acme")]


async def test_scope_is_preferred_to_a_tag(world):
    for name, jobs in ("acme", 200), ("ada", 2):
        await enqueue(world, jobs, {"tenant": name}, tags=[f"tenant:{name}"])
    assert await found(world) == [("context:tenant", "context value tenant=acme")]


async def test_context_value_repeats_no_hidden_argument(world):
    await enqueue(world, 200, {"tenant": "hunter2"}, args_json='{"token": "hunter2"}')
    await enqueue(world, 2, {"tenant": "ada"})
    with masking(DEFAULT_MASK, searchable=True):
        assert await found(world) == [("context:tenant", "context value tenant=•••")]


async def test_flood_that_a_rule_holds_is_in_nobodys_way(world, client):
    for name, jobs in ("acme", 400), ("ada", 75), ("bob", 75):
        await enqueue(world, jobs, {"tenant": name})
    assert await found(world) == [("context:tenant", "context value tenant=acme")]
    await client.create_rule("hold", None, "context:tenant=acme")
    assert await found(world) == []


async def test_only_tenant_that_a_hold_has_left_is_no_flood(world, client):
    for name, jobs in ("acme", 400), ("globex", 150):
        await enqueue(world, jobs, {"tenant": name})
    await client.create_rule("hold", None, "context:tenant=acme")
    await world.conn.execute("SELECT awa.sweep_lane(awa.lane_for('email', 2), 1, 1000)")
    assert await found(world) == []
