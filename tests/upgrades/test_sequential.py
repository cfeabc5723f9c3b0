"""Sequential jobs while the workers and the leader still run the last release."""

import pytest

from tests.concurrency.kill.sequential_events import check_order_of_events
from tests.upgrades.releases import BEFORE_STRICT_ORDER, check_out

pytestmark = [pytest.mark.long, pytest.mark.slow]


async def test_older_workers_keep_the_order(database_url, world, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", str(check_out(BEFORE_STRICT_ORDER) / "src"))
    await check_order_of_events(database_url, world, seed=5)
