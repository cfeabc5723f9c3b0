"""Calls that read more than a producer may still do their work for that role."""

from uuid import uuid4

import pytest
from celery import Celery
from kombu.exceptions import OperationalError


@pytest.fixture
def producer(idle):
    role = f"producer_{uuid4().hex}"
    idle.rows(f"CREATE ROLE {role}")
    idle.rows("SELECT awa.grant_role(%s, 'producer')", role)
    url = f"awa+{idle.url}{'&' if '?' in idle.url else '?'}options=-crole%3D{role}"
    yield Celery("producer", broker=url, set_as_current=False)
    idle.rows(f"DROP OWNED BY {role}")
    idle.rows(f"DROP ROLE {role}")


def test_a_producer_can_revoke_by_stamps_and_ask_for_replies(idle, producer, caplog):
    producer.control.revoke_by_stamped_headers({"order": "7"}, terminate=True)
    assert producer.control.revoke("first", reply=True) == []
    assert sorted(idle.rows("SELECT key FROM awa.celery_revoked")) == [
        ('["order", "7"]',),
        ("first",),
    ]
    assert "aren't terminated" in caplog.text


def test_a_producer_can_declare_a_queue_but_gets_no_wrong_length(producer):
    with producer.connection() as connection:
        assert connection.default_channel.queue_declare("celery").queue == "celery"
        with pytest.raises(OperationalError):
            connection.default_channel.queue_declare("celery", passive=True)
