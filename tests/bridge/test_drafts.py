"""A draft whose connection can't be used is inserted without it, with a warning."""

from unittest.mock import Mock

import pytest
from django.db import transaction
from flask import current_app
from sqlalchemy import event
from sqlalchemy.orm import Session, scoped_session

import awa
from tests.bridge.libraries import ASYNC, BLOCKING
from tests.contrib import django_site

UNUSED = "the connection of a draft"


def note() -> None: ...


@pytest.fixture
def producer(database_url):
    with awa.Client(database_url) as client:
        yield client


@pytest.fixture
def draft_on(producer):
    task = producer.task(note)
    return lambda connection: task.options(connection=connection).draft()


@pytest.fixture
def jobs_and_warnings(producer, caplog):
    return lambda: (len(producer.list_jobs()), caplog.text.count(UNUSED))


@pytest.mark.parametrize("library", BLOCKING)
def test_draft_joins_its_transaction_until_that_ends(
    library, database_url, producer, draft_on, jobs_and_warnings
):
    with BLOCKING[library](database_url) as opened:
        opened.execute("SELECT 1")
        draft = draft_on(opened.connection)
        producer.insert(draft)
        opened.rollback()
        producer.insert(draft)
        assert jobs_and_warnings() == (1, 1)


@pytest.mark.parametrize("library", ["Session psycopg", "scoped_session", "Connection"])
def test_draft_joins_no_later_transaction(
    library, database_url, producer, draft_on, jobs_and_warnings
):
    with BLOCKING[library](database_url) as opened:
        with opened.connection.begin_nested():
            draft = draft_on(opened.connection)
        producer.insert(draft)
        opened.rollback()
        opened.execute("SELECT 1")
        producer.insert(draft)
        producer.insert_many([draft_on(opened.connection), draft])
        assert jobs_and_warnings() == (3, 2)


@pytest.mark.parametrize("library", [name for name in ASYNC if not name.startswith("psycopg")])
async def test_async_draft_joins_no_later_transaction(library, database_url, client, caplog):
    async with ASYNC[library](database_url) as opened:
        await opened.execute("SELECT 1")
        draft = client.task(note).options(connection=opened.connection).draft()
        await client.insert(draft)
        await opened.rollback()
        await opened.execute("BEGIN")
        await client.insert(draft)
        await opened.execute("ROLLBACK")
    assert (len(await client.list_jobs()), caplog.text.count(UNUSED)) == (1, 1)


def test_drafts_are_stored_in_after_commit(database_url, producer, draft_on, jobs_and_warnings):
    with BLOCKING["Session psycopg"](database_url) as (session, execute, commit, _):
        execute("SELECT 1")
        draft = draft_on(session)
        event.listen(session, "after_commit", lambda _: producer.insert(draft))
        event.listen(session, "after_commit", lambda _: producer.insert(draft_on(session)))
        commit()
    assert jobs_and_warnings() == (2, 2)


def test_drafts_are_stored_after_their_atomic_block(
    database_url, producer, draft_on, jobs_and_warnings
):
    with django_site.on_database(database_url) as connection:
        with transaction.atomic():
            with transaction.atomic():
                draft = draft_on(connection)
            producer.insert(draft)
            transaction.on_commit(lambda: producer.insert(draft))
            transaction.on_commit(lambda: producer.insert(draft_on(connection)))
        assert jobs_and_warnings() == (3, 2)
        with transaction.atomic():
            producer.insert(draft)
            assert jobs_and_warnings() == (4, 3)


def test_drafts_of_unusable_sessions_are_stored(producer, draft_on, jobs_and_warnings):
    # Like the session of Flask-SQLAlchemy, it raises an error outside an application context.
    of_flask = scoped_session(Session, scopefunc=lambda: current_app.name)
    for session in (of_flask, Mock(spec=scoped_session), Session()):
        producer.insert(draft_on(session))
    assert jobs_and_warnings() == (3, 3)
