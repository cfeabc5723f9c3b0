"""A draft's connection and typed results in a fleet."""

from datetime import date

import pytest

import awa
from awa.testing import drain


def due() -> date:
    return date.max


async def test_draft_connection_is_used_and_another_place_is_refused(fleet):
    task = fleet.task(due)
    holder = await fleet.database_for("acme")
    (other,) = fleet.databases.keys() - {holder}
    async with fleet.transaction(database=other) as tx:
        draft = task.options(connection=tx).draft()
        await fleet.insert(draft)
        await task.enqueue_many([draft])
        assert await fleet.list_jobs() == []
        with pytest.raises(awa.Conflict, match="belongs to"):
            await fleet.insert(draft, key="acme")
        with pytest.raises(awa.ValidationError, match="connection of a draft"):
            await fleet.insert_many([draft], database=holder)
    assert [len(await fleet[name].list_jobs()) for name in (holder, other)] == [0, 2]


async def test_typed_result_is_found_in_each_database(database_url, second_url):
    async with awa.Fleet({"eu": database_url, "us": second_url}) as fleet:
        await fleet.migrate()
        task = fleet.task(due)
        for name in fleet.databases:
            job = await task.options(database=name).enqueue()
            await drain(fleet[name])
            assert await task.result(job) == task.result_sync(job.id) == date.max
