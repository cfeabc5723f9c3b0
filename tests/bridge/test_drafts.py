"""A draft whose connection can't be used is refused."""

from unittest.mock import Mock

import pytest
from django.db import transaction
from flask import current_app
from sqlalchemy import event
from sqlalchemy.exc import SQLAlchemyError
from sqlalchemy.orm import Session, scoped_session

import awa
from tests.bridge.libraries import ASYNC, BLOCKING
from tests.contrib import django_site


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
def refuses(producer):
    def check(*drafts):
        with pytest.raises(awa.ValidationError, match="a draft of note"):
            producer.insert_many(drafts)

    return check


@pytest.mark.parametrize("library", BLOCKING)
def test_draft_joins_its_transaction_until_that_ends(
    library, database_url, producer, draft_on, refuses
):
    with BLOCKING[library](database_url) as opened:
        opened.execute("SELECT 1")
        draft = draft_on(opened.connection)
        producer.insert(draft)
        opened.rollback()
        refuses(draft)
    assert producer.list_jobs() == []


@pytest.mark.parametrize("library", ["Session psycopg", "scoped_session", "Connection"])
def test_draft_joins_no_later_transaction(library, database_url, producer, draft_on, refuses):
    with BLOCKING[library](database_url) as opened:
        with opened.connection.begin_nested():
            draft = draft_on(opened.connection)
        producer.insert(draft)
        opened.rollback()
        opened.execute("SELECT 1")
        refuses(draft)
        refuses(draft_on(opened.connection), draft)
    assert producer.list_jobs() == []


@pytest.mark.parametrize("library", [name for name in ASYNC if not name.startswith("psycopg")])
async def test_async_draft_joins_no_later_transaction(library, database_url, client):
    async with ASYNC[library](database_url) as opened:
        await opened.execute("SELECT 1")
        draft = client.task(note).options(connection=opened.connection).draft()
        await client.insert(draft)
        await opened.rollback()
        await opened.execute("BEGIN")
        with pytest.raises(awa.ValidationError, match="has ended"):
            await client.insert(draft)
        await opened.execute("ROLLBACK")
    assert await client.list_jobs() == []


def test_draft_is_refused_in_after_commit(database_url, producer, draft_on):
    with BLOCKING["Session psycopg"](database_url) as (session, execute, commit, _):
        execute("SELECT 1")
        draft = draft_on(session)

        @event.listens_for(session, "after_commit")
        def insert(_):
            with pytest.raises(SQLAlchemyError, match="committed"):
                producer.insert(draft)

        commit()
    assert producer.list_jobs() == []


def test_draft_is_refused_after_its_atomic_block(database_url, producer, draft_on, refuses):
    with django_site.on_database(database_url) as connection:
        with transaction.atomic():
            with transaction.atomic():
                draft = draft_on(connection)
            producer.insert(draft)
            transaction.on_commit(lambda: refuses(draft))
            transaction.on_commit(lambda: producer.insert_many([draft_on(connection)]))
        with transaction.atomic():
            refuses(draft)
    assert len(producer.list_jobs()) == 2


def test_drafts_of_unusable_sessions_are_refused(draft_on, refuses):
    # Like the session of Flask-SQLAlchemy, it raises an error outside an application context.
    of_flask = scoped_session(Session, scopefunc=lambda: current_app.name)
    for session in (of_flask, Mock(spec=scoped_session)):
        refuses(draft_on(session))
