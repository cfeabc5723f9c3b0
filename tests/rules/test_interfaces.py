"""Rules from Python, the command line and HTTP, in one database and in a fleet."""

from datetime import UTC, datetime, timedelta
from uuid import uuid4

import pytest

import awa as package
from awa.monitoring.diagnosing import diagnosis
from tests.fixtures.api import TOKENS, error_of, fields_of
from tests.rules.kit import serve, take_ids

HOLD = {"action": "hold", "filter": {"kind": "k"}}


async def test_rule_has_an_author_a_reason_and_an_expiry(client):
    rule = await client.create_rule(
        "hold", {}, {"kind": "k"}, reason="bad deploy", expires_at="24h"
    )
    assert (rule["created_by"], rule["reason"], rule["state"]) == (
        "postgres",
        "bad deploy",
        "active",
    )
    assert rule["expires_at"] - rule["created_at"] == timedelta(hours=24)
    assert (await client.change_rule(rule["id"], expires_at="never"))["expires_at"] is None
    assert [one["id"] for one in await client.list_rules()] == [rule["id"]]
    assert (await client.end_rule(str(rule["id"]), reason="fixed"))["ended_reason"] == "fixed"
    assert await client.list_rules() == []
    assert len(await client.list_rules(ended=True)) == 1
    events = (await client.end_rule(rule["id"]))["events"]
    assert [one["event"] for one in events] == ["created", "changed", "ended"]
    with pytest.raises(package.Conflict):
        await client.change_rule(rule["id"], expires_at="1h")


@pytest.mark.parametrize(
    ("arguments", "options", "field"),
    [
        (("hodl", {}, {"kind": "k"}), {}, "action"),
        (("hold", {}, {}), {}, "filter"),
        (("hold", {}, {"ids": [1]}), {}, "ids"),
        (("hold", {}, {"state": "failed"}), {}, "state"),
        (("hold", {}, {"args_match": "$.a >"}), {}, "args_match"),
        (("limit", {}, {"kind": "k"}), {}, "max_running"),
        (("limit", {"max_running": 0}, {"kind": "k"}), {}, "max_running"),
        (("cancel", {"running": True}, {"kind": "k"}), {}, "running"),
        (
            ("hold", {}, {"kind": "k"}),
            {"expires_at": datetime(2020, 1, 1, tzinfo=UTC)},
            "expires_at",
        ),
        (("hold", {}, {"kind": "k"}), {"expires_at": "soon"}, "expires_at"),
        (("hold", {}, {"kind": "k"}), {"expires_at": timedelta.max}, "expires_at"),
    ],
)
async def test_invalid_rule_is_refused_with_its_field(client, arguments, options, field):
    with pytest.raises(package.ValidationError) as refused:
        await client.create_rule(*arguments, **options)
    assert [one.field for one in refused.value.fields] == [field]
    assert await client.list_rules(ended=True) == []


async def test_number_of_active_rules_is_limited(client, conn):
    await conn.execute(
        "SELECT awa.create_rule('hold', '{}', jsonb_build_object('tag', n::text))"
        " FROM generate_series(1, 50) n"
    )
    with pytest.raises(package.Conflict, match="50"):
        await client.create_rule("hold", {}, {"kind": "k"})


@pytest.mark.parametrize("method", ["get_rule", "end_rule", "change_rule", "rule_jobs_page"])
@pytest.mark.parametrize("rule_id", [uuid4(), "nonsense"], ids=["uuid", "text"])
async def test_unknown_rule_is_not_found(client, method, rule_id):
    with pytest.raises(package.NotFound):
        await getattr(client, method)(rule_id)


async def test_preview_counts_waiting_and_running_jobs_and_points_out_typos(client, world):
    await world.enqueue(4, kind="invoice")
    await world.claim(1)
    seen = await client.preview_rule("limit", {"max_running": 1}, {"kind": "invoice"})
    assert (seen["total_matched"], seen["running"], seen["noop"]) == (3, 1, 0)
    created = await client.create_rule("hold", {}, {"kind": "invoise"})
    assert any("'invoice'?" in text for text in created["warnings"])


async def test_held_jobs_show_in_the_diagnosis_and_dont_count_as_late(client, world):
    await world.enqueue(3)
    await client.create_rule("hold", {}, {"kind": "k"})
    await serve(world)
    (finding,) = [one for one in await diagnosis.examine(world.conn) if one.code == "rule_active"]
    assert "3 jobs" in finding.detail
    from awa.queues import read

    queue = await read.detail(world.conn, "default")
    assert (queue["held"].jobs, queue["waiting_for_key"].jobs) == (3, 0)
    assert queue["oldest_available_age_s"] is None


async def test_http_creates_changes_and_ends_a_rule(new_api, world):
    jobs = await world.enqueue(2)
    api = new_api(tokens=TOKENS, token="operator")
    assert (await api.post("/api/rules/preview", json=HOLD)).json()["total_matched"] == 2
    created = await api.post("/api/rules", json=HOLD | {"expires_at": "2h"})
    assert (created.status_code, created.json()["created_by"]) == (201, "deploy")
    path = f"/api/rules/{created.json()['id']}"
    assert await world.claim_ids() == []
    assert [job["job_id"] for job in (await api.get(f"{path}/jobs")).json()["items"]] == jobs
    assert (await api.patch(path, json={"expires_at": "never"})).json()["expires_at"] is None
    assert fields_of(await api.patch(path, json={"spec": {"max_running": 1}})) == {"spec"}
    assert (await api.delete(path, params={"spread_seconds": 600})).json()["ended_by"] == "deploy"
    assert await world.claim_ids() == jobs[:1]
    assert "awa_rules_held_jobs 1.0" in (await api.get("/metrics")).text


async def test_viewers_and_read_only_servers_only_read_rules(new_api, client):
    path = f"/api/rules/{(await client.create_rule('hold', {}, {'kind': 'k'}))['id']}"
    for api, code in (
        (new_api(tokens=TOKENS, token="viewer"), "forbidden"),
        (new_api(read_only=True), "read_only"),
    ):
        assert (await api.get(path)).status_code == 200
        assert (await api.post("/api/rules/preview", json=HOLD)).status_code == 200
        error_of(await api.post("/api/rules", json=HOLD), 403, code)
        error_of(await api.delete(path), 403, code)


async def test_hidden_values_cant_be_guessed_or_read_through_rules(new_api, client, console):
    secret = {"args_contains": {"password": "hunter2"}}
    api = new_api(tokens=TOKENS, token="operator")
    error_of(await api.post("/api/rules", json=HOLD | {"filter": secret}), 403, "forbidden")
    rule = await client.create_rule("hold", {}, secret)
    await client.create_rule("hold", {}, {"args_match": '$.password == "hunter2"'})
    for path in ("/api/rules", f"/api/rules/{rule['id']}", "/api/stats"):
        assert "hunter2" not in (await api.get(path)).text, path
    for path in ("/", "/rules", f"/rules/{rule['id']}"):
        assert "hunter2" not in (await console.client.get(path)).text, path


def test_command_line_holds_lists_and_releases(awa, rows):
    rows("SELECT awa.enqueue('invoice', '{}') FROM generate_series(1, 3)")
    assert awa("rule", "hold", "kind:invoice").code == 4
    assert awa("rule", "hold", "--yes").code == 2
    assert awa("rule", "limit", "kind:invoice", "--yes").code == 2
    assert "3 waiting jobs" in awa("rule", "hold", "kind:invoice", "--preview").out
    rule = awa("--json", "rule", "hold", "kind:invoice", "--for", "2h", "--yes").document["id"]
    rows("SELECT awa.sweep_rules(100)")
    for command in (("rule", "list"), ("rule", "show", rule), ("status",), ("doctor",)):
        assert "Hold jobs of the kind invoice" in awa(*command).out, command
    (job, *_) = awa("--json", "rule", "jobs", rule).document["items"]
    for command in (("queue", "list"), ("job", "show", str(job["job_id"]))):
        printed = awa(*command)
        assert f"The rule {rule}" in printed.out + printed.err, command
    assert len(awa("--json", "rule", "jobs", rule).document["items"]) == 3
    assert awa("--json", "rule", "end", rule, "--spread", "10m").document["held"] == 2
    assert awa("rule", "end", str(uuid4())).code == 3


@pytest.mark.parametrize(
    ("words", "spec"),
    [
        (("limit", "--rate", "100/min"), {"rate_limit": 100, "rate_period_seconds": 60}),
        (("move", "--to", "slow"), {"queue": "slow"}),
        (("set-priority", "--priority", "4"), {"priority": 4}),
        (("cancel", "--reason", "spam"), {"reason": "spam"}),
    ],
)
def test_command_line_creates_each_action(awa, words, spec):
    assert awa("--json", "rule", *words, "tag:acme", "--yes").document["spec"] == spec


def test_command_line_changes_one_number_of_a_limit(awa):
    words = ("limit", "tag:acme", "--max-running", "2", "--rate", "100/min", "--yes")
    rule = awa("--json", "rule", *words).document
    changed = awa("--json", "rule", "change", rule["id"], "--max-running", "5").document
    assert changed["spec"] == rule["spec"] | {"max_running": 5}


async def test_ending_a_change_before_its_sweep_warns(client):
    rule = await client.create_rule("cancel", {}, {"tag": "spam"})
    assert "whole backlog" in (await client.end_rule(rule["id"]))["warnings"][0]


async def test_operation_that_holds_jobs_shows_in_the_diagnosis(client, world):
    await world.enqueue(3)
    operation = await client.submit_batch_operation("cancel", {}, {"kind": "k"}, hold_jobs=True)
    assert await take_ids(world) == []
    (finding,) = [one for one in await diagnosis.examine(world.conn) if one.code == "rule_active"]
    assert finding.title == "A bulk operation holds 3 jobs"
    assert str(operation["id"]) in finding.command


async def test_rule_spans_a_fleet_and_is_completed_when_a_database_returns(two):
    async with package.Fleet(two.urls) as fleet:
        with two.down("us"):
            rule = await fleet.create_rule("cancel", {}, {"queue": "email"})
        assert (rule["missing"], list(rule["unreachable"])) == (["us"], ["us"])
    async with package.Fleet(two.urls) as fleet:
        assert (await fleet.change_rule(rule["id"]))["missing"] == []
        for name in two.urls:
            two.enqueue(name, 2)
        assert (await fleet.preview_rule("hold", {}, {"queue": "email"}))["total_matched"] == 4
        for name in two.urls:
            two.value(name, "SELECT awa.sweep_rules(100)")
        (listed,) = await fleet.list_rules()
        assert (listed["affected"], listed["databases"]["us"]["affected"]) == (4, 2)
        assert len((await fleet.rule_jobs_page(rule["id"]))[0]) == 4
        assert (await fleet.end_rule(rule["id"]))["state"] == "ended"
        assert (await fleet.preview_undo_batch_operation(rule["id"]))["total_matched"] == 4
        await fleet.move_queue("b", filter={"queue": "old"}, hold_jobs=True)
    assert two.counts("active_rules") == [1, 1]


async def test_console_creates_a_limit_and_explains_why_a_job_waits(console, world):
    (job,) = await world.enqueue(kind="invoice", tags=["acme"])
    queue = await console.get("/queues/default")
    assert "Limit the tag acme" in queue.response.text
    query = {"q": "tag:acme state:available", "action": "limit"}
    await console.get("/rules/new", **query)
    form = await console.get("/rules/new", **query, **{"limit.rate": "5/min"})
    await console.send(form, "/rules/new", 422, expires_at="soon")
    await console.send(form, "/rules/new", reason="flood")
    (rule, spec) = await world.fetch("SELECT id, spec FROM awa.rules")
    assert spec == {"rate_limit": 5, "rate_period_seconds": 60}
    for swept in (False, True):
        if swept:
            await serve(world)
        for path in (f"/jobs/{job}", "/queues/default", "/kind?name=invoice", "/rules"):
            assert str(rule) in (await console.client.get(path)).text, path
    page = await console.get(f"/rules/{rule}")
    await console.send(page, "/change", max_running="2", rate="")
    assert await world.fetch("SELECT spec FROM awa.rules") == ({"max_running": 2},)
    await console.send(page, "/end", spread="10m")
    assert await world.claim_ids() == [job]
    await console.get(f"/rules/{rule}")


@pytest.mark.parametrize(
    ("search", "compares_types"), [("arg:tenant=7", False), ({"args_match": "$.n > 1"}, True)]
)
async def test_only_a_predicate_warns_about_types(client, search, compares_types):
    warnings = (await client.preview_rule("hold", {}, search))["warnings"]
    (warning,) = [text for text in warnings if "very large" in text]
    assert ("text instead of a number" in warning) == compares_types
