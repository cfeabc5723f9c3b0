"""An approval policy covers the effects of the kinds that it names, and counts a command once."""

import json
from contextlib import suppress
from datetime import UTC, datetime

import pytest

import awa as api
from awa.batch import Bulk
from awa.batch.kinds import KINDS
from awa.batch.preview.preview import preview
from awa.batch.request import approval
from awa.batch.submit.submit import submit
from awa.batch.submit.undo import preview_undo, undo
from awa.dead_letters import service as dead_letters
from awa.queues.service import drain
from tests.batch.kinds.states import end
from tests.batch.kit import add_jobs, operate, run_to_end, value

WORK = {"kind": "work"}
STATES = "SELECT op_kind, approval ->> 'state' FROM awa.batch_operations ORDER BY 1"


async def covered(conn, spec="{}"):
    query = "SELECT array_agg(k) FROM unnest(%s::text[]) k WHERE %s IS NOT NULL"
    query = query % ("%s", "awa.approval_reason(k, %s::jsonb, NULL, 1)")
    return set(await value(conn, query, list(KINDS), spec))


async def test_named_kind_covers_the_kinds_with_its_effect_and_no_others(conn):
    again = {"retry", "retry_from_dlq", "rerun"}
    wider = dict.fromkeys(again, again) | {
        "cancel": {"cancel", "dedupe", "erase"},
        "discard": {"discard", "purge_dlq", "erase"},
        "purge_dlq": {"discard", "purge_dlq", "erase"},
    }
    for name in KINDS:
        # As release 0.4.0 has stored it.
        await conn.execute("INSERT INTO awa.approval_policies (kinds) VALUES (%s)", [[name]])
        assert await covered(conn) == wider.get(name, {name}), name
        words = approval.policy_in_words(await approval.policy(conn))
        assert all(kind in words for kind in wider.get(name, ())), name


async def test_kind_that_sets_a_value_covers_the_operations_and_rules_that_set_it_too(client, conn):
    await approval.set_policy(conn, kinds=["set_priority"])
    assert await covered(conn, '{"priority": null}') == {"set_priority"}
    assert "retry_from_dlq" in await covered(conn, '{"priority": 1}')
    await client.create_rule("move_queue", {"queue": "slow"}, WORK)
    with pytest.raises(api.Conflict, match="approval policy"):
        await client.create_rule("move_queue", {"queue": "slow", "priority": 4}, {"kind": "other"})


async def test_policy_accepts_the_names_of_commands(conn):
    names = {"move": "move_queue", "edit-args": "edit_args", "drain": "cancel"}
    for command, kind in (names | {"dlq purge": "purge_dlq"}).items():
        assert (await approval.set_policy(conn, kinds=[command, kind]))["kinds"] == [kind]
        await conn.execute("INSERT INTO awa.approval_policies (kinds) VALUES (%s)", [[command]])
        assert kind in await covered(conn)


async def test_dedupe_waits_under_a_policy_for_cancel_whoever_submits_it(conn, runner):
    await add_jobs(conn, 3)
    await approval.set_policy(conn, kinds=["cancel"])
    spec = {"per": "args"}
    assert "covers dedupe" in (await preview(conn, "dedupe", WORK, spec))["warnings"][-1]
    await submit(conn, "dedupe", WORK, spec)
    call = "SELECT awa.submit_batch_operation('dedupe', %s::jsonb, %s::jsonb)"
    await value(conn, call, json.dumps(WORK), json.dumps(spec))
    await run_to_end(runner)
    assert await (await conn.execute(STATES)).fetchall() == [("dedupe", "requested")] * 2


@pytest.mark.parametrize(
    ("kind", "spec", "outcome", "waits"),
    [
        ("retry", {}, "failed", True),
        ("rerun", {}, "completed", True),
        ("cancel", {}, None, True),
        ("move_queue", {"queue": "slow"}, None, False),
    ],
)
async def test_policy_for_cancel_covers_undos_that_stop_jobs(
    conn, runner, *, kind, spec, outcome, waits
):
    await add_jobs(conn, 1)
    if outcome:
        await end(conn, "default", outcome)
    done = await operate(conn, runner, kind, spec, WORK)
    await approval.set_policy(conn, kinds=["cancel"])
    assert ("must approve" in str((await preview_undo(conn, done["id"]))["warnings"])) is waits
    assert approval.is_requested((await undo(conn, done["id"]))["approval"]) is waits


@pytest.mark.parametrize(("limit", "state"), [(4, "requested"), (5, "not_needed")])
@pytest.mark.usefixtures("failed")
def test_command_is_counted_with_its_dead_letters(awa, rows, limit, state):
    assert awa("bulk", "policy", "--more-than", str(limit)).code == 0
    words = ["bulk", "discard", "kind:k", "--dead-letters", "include"]
    assert awa(*words, "--preview").out.count("must approve") == (2 if limit == 4 else 0)
    assert awa(*words, "--yes").code == 0
    assert rows(STATES) == [("discard", state), ("purge_dlq", state)]


@pytest.mark.usefixtures("failed")
def test_offered_dead_letters_are_counted_with_the_first_operation(awa, rows, answering):
    awa("bulk", "policy", "--more-than", "4")
    answering("y", "y")
    assert awa("bulk", "retry", "kind:k").code == 0
    assert rows(STATES) == [("retry", "not_needed"), ("retry_from_dlq", "requested")]


async def test_console_counts_dead_letters_with_the_retry_that_led_to_them(conn, console):
    await dead_letters.enable(conn, "kept", enabled=True)
    for queue in ("kept", "plain"):
        await add_jobs(conn, 1, queue=queue)
        await end(conn, queue, "failed")
    await approval.set_policy(conn, more_than=1)
    page = await console.get("/operations/new", q="kind:work", op_kind="retry", check="1")
    page = await console.submit(page, "/operations/new", dead_letters="1")
    assert page.says("must approve")
    await console.send(page, "/operations/new")
    states = await (await conn.execute(STATES)).fetchall()
    assert states == [("retry", "not_needed"), ("retry_from_dlq", "requested")]


@pytest.mark.usefixtures("failed")
def test_repeated_purge_names_its_request_unless_it_selects_less(awa, rows, database_url):
    assert "dead letters" in awa("bulk", "policy", "--op-kind", "discard").out
    with api.Client(database_url) as client:
        for _ in range(2):
            with pytest.raises(api.Conflict) as refused:
                client.purge_dlq(queue="kept")
        assert rows(STATES) == [("purge_dlq", "requested")]
        assert "earlier request" in refused.value.hint
        with suppress(api.Conflict):
            client.purge_dlq(queue="kept", before=datetime(2020, 1, 1, tzinfo=UTC))
    assert len(rows(STATES)) == 2


async def test_repeated_confirmed_drain_names_its_request(conn, client):
    await add_jobs(conn, 1)
    await client.set_approval_policy(kinds=["drain"])
    for _ in range(2):
        with pytest.raises(api.Conflict, match="waits for an approval"):
            await drain(Bulk(client.pool, client.settings), "default", before=datetime.now(UTC))
    assert await (await conn.execute(STATES)).fetchall() == [("cancel", "requested")]


async def test_breaker_is_allowed_under_a_threshold(client):
    await client.set_approval_policy(more_than=1)
    assert (await client.create_rule("breaker", {}, WORK))["action"] == "breaker"
