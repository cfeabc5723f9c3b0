"""A rule's preview shows its groups, and warns if most jobs have no value for `per`."""

import asyncio

import pytest

from awa import AsyncClient, Fleet
from awa.core.context import KEY as CONTEXT
from awa.rules import groups
from awa.rules.defining.actions import Rule
from awa.rules.defining.definitions import DEFINITIONS, Admitting
from tests.concurrency.markers.readers import caller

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
        wrong = await client.preview_rule(action, spec | {"per": "context:tenant"}, "queue:email")
        (warning,) = about("context:tenant", wrong)
        assert sizes(wrong) == [(None, 8)]
        assert per in warning
        assert DEFINITIONS[action].spec.without_value in warning
        assert "arg:n" not in warning


async def test_jobs_that_have_run_reveal_a_wrong_key_if_none_waits(client, world):
    assert about("tenant", await client.preview_rule("fair", {"per": "tag:tenant"}, "kind:k")) == []
    await world.enqueue(3, metadata={CONTEXT: {"tenant": "acme"}})
    await world.finish(await world.claim(3))
    preview = await client.preview_rule("fair", {"per": "context:tenant_id"}, "kind:k")
    assert preview["groups"] == []
    assert about("context:tenant?", preview)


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


async def test_terminal_shows_the_groups_and_warns_without_a_preview(client, awa):
    await insert(client, acme=5)
    fair = ("rule", "fair", "queue:email", "--for", "110s", "--per")
    shown = (await asyncio.to_thread(awa, *fair, "arg:tenant", "--preview")).out
    assert "acme: 5" in shown
    assert "for 110 s" in shown.splitlines()[-2]
    created = await asyncio.to_thread(awa, *fair, "tag:tenant", "--yes")
    assert created.code == 0
    assert "arg:tenant" in created.out + created.err


async def test_console_shows_the_groups_and_warns_before_and_after_creating(client, console):
    await insert(client, acme=5)
    path = "/rules/new?q=queue:email&action=fair&fair.per="
    assert "acme" in (await console.get(path + "arg:tenant")).text
    form = await console.get(path + "tag:tenant")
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
