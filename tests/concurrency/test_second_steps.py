"""The model of the features, with continuations and undos that take a search."""

from random import Random

import pytest

from tests.concurrency.features.second_steps import SecondSteps
from tests.concurrency.features.stage import STEPS, open_stage


@pytest.mark.essential
@pytest.mark.storage
@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize("seeds", [range(4), pytest.param(range(4, 40), marks=pytest.mark.long)])
async def test_continuations_and_partial_undos_keep_the_promises(database_url, conn, seeds):
    async with open_stage(database_url, conn) as stage:
        for seed in seeds:
            await conn.execute(stage.reset)
            episode = SecondSteps(stage, Random(seed))
            try:
                await episode.play(STEPS)
            except Exception as error:
                error.add_note("\n".join([f"episode {seed}:", *episode.story]))
                raise
