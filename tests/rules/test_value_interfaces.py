"""Rules for each value from Python, SQL, the command line, HTTP and the console."""

import asyncio

import orjson
import psycopg
import pytest
from psycopg.types.json import Jsonb

import awa as package
from awa.core.query.redaction.masking import DEFAULT_MASKED_KEYS
from awa.core.query.rule_values import subject_of
from awa.rules import holding
from awa.rules.defining.actions import ACTIONS, holds_jobs, is_adjustable
from tests.batch.kit import new_runner, operate, rows
from tests.fixtures.api import TOKENS, fields_of
from tests.rules.kit import create, fail, held, later, serve, states, story, take, tenant

CREATE = 'SELECT awa.create_rule(%s, %s, \'{"kind": "k"}\')'


async def open_breaker(world, name="acme", per="tag:tenant"):
    rule = await create(world, "breaker", {"per": per, "min_attempts": 1}, kind="k")
    options = tenant(name) if per == "tag:tenant" else {"args_json": orjson.dumps({"tenant": name})}
    await world.enqueue(**options)
    await fail(world, await take(world))
    jobs = await world.enqueue(2, **options)
    await serve(world)
    # No probe starts during the test. After two minutes, the time would count as a wrong clock.
    await world.conn.execute("UPDATE awa.rule_values SET due_at = now() + interval '110 s'")
    return rule, jobs


async def test_python_and_sql_describe_the_same_actions(conn):
    assert {
        row["action"]: (not row["changes_jobs"], row["admits"], set(row["fields"]))
        for row in await rows(conn, "SELECT * FROM awa.rule_actions")
    } == {
        name: (holds_jobs(name), is_adjustable(name), set(action.model_fields) - {"running"})
        for name, action in ACTIONS.items()
    }


async def test_python_and_sql_refuse_the_same_specs(client, conn):
    wrong = [
        "",
        "tenant",
        "tag:",
        "tag:tenant:",
        "tag:t*",
        "arg:",
        "arg:$.a",
        "arg:a..b",
        "arg:a[0]",
    ]
    wrong += [7, "tag:a\nb", "arg:" + "a" * 200, "arg:login.apiKey", "arg:user_passwords.first"]
    wrong += [f"arg:{name}" for name in DEFAULT_MASKED_KEYS]
    specs = [("fair", {"per": per}, "per") for per in wrong] + [
        ("fair", {}, "per"),
        ("hold", {"per": "kind"}, "per"),
        ("limit", {"per": "kind"}, "max_running"),
        ("breaker", {"failure_rate": 50}, "failure_rate"),
        ("breaker", {"min_attempts": 0}, "min_attempts"),
        ("breaker", {"max_open_seconds": -1}, "max_open_seconds"),
        ("breaker", {"observe": "yes"}, "observe"),
    ]
    for action, spec, field in specs:
        with pytest.raises(package.ValidationError) as refused:
            await client.create_rule(action, spec, {"kind": "k"})
        assert [one.field for one in refused.value.fields] == [field], spec
        with pytest.raises(psycopg.errors.InvalidParameterValue):
            await conn.execute(CREATE, [action, Jsonb(spec)])
    await conn.execute(CREATE, ["fair", Jsonb({"per": "arg:discarded.shipping"})])


def test_command_line_creates_and_changes_them(awa):
    assert awa("rule", "fair", "queue:sync", "--yes").code == 2
    assert awa("rule", "fair", "queue:sync", "--per", "arg:password", "--yes").code == 2
    per = {"per": "tag:tenant"}
    for words, spec in (
        (("fair",), per),
        (("limit", "--max-running", "2"), per | {"max_running": 2}),
        (
            ("breaker", "--max-open", "1h", "--observe"),
            per | {"max_open_seconds": 3600, "observe": True},
        ),
    ):
        rule = awa("--json", "rule", *words, "kind:k", "--per", "tag:tenant", "--yes").document
        assert (rule["spec"], rule["expires_at"]) == (spec, None)
    changed = awa("--json", "rule", "change", rule["id"], "--enforce").document
    assert changed["spec"] == rule["spec"] | {"observe": False}


async def test_http_shows_the_values_and_refuses_a_hidden_one_even_for_admins(new_api, world):
    rule, _ = await open_breaker(world)
    api = new_api(tokens=TOKENS, token="admin")
    (value,) = (await api.get(f"/api/rules/{rule}")).json()["values"]
    assert (value["value"], value["state"], value["held"]) == ("acme", "open", 2)
    hidden = {"action": "fair", "spec": {"per": "arg:card"}, "filter": {"kind": "k"}}
    for path in ("/api/rules", "/api/rules/preview"):
        assert fields_of(await api.post(path, json=hidden)) == {"per"}


async def test_console_creates_and_changes_a_breaker_and_explains_why_a_job_waits(console, world):
    rule, jobs = await open_breaker(world)
    for path in (f"/jobs/{jobs[0]}", f"/rules/{rule}", "/timeline"):
        assert "ttempts fail for tenant=acme" in (await console.client.get(path)).text, path
    await console.send(await console.get(f"/rules/{rule}"), "/change", observe="true")
    await serve(world)
    assert await held(world) == []
    form = await console.get("/rules/new", q="kind:k", action="fair", **{"fair.per": "tag:tenant"})
    await console.send(form, "/rules/new")
    stored = await world.fetch("SELECT spec, expires_at FROM awa.rules WHERE action = 'fair'")
    assert stored == ({"per": "tag:tenant"}, None)


@pytest.mark.parametrize("password", ["hunter2pw", "hunter2pw" * 30], ids=["whole", "cut-off"])
async def test_password_of_a_url_is_in_no_description_and_no_export(
    world, client, awa, tmp_path, password
):
    rule, jobs = await open_breaker(world, f"https://bob:{password}@bad.example/hook", "arg:tenant")
    export = tmp_path / "events.csv"
    commands = [
        ("events",),
        ("--json", "events"),
        ("events", "--output", str(export)),
        ("rule", "show", str(rule)),
        ("doctor",),
        ("status",),
    ]
    texts = {words: (await asyncio.to_thread(awa, *words)).out for words in commands}
    texts[commands[2]] = export.read_text()
    texts["list_events"] = str([event["description"] for event in await client.list_events()])
    texts["why"] = (await holding(world.conn, jobs[0]))["why"]
    assert [name for name, text in texts.items() if "tenant=https://" not in text] == []
    assert [name for name, text in texts.items() if "hunter2" in text] == []


def test_value_is_shown_on_one_short_line():
    shown = subject_of({"per": "arg:host"}, {}, "a\nProblem: " + "b" * 150)
    assert shown == "host=a\\nProblem: " + "b" * 67 + "…"


async def test_each_database_of_a_fleet_has_its_own_values(two):
    async with package.Fleet(two.urls) as fleet:
        rule = await fleet.create_rule("fair", {"per": "kind"}, {"queue": "email"})
        two.enqueue("us", 20)
        two.value(
            "us", "UPDATE awa.ready_entries SET ready_at = now() - interval '2 s' RETURNING 1"
        )
        for name in two.urls:
            two.value(name, "SELECT awa.sweep_rules(100)")
        shown = await fleet.get_rule(rule["id"])
    assert [value["database"] for value in shown["values"]] == ["us"]
    assert [event["event"] for event in shown["events"]] == ["created", "flood_began"]


@pytest.mark.parametrize("by_value", [False, True])
async def test_erasure_removes_a_value_and_the_breaker_stays_open(world, pool, by_value):
    _, jobs = await open_breaker(world, "ada")
    if by_value:
        await world.conn.execute("DELETE FROM awa.rule_jobs; DELETE FROM awa.rule_failures")
    where = {"tag": "tenant:ada"} if by_value else {"ids": jobs}
    await operate(world.conn, await new_runner(world.conn, pool), "erase", {}, where)
    assert await states(world) == {"(erased)": "open"}
    assert [event["details"]["value"] for event in await story(world)] == ["(erased)"]
    await world.enqueue(**tenant("ada"))
    await later(world, 0)
    assert await take(world) == []


async def test_approval_policy_doesnt_refuse_rules_that_change_no_job(client):
    await client.set_approval_policy(more_than=1)
    await client.create_rule("breaker", {}, {"kind": "k"})
    await client.create_rule("fair", {"per": "kind"}, {"kind": "k"})
    with pytest.raises(package.Conflict):
        await client.create_rule("cancel", {}, {"kind": "k"})
