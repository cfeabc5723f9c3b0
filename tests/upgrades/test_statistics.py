"""The history of statistics stays whole while the leader changes between releases."""

import pytest

from awa.toolkit import history
from tests.fixtures.waiting import eventually
from tests.upgrades.releases import BEFORE_HISTORY, Version, check_out, newer

pytestmark = [pytest.mark.long, pytest.mark.slow]


async def test_attempts_count_once_across_an_upgrade_and_a_rollback(world, database_url):
    older = Version(check_out(BEFORE_HISTORY), database_url)
    ended = 0

    async def is_recorded() -> bool:
        ranges = [await history.kind_totals(world.conn, span) for span in history.RANGES.values()]
        return all("mail" in kinds and kinds["mail"]["completed"] == ended for kinds in ranges)

    for leader in (older, newer(database_url), older):
        await world.heartbeat([])
        await world.enqueue(5, "unserved", kind="mail")
        await world.finish(await world.claim(5, "unserved"))
        ended += 5
        with leader.working():
            await eventually(is_recorded)
