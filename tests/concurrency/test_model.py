"""Random actions against two models.

`model/` predicts what the engine does while transactions overlap. `features/` combines operations,
undos, rules, unique and debounced jobs, expiry, workflows and schedules, and checks their
promises.

Every test run uses the same examples. `make soak` uses new ones, for as long as configured.
"""

import pytest

from tests.concurrency.features.actions import OverruledEpisode, RetryEpisode
from tests.concurrency.features.schedules import ScheduledEpisode
from tests.concurrency.features.stage import open_stage
from tests.concurrency.model.comparison import compare

EXAMPLES = 8
EPISODES = 16
SINGLE_TASK_EPISODES = 5


@pytest.mark.storage
@pytest.mark.slow
@pytest.mark.timeout(1200)
def test_database_agrees_with_the_reference_model_after_random_actions(database_url: str) -> None:
    compare(database_url, examples=EXAMPLES, derandomize=True)


@pytest.mark.storage
@pytest.mark.slow
@pytest.mark.timeout(1200)
async def test_features_keep_their_promises_in_random_combinations(database_url, conn) -> None:
    async with open_stage(database_url, conn) as stage:
        for seed in range(EPISODES):
            await stage.play(seed)
        for seed in range(SINGLE_TASK_EPISODES):
            await stage.play(seed, ["debounced"])
            await stage.play(seed, ["ordered"])
            await stage.play(seed, kind=RetryEpisode)


@pytest.mark.storage
@pytest.mark.slow
@pytest.mark.timeout(1200)
async def test_dynamic_schedules_keep_their_promises_among_other_features(
    database_url, conn
) -> None:
    async with open_stage(database_url, conn) as stage:
        for seed in range(SINGLE_TASK_EPISODES):
            await stage.play(seed, kind=ScheduledEpisode)


@pytest.mark.storage
@pytest.mark.slow
@pytest.mark.timeout(1200)
async def test_cancelled_job_starts_only_after_a_later_retry_or_undo(database_url, conn) -> None:
    async with open_stage(database_url, conn) as stage:
        for seed in range(EPISODES):
            await stage.play(seed, kind=OverruledEpisode)
