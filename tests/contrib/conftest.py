"""Django on the test's database, and a function that runs its tasks."""

import asyncio
from collections.abc import Callable, Iterator
from datetime import datetime
from importlib import import_module
from typing import Any

import pytest
from asgiref.sync import sync_to_async
from django.db import connections
from django.db.backends.signals import connection_created

from awa.contrib.django.handlers import DjangoTasks
from awa.testing import Ran, drain
from tests.contrib import django_site


@pytest.fixture
def django_db(database_url: str) -> Iterator[Any]:
    """`django.db.connection` on this test's database."""
    with django_site.on_database(database_url) as connection:
        yield connection


@pytest.fixture(params=["direct", "pool"])
def has_pool(request: pytest.FixtureRequest, django_db: Any) -> Iterator[bool]:
    """Run the test without and with Django's pool."""
    if request.param == "pool":
        django_site.use_pool()
    yield request.param == "pool"
    django_db.close()
    django_db.close_pool()
    django_db.settings_dict["OPTIONS"].pop("pool", None)


@pytest.fixture
async def opened(has_pool, client):
    """The connections that Django opens in any thread for the tasks of `client`."""
    client.tasks, opened = DjangoTasks(), []

    def note(connection, **_):
        opened.append(connection)

    await sync_to_async(connections.close_all)()
    connection_created.connect(note)
    yield opened
    await client.shutdown()
    connection_created.disconnect(note)

    def close():
        for each in opened:
            each.inc_thread_sharing()
            each.close()
            each.dec_thread_sharing()

    await sync_to_async(close)()


@pytest.fixture
def jobs(django_db: Any) -> Any:
    """The module with the tasks."""
    return import_module("tests.contrib.django_jobs")


@pytest.fixture
def work(django_db: Any) -> Callable[..., list[Ran]]:
    """Run all due jobs in the queues of the backend."""
    from awa.contrib.django.clients import make_client

    async def run(now: datetime | None) -> list[Ran]:
        async with make_client() as client:
            return [r for q in ("default", "email") for r in await drain(client, q, now=now)]

    return lambda now=None: asyncio.run(run(now))
