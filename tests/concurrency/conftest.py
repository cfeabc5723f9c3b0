"""Fixtures for race tests: each test gets a `Stage` on a database of its own."""

from collections.abc import AsyncIterator

import pytest

from tests.concurrency.stage import Stage


@pytest.fixture
async def stage(database_url: str) -> AsyncIterator[Stage]:
    """The sessions of one test; none is open yet."""
    async with Stage(database_url) as stage:
        yield stage
