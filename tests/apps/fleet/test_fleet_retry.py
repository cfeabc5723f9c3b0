"""A retry into another queue that spans databases."""

from tests.apps.fleet.conftest import fill
from tests.apps.fleet.operations import MAIL


async def test_retry_moves_the_jobs_of_every_database_and_the_undo_returns_them(fleet):
    async def places():
        return [(job.state, job.queue, job.priority) for job in await fleet.list_jobs()]

    await fill(fleet, eu=1, us=2)
    await fleet.start()
    await fleet.bulk.wait(await fleet.bulk.cancel(MAIL))
    preview = await fleet.bulk.retry("state:cancelled", queue="slow", priority=4, preview=True)
    assert [(move["to_queue"], move["jobs"]) for move in preview["moves"]] == [("slow", 3)]
    retry = await fleet.bulk.wait(await fleet.bulk.submit(preview))
    assert await places() == [("available", "slow", 4)] * 3
    await fleet.bulk.wait(await fleet.bulk.undo(retry))
    assert await places() == [("cancelled", "mail", 2)] * 3
