"""Random actions against two models.

`model/` predicts what the engine does while transactions overlap. `features/` combines operations,
undos, rules, unique and debounced jobs, scopes, expiry, workflows with their windows and keys, and
schedules. It checks their promises, and that all work ends once the faults stop.

Every test run uses the same examples. `make soak` uses new ones, for as long as configured.
"""

import pytest

from tests.concurrency.features.actions import FamilyEpisode, OverruledEpisode, RetryEpisode
from tests.concurrency.features.schedules import ScheduledEpisode
from tests.concurrency.features.stage import open_stage
from tests.concurrency.model.comparison import compare
from tests.concurrency.stage import Rewrite, Stage

EXAMPLES = 8
EPISODES = 16
SINGLE_TASK_EPISODES = 5
# Every held job is a flood, which claims look for at once and sweep one job at a time.
TINY_FLOODS = (
    Rewrite("rules/held_pages", "flood_min_jobs constant int := 250", "flood_min_jobs int := 1"),
    Rewrite("rules/held_ranges", "ranges_max constant int := 500", "ranges_max int := 2"),
    Rewrite("rules/held_ranges", "front_rows constant int := 250", "front_rows int := 1"),
    Rewrite("rules/held_ranges", "rest_s constant float8 := 0.25", "rest_s float8 := 0"),
    Rewrite(
        "rules/claim_under_rules", "seeks_flood boolean := false", "seeks_flood boolean := true"
    ),
)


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
            await stage.play(seed, ["scoped"])
            await stage.play(seed, kind=RetryEpisode)


@pytest.mark.storage
@pytest.mark.slow
@pytest.mark.timeout(1200)
async def test_features_keep_their_promises_while_claims_pass_held_jobs(database_url, conn) -> None:
    async with Stage(database_url) as director, open_stage(database_url, conn) as stage:
        await director.rewrite(TINY_FLOODS)
        for seed in range(EPISODES):
            await stage.play(seed)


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


@pytest.mark.storage
@pytest.mark.slow
@pytest.mark.timeout(1200)
async def test_windows_and_keys_of_workflows_hold_among_other_features(database_url, conn) -> None:
    async with open_stage(database_url, conn) as stage:
        for seed in range(EPISODES):
            await stage.play(seed, kind=FamilyEpisode)
