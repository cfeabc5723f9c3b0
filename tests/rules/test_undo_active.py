"""The changes of a rule can be undone when it has ended. Until then, the error says so."""

from uuid import uuid4

import pytest

import awa as package
from awa.batch.submit.undo import preview_undo, undo
from awa.core.errors import NotFound
from tests.rules.kit import create, end, serve


@pytest.mark.parametrize("chars", [8, 36])
@pytest.mark.parametrize("call", [undo, preview_undo])
async def test_undo_of_an_active_rule_says_to_end_it_first(world, call, chars):
    await world.enqueue(2, kind="bad")
    rule = str(await create(world, "cancel", kind="bad"))
    await serve(world)
    with pytest.raises(NotFound) as refused:
        await call(world.conn, rule[:chars])
    assert f"awa rule end {rule}" in str(refused.value.hint)
    await end(world, rule)
    assert (await call(world.conn, rule[:chars]))["op_kind"] == "undo"


async def test_undo_of_an_active_rule_over_http_says_to_end_it_first(world, api):
    rule = await create(world, "cancel", kind="bad")
    response = await api.post(f"/api/batch-ops/{rule}/undo", json={})
    assert (response.status_code, f"awa rule end {rule}" in response.text) == (404, True)


async def test_undo_of_a_hold_says_that_ending_it_is_enough(world):
    rule = await create(world, "hold", kind="bad")
    with pytest.raises(NotFound) as refused:
        await undo(world.conn, rule)
    assert "nothing to undo" in str(refused.value.hint)
    for unknown in (uuid4(), "", "\0"):
        with pytest.raises(NotFound, match="no batch operation"):
            await undo(world.conn, unknown)


async def test_undo_of_an_active_rule_in_a_fleet_says_to_end_it_first(two):
    async with package.Fleet(two.urls) as fleet:
        rule = await fleet.create_rule("cancel", {}, {"queue": "email"})
        with pytest.raises(NotFound) as refused:
            await fleet.undo_batch_operation(rule["id"])
    assert f"awa rule end {rule['id']}" in str(refused.value.hint)
