"""Waiting for an event, and the intervals between Awa's own retries."""

import asyncio

import pytest

from awa.core.support.waiting import Backoff, wait


async def test_event_that_is_set_as_the_time_ends_counts():
    event = asyncio.Event()
    asyncio.get_running_loop().call_soon(event.set)
    assert await wait(event, 0)


async def test_time_ends_without_the_event():
    assert not await wait(asyncio.Event(), 0)


@pytest.mark.parametrize("growth", [1.02, 2.0, 4])
def test_interval_after_any_number_of_steps_equals_that_of_advancing(growth):
    pause = Backoff(0.1, 60.0, growth)
    advanced = [pause.advance() for _ in range(1_100)]  # 2.0 ** 1024 overflows
    assert [pause.after(steps) for steps in range(1_100)] == pytest.approx(advanced)
    assert advanced[-1] == 60.0
