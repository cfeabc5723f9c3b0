"""The database with the simulated clock, which each night copies."""

import asyncio

import pytest

from tests.conftest import STORAGE
from tests.incidents import simulated


@pytest.fixture(scope="session")
def simulated_url(databases):
    with databases.empty() as url:
        asyncio.run(simulated.prepare(url, STORAGE))
        yield url
