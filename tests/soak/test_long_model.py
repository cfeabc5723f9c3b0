"""Compare Awa with each model for 15 minutes, with new examples in each run."""

import os
from random import getrandbits
from time import monotonic

import pytest

from tests.concurrency.features.actions import FamilyEpisode
from tests.concurrency.features.schedules import ScheduledEpisode
from tests.concurrency.features.stage import open_stage
from tests.concurrency.model.comparison import compare

SOAK_S = float(os.environ.get("AWA_SOAK_S", "900"))
PORTION_EXAMPLES = 100


@pytest.mark.soak
def test_every_job_is_in_one_place_during_a_long_random_run(database_url: str) -> None:
    until_s = monotonic() + SOAK_S
    while monotonic() < until_s:
        compare(database_url, examples=PORTION_EXAMPLES, derandomize=False)


@pytest.mark.soak
async def test_features_keep_their_promises_during_a_long_random_run(database_url, conn) -> None:
    until_s = monotonic() + SOAK_S
    async with open_stage(database_url, conn) as stage:
        while monotonic() < until_s:
            await stage.play(getrandbits(32))
            await stage.play(getrandbits(32), kind=ScheduledEpisode)
            await stage.play(getrandbits(32), kind=FamilyEpisode)
