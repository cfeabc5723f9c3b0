"""A client on a database of its own."""

from collections.abc import AsyncIterator, Callable

import pytest

import awa
from awa.apps.node import Node
from awa.apps.worker.runtime import Worker


@pytest.fixture
def settings() -> awa.Settings:
    """Settings that keep the tests short."""
    return awa.Settings(
        heartbeat_interval_s=0.1, runtime_stale_s=30.0, cancel_grace_s=0.0, pool_timeout_s=60.0
    )


@pytest.fixture
async def client(database_url: str, settings: awa.Settings) -> AsyncIterator[awa.AsyncClient]:
    """A client that is shut down and closed after the test."""
    client = awa.AsyncClient(database_url, settings=settings)
    async with client:
        yield client
        await client.shutdown(timeout=0)


@pytest.fixture
def worker_of() -> Callable[[awa.AsyncClient], Worker]:
    """Return the worker that a client has started."""

    def find(client: awa.AsyncClient) -> Worker:
        assert isinstance(client._node, Node)
        return client._node.worker

    return find
