"""Fixtures for tests of operations."""

import pytest

from awa.batch.running.runner import Runner
from awa.core.db.pool import Pool
from tests.batch.kit import Conn, new_runner


@pytest.fixture
async def runner(conn: Conn, pool: Pool) -> Runner:
    """A runner that holds the lease."""
    return await new_runner(conn, pool)
