"""Random load for at least one minute per seed."""

import pytest

from tests.stress.engine import stress

SECONDS = 60.0
LEAST_JOBS = 5_000
SEEDS = range(100, 115)


@pytest.mark.soak
@pytest.mark.parametrize("seed", SEEDS)
async def test_long_random_load_neither_loses_nor_duplicates_jobs(
    database_url: str, seed: int
) -> None:
    totals = await stress(database_url, SECONDS, seed=seed, least={"enqueued": LEAST_JOBS})
    assert len(totals.enqueued) >= LEAST_JOBS
