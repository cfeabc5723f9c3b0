"""A short random load in every test run. `make soak` runs long ones."""

import pytest

from tests.stress.engine import stress


@pytest.mark.essential
@pytest.mark.sample(1)
@pytest.mark.parametrize("seed", [1, 2])
async def test_random_load_neither_loses_nor_duplicates_jobs(database_url: str, seed: int) -> None:
    least = {
        "enqueued": 1_000,
        "move moved": 100,
        "enqueue rolled back": 10,
        "claim rolled back": 5,
    }
    totals = await stress(database_url, 6.0, seed=seed, least=least)
    assert len(totals.enqueued) >= 1_000
