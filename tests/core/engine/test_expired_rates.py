"""Expired jobs never start, so they use up neither the rate of a queue nor the rate of a rule."""

import pytest

from tests.rules import kit as rules

RATE = {"rate_limit": 3, "rate_period_seconds": 600}


@pytest.mark.parametrize("limit", [1e-9, "2020-01-01T00:00:00+00:00"])
@pytest.mark.parametrize("by", ["queue", "rule"])
async def test_rate_counts_only_the_jobs_that_start(world, by, limit):
    if by == "queue":
        await world.limit(**RATE)
    else:
        await rules.create(world, "limit", RATE)
    expired = await world.enqueue(7, metadata={"_awa_expires": limit})
    fresh = await world.enqueue(5, metadata={"_awa_expires": 3600})
    assert await rules.take_ids(world) == expired + fresh[:3]


@pytest.mark.parametrize(
    "metadata",
    [
        {"_awa_expires": 1e-9, "_awa_callback": {}},
        {"_awa_expires": "2020-13-45T00:00:00Z"},
        {"_awa_expires": 1e300},
        {"_awa_expires": None},
    ],
)
async def test_rate_counts_jobs_that_are_not_known_to_be_expired(world, metadata):
    await world.limit(**RATE)
    jobs = await world.enqueue(5, metadata=metadata)
    assert await rules.take_ids(world) == jobs[:3]
