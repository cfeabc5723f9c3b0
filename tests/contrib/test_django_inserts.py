"""Each way of enqueueing with Django's client joins `atomic()`."""

import pytest
from asgiref.sync import async_to_sync
from django.db import connection, transaction

import awa
from awa.contrib.django.clients import make_client


def note() -> None: ...


WAYS = {
    "insert": lambda client, task: async_to_sync(client.insert)(task.draft()),
    "insert by kind": lambda client, task: async_to_sync(client.insert)({}, kind="elsewhere"),
    "insert_many": lambda client, task: async_to_sync(client.insert_many)([task.draft()]),
    "mixed drafts": lambda client, task: async_to_sync(client.insert_many)(
        [task.draft(), task.options(connection=connection).draft()]
    ),
    "awaited enqueue": lambda client, task: async_to_sync(task.enqueue)(),
    "enqueue without await": lambda client, task: task.enqueue(),
}


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("commits", [True, False])
def test_job_shares_the_fate_of_the_transaction(django_db, database_url, way, commits):
    client = make_client()
    with awa.Client(database_url) as outside:
        with transaction.atomic():
            WAYS[way](client, client.task(note))
            assert outside.list_jobs() == []
            transaction.set_rollback(not commits)
        assert bool(outside.list_jobs()) is commits


def test_plain_client_keeps_its_own_connection(django_db, database_url):
    with awa.Client(database_url) as plain:
        with transaction.atomic():
            plain.insert({}, kind="note")
            transaction.set_rollback(True)
        assert len(plain.list_jobs()) == 1
