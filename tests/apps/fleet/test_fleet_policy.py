"""The threshold of an approval policy doesn't assume that an unreachable database is empty."""

import pytest

import awa
from awa.batch import service
from tests.apps.fleet.conftest import fill
from tests.apps.fleet.operations import MAIL

UNCOUNTED = "its jobs in us could not be counted"


async def test_operation_that_cannot_be_counted_waits_unless_it_is_limited(fleet, line):
    await fill(fleet, eu=15, us=15)
    await fleet.set_approval_policy(more_than=20)
    line.cut()
    assert UNCOUNTED in (await fleet.preview_move_queue("new", filter=MAIL))["warnings"][-1]
    operation = await fleet.move_queue("new", filter=MAIL)
    assert operation["approval"]["why"] == UNCOUNTED
    approved = await service.approve(fleet._databases, operation["id"], actor="bob")
    assert approved["approval"]["state"] == "approved"
    for limited in (
        await fleet.move_queue("new", filter=MAIL, max_jobs=20),
        await fleet["eu"].move_queue("new", filter=MAIL),
    ):
        assert limited["approval"]["state"] == "not_needed"
    for move in await fleet["eu"].list_batch_operations():  # or the drain would be refused
        await fleet["eu"].cancel_batch_operation(move["id"])
    with pytest.raises(awa.AwaError, match=UNCOUNTED):
        await fleet.drain_queue("mail")
    await fleet["eu"].set_approval_policy(irreversible=True)
    assert (await fleet.move_queue("new", filter=MAIL))["approval"]["state"] == "not_needed"
