"""A rule's preview shows its groups, and a `per` that the jobs lack is refused or reported."""

import asyncio
import json

import psycopg
import pytest

from awa import AsyncClient, Fleet, ValidationError
from awa.core.context import KEY as CONTEXT
from awa.rules import groups
from awa.rules.defining.actions import Rule
from awa.rules.defining.declarations import declare
from awa.rules.defining.definitions import DEFINITIONS, Admitting
from tests.concurrency.markers.readers import caller
from tests.monitoring.findings import open_findings

SPECS = {name: {} for name, action in DEFINITIONS.items() if issubclass(action.spec, Admitting)}
SPECS["limit"] = {"max_running": 2}
PLACES = {
    "arg:tenant": lambda name: ({"tenant": name}, {}),
    "arg:tenant.id": lambda name: ({"tenant": {"id": name}}, {}),
    "tag:tenant": lambda name: ({}, {"tags": [f"tenant:{name}"]}),
    "meta:shop.tenant": lambda name: ({}, {"metadata": {"shop": {"tenant": name}}}),
}


@pytest.fixture
async def client(database_url):
    async with AsyncClient(database_url) as made:
        yield made


async def insert(client, per="arg:tenant", **counts):
    for name, jobs in counts.items():
        args, options = PLACES[per](name)
        await client.insert_many([args | {"n": 1}] * jobs, kind="k", queue="email", **options)


def sizes(preview):
    return [(group["value"], group["jobs"]) for group in preview["groups"]]


def about(per, result):
    return [warning for warning in result["warnings"] if per in warning]


@pytest.mark.parametrize("per", PLACES)
async def test_preview_has_the_groups_or_names_the_similar_key(client, per):
    await insert(client, per, acme=5, ada=2)
    await client.insert({}, kind="k", queue="email")
    for action, spec in SPECS.items():
        right = await client.preview_rule(action, spec | {"per": per}, "queue:email")
        assert (sizes(right), about(per, right)) == ([("acme", 5), ("ada", 2), (None, 1)], [])
        for call in client.preview_rule, client.create_rule:
            with pytest.raises(ValidationError, match=f"use {per}") as refused:
                await call(action, spec | {"per": "context:tenant"}, "queue:email")
            assert "arg:n" not in str(refused.value)
    assert await client.list_rules() == []


async def test_key_that_some_job_has_or_that_is_like_no_other_only_gets_a_warning(client, world):
    await world.enqueue(queue="email", metadata={CONTEXT: {"tenant": "acme"}})
    await world.finish(await world.claim(queue="email"))
    await insert(client, acme=5)
    for per in "context:tenant", "arg:region":
        for action, spec in SPECS.items():
            created = await client.create_rule(action, spec | {"per": per}, "queue:email")
            (warning,) = about(per, created)
            assert "arg:tenant" in warning
            assert DEFINITIONS[action].spec.without_value in warning
        await create_in_sql(world, per)


async def create_in_sql(world, per):
    call = """SELECT awa.create_rule('fair', %s, '{"queue": "email"}')"""
    await world.conn.execute(call, [json.dumps({"per": per})])


async def test_sql_refuses_a_wrong_key(client, world):
    await insert(client, acme=2)
    with pytest.raises(psycopg.errors.InvalidParameterValue, match="they have arg:tenant"):
        await create_in_sql(world, "arg:tenant_id")
    await create_in_sql(world, "arg:tenant")
    assert len(await client.list_rules()) == 1


async def test_one_job_with_the_key_is_enough_even_if_the_sample_misses_it(client, monkeypatch):
    monkeypatch.setattr(groups, "COSTLY_SAMPLE_JOBS", 10)
    await insert(client, acme=1_001)
    await insert(client, "tag:tenant", acme=1)
    await insert(client, acme=999)
    assert (await client.create_rule("fair", {"per": "tag:tenant"}, "kind:k"))["state"] == "active"


async def test_declared_rule_with_a_wrong_key_is_in_force_and_reported(client, world):
    await insert(client, acme=2)
    client.declare_rule("wrong", "fair", {"per": "tag:tenant"}, "queue:email")
    client.declare_rule("right", "fair", {"per": "arg:tenant"}, "queue:email")
    await declare(world.conn, "shop", client.declared_rules.values())
    ids = {rule["name"]: str(rule["id"]) for rule in await client.list_rules()}
    (finding,) = [one for one in await open_findings(world) if one.code == "declared_rule_misspelt"]
    assert (finding.rule_id, "arg:tenant" in finding.detail) == (ids["wrong"], True)


async def test_jobs_that_have_run_reveal_a_wrong_key_if_none_waits(client, world):
    assert about("tenant", await client.preview_rule("fair", {"per": "tag:tenant"}, "kind:k")) == []
    await world.enqueue(3, metadata={CONTEXT: {"tenant": "acme"}})
    await world.finish(await world.claim(3))
    with pytest.raises(ValidationError, match="use context:tenant"):
        await client.preview_rule("fair", {"per": "context:tenant_id"}, "kind:k")


async def test_groups_of_many_jobs_are_estimates(client, monkeypatch):
    monkeypatch.setattr(groups, "COSTLY_SAMPLE_JOBS", 200)
    await insert(client, acme=2_000)
    (group,) = (await client.preview_rule("fair", {"per": "arg:tenant"}, "kind:k"))["groups"]
    assert (group["jobs"], group["exact"]) == (pytest.approx(2_000, rel=0.2), False)


async def test_fleet_adds_up_the_groups(client, database_url, second_url):
    async with AsyncClient(second_url) as other:
        await insert(client, acme=3, ada=2)
        await insert(other, ada=2)
    async with Fleet({"eu": database_url, "us": second_url}) as fleet:
        right = await fleet.preview_rule("fair", {"per": "arg:tenant"}, "queue:email")
        with pytest.raises(ValidationError, match="use arg:tenant"):
            await fleet.create_rule("fair", {"per": "tag:tenant"}, "queue:email")
        async with AsyncClient(second_url) as other:
            await insert(other, "tag:tenant", ada=1)
        created = await fleet.create_rule("fair", {"per": "tag:tenant"}, "queue:email")
    assert sizes(right) == [("ada", 4), ("acme", 3)]
    assert len(about("arg:tenant", created)) == 1


@pytest.mark.parametrize("role", ["operator", "admin"])
async def test_groups_and_keys_reveal_no_hidden_value(client, database_url, role):
    args = {"token": "hunter2", "copy": "hunter2", "url": "https://ada:hunter3@example.org"}
    await client.insert(args | {"hunter2": 1, "args": ["hunter4"]}, kind="k")
    async with caller(database_url, role) as (http, _):
        for per in ("arg:copy", "arg:url", "arg:args.0", "arg:hunter", "arg:toke"):
            body = {"action": "fair", "spec": {"per": per}, "filter": {"kind": "k"}}
            response = await http.post("/api/rules/preview", json=body)
            preview = response.json()
            assert preview["groups"][0]["jobs"] == 1
            for secret in ("hunter2", "hunter3", "hunter4", "arg:token"):
                assert secret not in str([preview["groups"], preview["warnings"]])


async def test_terminal_shows_the_groups_and_refuses_a_wrong_key(client, awa):
    await insert(client, acme=5)
    fair = ("rule", "fair", "queue:email", "--for", "110s", "--per")
    shown = (await asyncio.to_thread(awa, *fair, "arg:tenant", "--preview")).out
    assert "acme: 5" in shown
    assert "for 110 s" in shown.splitlines()[-2]
    refused = await asyncio.to_thread(awa, *fair, "tag:tenant", "--yes")
    assert (refused.code, "arg:tenant" in refused.err) == (2, True)


async def test_console_shows_the_groups_and_warns_before_and_after_creating(client, console):
    await insert(client, acme=5)
    path = "/rules/new?q=queue:email&action=fair&fair.per="
    assert "acme" in (await console.get(path + "arg:tenant")).text
    refused = await console.get(path + "tag:tenant")
    assert refused.says("use arg:tenant")
    assert not refused.says("Share the slots fairly")
    form = await console.get(path + "tag:region")
    assert "arg:tenant" in form.text
    await console.send(form, "/rules/new", expires_at="110s")
    (rule,) = await client.list_rules()
    created = await console.get(f"/rules/{rule['id']}")
    assert "arg:tenant" in created.text
    assert "for 110 s" in created.text


def test_button_says_what_the_rule_does():
    def button(action, **spec):
        return Rule.parse(action, spec, {}).button

    assert button("hold") == "Hold these jobs"
    assert button("fair", per="kind") == "Share the slots fairly"
    assert button("set_priority", priority=4) == "Change the priority of these jobs"
    assert button("limit", max_running=1, observe=True) == "Observe these jobs"
