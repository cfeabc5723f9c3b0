"""Fixtures for pytest. Add `pytest_plugins = ["awa.testing.fixtures"]` to the top `conftest.py`.

    awa_database_url      a migrated database for one test
    awa_client            an AsyncClient for it; needs pytest-asyncio
    awa_blocking_client   a Client for it

These clients don't know your application's tasks. To run your tasks, point your own client at the
test database with `async with use_database(client, awa_database_url)`, or `use_database_sync`.

The fixtures use the server at AWA_TEST_DATABASE_URL, whose user must be allowed to create
databases. Without that variable, they start an embedded server, which needs the extra `embedded`.
"""

from collections.abc import AsyncIterator, Iterator

import pytest

from awa.apps.client.blocking import Client
from awa.apps.client.client import AsyncClient
from awa.testing.databases import database, migrated_template, server_for_tests


@pytest.fixture(scope="session")
def awa_server_url() -> Iterator[str]:
    """The URL of the server."""
    with server_for_tests() as url:
        yield url


@pytest.fixture(scope="session")
def awa_template(awa_server_url: str) -> Iterator[str]:
    """The name of the database that is copied for each test. Override it to add your own tables."""
    with migrated_template(awa_server_url) as name:
        yield name


@pytest.fixture
def awa_database_url(awa_server_url: str, awa_template: str) -> Iterator[str]:
    """The URL of a migrated database for one test."""
    with database(awa_server_url, awa_template) as url:
        yield url


@pytest.fixture
def awa_blocking_client(awa_database_url: str) -> Iterator[Client]:
    """A blocking client for the test's database."""
    with Client(awa_database_url) as client:
        yield client


try:
    import pytest_asyncio
except ModuleNotFoundError:  # without pytest-asyncio, async fixtures don't work
    pass
else:

    @pytest_asyncio.fixture
    async def awa_client(awa_database_url: str) -> AsyncIterator[AsyncClient]:
        """An async client for the test's database."""
        async with AsyncClient(awa_database_url) as client:
            yield client
