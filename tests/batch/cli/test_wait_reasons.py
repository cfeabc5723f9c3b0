"""`show`, `list` and `watch` give the console's reason why an operation waits."""

import asyncio
from uuid import uuid4

import pytest
from psycopg.types.json import Jsonb

from awa.batch.cli import render
from awa.batch.submit.submit import submit
from awa.toolkit.cli import output
from tests.batch.kit import WORK, add_jobs, lead

OTHER = {"id": str(uuid4()), "op_kind": "retry", "state": "running", "warning": "Jobs can start."}
GUARD = {
    "action": "held",
    "signal": "lag",
    "reason": "a replica lags",
    "since": "2026-06-01T12:00Z",
}
REASONS = {
    "leader": "Start a worker, or run: awa maintenance run",
    "freeze": "All operations were frozen by",
    "operation": "Jobs can start.",
    "approval": "Waiting for an approval.",
    "guard": "because a replica lags. The operation returns to full speed by itself.",
}


async def waiting_for(cause, conn, client):
    await add_jobs(conn, 3)
    if cause != "leader":
        await lead(conn)
    if cause == "approval":
        await client.set_approval_policy(more_than=1)
    operation = await submit(conn, "cancel", WORK, {})
    update = "UPDATE awa.batch_operations SET"
    match cause:
        case "freeze":
            await client.hold_batch_operations()
        case "operation":
            await conn.execute(f"{update} waits_for = %s", [Jsonb(OTHER)])
        case "guard":
            await conn.execute(f"{update} state = 'scanning', throttle = %s", [Jsonb(GUARD)])
    return str(operation["id"])


@pytest.fixture
def short_watch(monkeypatch):
    """End a watch after it has read its operation three times."""
    states = [{}, {"state": "cancelled"}]

    async def read_again(read):
        return await read() | states.pop(0)

    monkeypatch.setattr(render, "outlasting", read_again)
    monkeypatch.setattr(render, "POLL_INTERVAL_S", 0)


@pytest.mark.usefixtures("short_watch")
@pytest.mark.parametrize("cause", REASONS)
async def test_each_command_gives_the_whole_reason_once(
    conn, client, console, awa, monkeypatch, *, cause
):
    monkeypatch.setattr(output, "PLAIN_WIDTH", 40)
    operation_id = await waiting_for(cause, conn, client)
    assert (await console.get(f"/operations/{operation_id}")).says(REASONS[cause])
    for words in (["show", operation_id], ["list"], ["watch", operation_id]):
        result = await asyncio.to_thread(awa, "bulk", *words)
        assert " ".join(result.out.split()).count(REASONS[cause]) == 1, (words, result)


async def test_missing_leader_does_not_hide_a_freeze(conn, client, awa):
    operation_id = await waiting_for("leader", conn, client)
    await client.hold_batch_operations()
    shown = (await asyncio.to_thread(awa, "bulk", "show", operation_id)).out
    assert (REASONS["leader"] in shown, "froze all operations" in shown) == (True, True)
    await client.bulk.stop(operation_id)
    shown = (await asyncio.to_thread(awa, "bulk", "show", operation_id)).out
    assert ("leader" in shown, "froze" in shown) == (False, False)


@pytest.mark.long
def test_fleet_names_the_databases_without_a_leader(bare, two):
    for name in two.urls:
        two.enqueue(name)
    operation_id = bare("--json", "bulk", "cancel", "kind:send", "--yes").document["id"]
    for words in (["show", operation_id], ["list"]):
        assert "eu, us (each): No maintenance leader" in bare("bulk", *words).out
        with two.down("us"):
            assert "eu: No maintenance leader" in bare("bulk", *words).out
