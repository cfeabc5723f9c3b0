"""An operation isn't completed while a database of the fleet lacks its part."""

import pytest

import awa
from awa.batch.request.records.parts import as_known
from tests.apps.fleet.conftest import Line, fill
from tests.apps.fleet.operations import MAIL


async def test_operation_counts_as_failed_until_its_missing_part_is_submitted(
    fleet: awa.Fleet, line: Line
) -> None:
    await fill(fleet, eu=2, us=3)
    await fleet["eu"].start()
    line.cut()
    operation = await fleet.submit_batch_operation("cancel", {}, MAIL)
    ended = await fleet.wait_batch_operation(operation["id"])
    assert (ended["state"], ended["processed"], ended["missing"]) == ("failed", 2, ["us"])
    assert "us" in ended["last_error"]
    assert as_known(ended)["state"] == "failed"

    line.repair()
    assert (await fleet.get_batch_operation(operation["id"]))["state"] == "failed"
    assert await fleet.list_batch_operations(state="completed") == []
    with pytest.raises(awa.Conflict):
        await fleet.pause_batch_operation(operation["id"])
    await fleet.submit_missing_parts(operation["id"])
    await fleet["us"].start()
    done = await fleet.wait_batch_operation(operation["id"])
    assert (done["state"], done["processed"], done["last_error"]) == ("completed", 5, None)
