"""A client for workflows that run without a database."""

from collections.abc import AsyncIterator

import pytest

import awa


@pytest.fixture
async def offline() -> AsyncIterator[awa.AsyncClient]:
    """A client that never connects."""
    client = awa.AsyncClient("postgresql://nobody@localhost:1/none")
    yield client
    await client.close()
