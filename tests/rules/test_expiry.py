"""A rule that holds jobs lasts until it is ended, and the doctor reports a forgotten one."""

import json
from datetime import timedelta

import pytest

from awa.rules.defining.declarations import declare
from tests.monitoring.findings import open_findings

DAY = timedelta(hours=24)
RULES = [
    ("hold", {}, None),
    ("limit", {"max_running": 1}, None),
    ("limit", {"max_running": 1, "per": "kind"}, None),
    ("fair", {"per": "kind"}, None),
    ("breaker", {}, None),
    ("move_queue", {"queue": "slow"}, DAY),
    ("set_priority", {"priority": 4}, DAY),
    ("cancel", {}, DAY),
]
LIFETIMES = "SELECT date_trunc('minute', expires_at - created_at + '30 s') FROM awa.rules"


@pytest.mark.parametrize(("action", "spec", "lifetime"), RULES)
async def test_only_rules_that_change_jobs_expire_by_default(
    client, api, world, *, action, spec, lifetime
):
    await client.create_rule(action, spec, "kind:k")
    await api.post("/api/rules", json={"action": action, "spec": spec, "filter": {"kind": "k"}})
    await world.conn.execute(
        """SELECT awa.create_rule(%s, %s, '{"kind": "k"}')""", [action, json.dumps(spec)]
    )
    assert await (await world.conn.execute(LIFETIMES)).fetchall() == [(lifetime,)] * 3


async def test_form_proposes_no_expiry_for_a_hold(client, console):
    form = await console.get("/rules/new", q="kind:k", action="hold")
    await console.send(form, "/rules/new")
    assert [rule["expires_at"] for rule in await client.list_rules()] == [None]


def test_command_sets_an_expiry_only_if_it_is_given(awa, rows):
    assert "until you end it" in awa("rule", "hold", "kind:k", "--yes").out
    awa("rule", "limit", "kind:k", "--max-running", "1", "--for", "2h", "--yes")
    assert rows(f"{LIFETIMES} ORDER BY action") == [(None,), (timedelta(hours=2),)]


async def age_rules(world, hours):
    async with world.conn.transaction():
        await world.conn.execute("SET LOCAL session_replication_role = replica")
        await world.conn.execute(
            "UPDATE awa.rules SET created_at = now() - make_interval(hours => %s)", [hours]
        )


async def test_doctor_reports_old_holds_and_limits_unless_they_are_policies(client, world):
    created = [await client.create_rule(action, spec, "kind:k") for action, spec, _ in RULES]
    client.declare_rule("quota", "limit", {"max_running": 1}, "kind:k")
    await declare(world.conn, "shop", client.declared_rules.values())

    async def reported():
        return {one.rule_id for one in await open_findings(world) if one.code == "rule_old"}

    await age_rules(world, 23)
    assert await reported() == set()
    await age_rules(world, 25)
    assert await reported() == {str(rule["id"]) for rule in created[:2]}
