"""A preview counts each job once, whatever happens to the job meanwhile."""

from uuid import uuid4

import pytest

from awa.batch.preview.counting import groups
from awa.batch.preview.preview import preview
from awa.core.engine.working import runtimes
from awa.core.engine.working.claim import claim
from tests.batch.kit import add_jobs


@pytest.mark.parametrize("change", ["claim", "cancel"])
async def test_job_that_changes_during_a_preview_is_in_one_count(
    client, conn, connect, monkeypatch, change
):
    first, *_ = await add_jobs(conn, 3)
    other, runtime_id = await connect(), uuid4()
    queue = (await client.get_job(first)).queue
    await runtimes.register(other, runtime_id, ("worker",), {queue: 1})
    read = groups.read

    async def read_and_change(*args, **options):
        counted = await read(*args, **options)
        await (claim(other, queue, 1, runtime_id) if change == "claim" else client.cancel(first))
        return counted

    with monkeypatch.context() as patch:
        patch.setattr(groups, "read", read_and_change)
        during = await preview(conn, "move_queue", {"kind": "work"}, {"queue": "new"})
    after = await preview(conn, "move_queue", {"kind": "work"}, {"queue": "new"})
    assert (during["total_matched"], during["ineligible"]) == (3, {})
    assert (after["total_matched"], sum(after["ineligible"].values())) == (2, 1)
